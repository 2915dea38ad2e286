//go:build interop && (engines || spark)

package interop

import (
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

const (
	streamBatch = 20 // Events per commit.
	upsertKeys  = 25
	streamLimit = 2 * time.Minute
)

// stream is a streaming job that writes the numbered events 0, 1, 2, ... to a table (id, seq).
type stream interface {
	// start starts the job, from its saved state if it has any.
	start(t *testing.T)
	// send delivers the events from, ..., to-1. The job commits them asynchronously, in one snapshot.
	send(t *testing.T, from, to int)
	// sendAndStop is send followed by a graceful stop. committed blocks until the table has the events.
	sendAndStop(t *testing.T, from, to int, committed func())
	// kill ends the job's process with SIGKILL.
	kill(t *testing.T)
	// query returns the rows that match an SQL condition, as "id:seq".
	query(t *testing.T, where string) []string
}

// streamScenario interrupts a stream, maintains its table and checks the rows after the restore.
type streamScenario struct {
	harness       *harness
	catalog       *testenv.Proxy // Between the job and the catalog.
	engine, table string
	upsert        bool // Each key is written twice in a row, and again in later commits.
	fullHistory   bool // Expiration must be skipped.
	job           stream
	sent          int
}

func newStreamScenario(t *testing.T, engine, table string) *streamScenario {
	t.Helper()
	h := newReferenceHarness(t)
	return &streamScenario{harness: h, catalog: testenv.NewProxy(t, h.lake.CatalogURI), engine: engine, table: table}
}

// in returns the scenario's harness for use in a subtest.
func (s *streamScenario) in(t *testing.T) *harness {
	h := *s.harness
	h.t = t
	return &h
}

// catalogProperties configures Iceberg Java's catalog client.
func (s *streamScenario) catalogProperties() map[string]string {
	lake := s.harness.lake
	return map[string]string{
		"catalog-impl": "org.apache.iceberg.rest.RESTCatalog", "uri": s.catalog.URL, "cache-enabled": "false",
		"io-impl": "org.apache.iceberg.aws.s3.S3FileIO", "s3.endpoint": lake.S3Endpoint, "s3.path-style-access": "true",
		"client.region": lake.Region, "s3.access-key-id": lake.AccessKey, "s3.secret-access-key": lake.SecretKey,
	}
}

// jsonEvents returns events of an append-only stream, one JSON object per line.
func jsonEvents(from, to int) string {
	var lines strings.Builder
	for seq := from; seq < to; seq++ {
		fmt.Fprintf(&lines, "{\"id\": %d, \"seq\": %d}\n", seq, seq)
	}
	return lines.String()
}

// expected computes the table's rows from the events sent so far. A nil filter matches all rows.
func (s *streamScenario) expected(filter func(id, seq int) bool) []string {
	latest := map[int]int{}
	for seq := range s.sent {
		if s.upsert {
			latest[seq/2%upsertKeys] = seq
		} else {
			latest[seq] = seq
		}
	}

	var rows []string
	for id, seq := range latest {
		if filter == nil || filter(id, seq) {
			rows = append(rows, fmt.Sprintf("%d:%d", id, seq))
		}
	}
	slices.Sort(rows)
	return rows
}

func (s *streamScenario) send(t *testing.T) {
	t.Helper()
	s.sent += streamBatch
	s.job.send(t, s.sent-streamBatch, s.sent)
}

// awaitCommit waits until the table contains the last event, and then requires exact rows.
func (s *streamScenario) awaitCommit(t *testing.T) {
	t.Helper()
	h := s.in(t)
	cat := h.catalog()
	last := s.expected(func(_, seq int) bool { return seq == s.sent-1 })[0]

	var rows []string
	var scanned string
	require.NoError(t, testenv.WaitUntil(streamLimit, "the stream's commit", func() error {
		tbl, err := cat.LoadTable(t.Context(), []string{h.lake.Namespace, s.table})
		if err != nil {
			return err
		}
		if tbl.CurrentSnapshot() != nil && tbl.MetadataLocation() != scanned {
			scanned, rows = tbl.MetadataLocation(), h.eventRows(s.table)
		}
		if !slices.Contains(rows, last) {
			return fmt.Errorf("row %s is missing", last)
		}
		return nil
	}))
	require.Equal(t, s.expected(nil), rows)
}

func (s *streamScenario) write(t *testing.T) {
	t.Helper()
	s.send(t)
	s.awaitCommit(t)
}

// killDuringCommit sends a batch and kills the job while it waits for the catalog's response.
// applied determines whether the catalog receives the commit.
func (s *streamScenario) killDuringCommit(t *testing.T, applied bool) {
	t.Helper()
	waiting, killed := make(chan struct{}), make(chan struct{})
	defer close(killed)

	action := testenv.BlockUntil(killed, testenv.DropWithoutForward())
	if applied {
		action = testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			close(waiting)
			<-killed
			return status, body
		})
	}
	var intercepted atomic.Bool
	s.catalog.Handle(testenv.Rule{Action: action, Match: func(r *http.Request) bool {
		if r.Method != http.MethodPost || !strings.HasSuffix(r.URL.Path, "/tables/"+s.table) {
			return false
		}
		first := !intercepted.Swap(true)
		if first && !applied {
			close(waiting)
		}
		return first
	}})

	s.send(t)
	select {
	case <-waiting:
		s.job.kill(t)
	case <-time.After(streamLimit):
		require.FailNow(t, "the stream did not try to commit")
	}
}

// maintain runs every step with a retention period of zero.
func (s *streamScenario) maintain(t *testing.T) {
	t.Helper()
	h := s.in(t)
	steps := h.runEveryStep(s.table)
	h.removeOrphansNow(s.table)

	require.Equal(t, "done", steps["compact"].Status, steps["compact"].Reason)
	require.Equal(t, "done", steps["statistics"].Status, steps["statistics"].Reason)
	if !s.fullHistory {
		require.Equal(t, "done", steps["expire"].Status, steps["expire"].Reason)
	}
}

// restore restarts the job, waits for it to catch up and writes another batch.
func (s *streamScenario) restore(t *testing.T) {
	t.Helper()
	s.job.start(t)
	s.awaitCommit(t)
	s.write(t)
}

// run takes the job through every interruption. Each phase begins and ends with a running job,
// so -run can select any of them.
func (s *streamScenario) run(t *testing.T) {
	s.job.start(t)
	for range 3 {
		s.write(t)
	}
	s.harness.dropAtEnd(s.table)
	phase := func(name string, test func(*testing.T)) {
		if !t.Run(name, test) {
			t.FailNow()
		}
	}

	phase("killed before commit", func(t *testing.T) {
		committed := s.expected(nil)
		s.killDuringCommit(t, false)
		s.in(t).saveFixture(s.engine, s.table, committed)
		s.maintain(t)
		s.restore(t)
	})
	phase("killed after commit", func(t *testing.T) {
		s.killDuringCommit(t, true)
		s.maintain(t)
		s.restore(t)
	})
	phase("stopped", func(t *testing.T) {
		s.sent += streamBatch
		s.job.sendAndStop(t, s.sent-streamBatch, s.sent, func() { s.awaitCommit(t) })
		s.maintain(t)
		s.restore(t)
	})
	phase("running", func(t *testing.T) {
		s.write(t)
		code, steps, log := s.in(t).compactor(s.table, "manifests")
		require.Zero(t, code, log)
		require.Equal(t, "done", steps[0].Status, steps[0].Reason)
		s.write(t)
		s.maintain(t)
		s.write(t)

		for where, filter := range map[string]func(id, seq int) bool{
			"id IS NOT NULL":       nil,
			"id = 7":               func(id, _ int) bool { return id == 7 },
			"id > 10 AND seq > 55": func(id, seq int) bool { return id > 10 && seq > 55 },
		} {
			require.ElementsMatch(t, s.expected(filter), s.job.query(t, where), where)
		}
	})
}
