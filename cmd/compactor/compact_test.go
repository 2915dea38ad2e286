package main

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

func props(kv ...string) icebergcatalog.CreateTableOpt {
	p := iceberg.Properties{}
	for i := 0; i+1 < len(kv); i += 2 {
		p[kv[i]] = kv[i+1]
	}
	return icebergcatalog.WithProperties(p)
}

func TestCompact_SingleRound(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 200, 10)
	before := tabletest.Rows(t, tbl)
	require.Len(t, before, 2000)
	parent := tbl.CurrentSnapshot().SnapshotID
	properties := tbl.Properties()

	r := f.compact("--max-hold", "0", "--verify")
	require.Equal(t, 0, r.code, r.stderr)
	step := r.step(t)
	require.Equal(t, "done", step.Status)
	require.Len(t, step.Rounds, 1, "the claim must be acquired once")

	after := f.load()
	require.Equal(t, before, tabletest.Rows(t, after))
	require.Len(t, tabletest.Files(t, after), 1)
	snap := after.CurrentSnapshot()
	require.Equal(t, table.OpReplace, snap.Summary.Operation)
	require.Equal(t, parent, *snap.ParentSnapshotID, "the parent is the snapshot loaded under the claim")
	require.Equal(t, parent, *step.Rounds[0].Parent)
	require.NotEmpty(t, snap.Summary.Properties["compactor.run-id"])
	require.Equal(t, "1", snap.Summary.Properties["compactor.round"])
	require.Equal(t, "compactor", snap.Summary.Properties["engine-name"])
	require.Equal(t, 1, f.commitCount(), "exactly one commit request reached the catalog")
	require.Equal(t, properties, after.Properties(), "table properties must not change")
	require.True(t, f.isClaimFree())
}

// Writers that acquire the claim never conflict with compaction, and can commit between rounds.
func TestCompact_WritersCommitBetweenRounds(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tbl := tabletest.AppendFilesInOneCommit(t, f.create(), 300, 10)
	var order snapshotIDLog
	var waited atomic.Int64
	next := int64(10_000)
	var appended []string
	var mu sync.Mutex
	write := func(claimer claim.Claimer) error {
		c, err := claimer.Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
		if err != nil {
			return fmt.Errorf("acquire: %w", err)
		}
		defer func() { _ = c.Release(context.Background()) }() // A lost claim fails the append.
		if c.Waited() > 20*time.Millisecond {
			waited.Add(1)
		}
		tbl, err := f.directCatalog.LoadTable(c.Context(), f.ident)
		if err != nil {
			return fmt.Errorf("load: %w", err)
		}
		mu.Lock()
		id := next
		next++
		mu.Unlock()
		after, err := tabletest.AppendErr(c.Context(), tbl, fmt.Sprintf(`[{"id":%d,"s":"appended"}]`, id))
		if err != nil {
			return fmt.Errorf("append: %w", err)
		}
		order.add(after.CurrentSnapshot().SnapshotID)
		mu.Lock()
		appended = append(appended, fmt.Sprintf("id=%d;s=appended;", id))
		mu.Unlock()
		return nil
	}

	before := tabletest.Rows(t, tbl)
	var writers sync.WaitGroup
	errs := make(chan error, 100)
	for range 4 {
		claimer := f.openClaimer()
		writers.Go(func() {
			for range 25 {
				errs <- write(claimer)
			}
		})
	}

	writersDone := make(chan struct{})
	go func() { writers.Wait(); close(writersDone) }()
	var rounds []int64
	for running := true; running; {
		select {
		case <-writersDone:
			running = false
		default:
		}
		f.env["COMPACTOR_CLAIM_MAX_ROUNDS"] = "5"
		r := f.compact("--max-hold", "1ms", "--target-file-size", "4KiB", "--min-input-files", "2")
		require.Equal(t, 0, r.code, r.stderr)
		for _, round := range r.step(t).Rounds {
			if round.Snapshot != nil {
				rounds = append(rounds, *round.Snapshot)
			}
		}
	}

	close(errs)
	for err := range errs {
		require.NoError(t, err, "appends must not conflict")
	}
	after := f.load()
	want := append(slices.Clone(before), appended...)
	slices.Sort(want)
	require.Equal(t, want, tabletest.Rows(t, after), "no row may be lost")
	require.GreaterOrEqual(t, waited.Load(), int64(50), "too few appends waited for the claim")
	chain := snapshotHistory(after)
	require.Equal(t, order.ids, slices.DeleteFunc(slices.Clone(chain), func(id int64) bool { return !slices.Contains(order.ids, id) }),
		"commits in the order in which the claim was granted")
	require.Positive(t, countAppendsBetweenRounds(chain, rounds, order.ids), "some appends must commit between compaction rounds")
	require.Zero(t, f.catalog.Count(func(r testenv.Request) bool { return r.Status == http.StatusConflict }))
}

type snapshotIDLog struct {
	mu  sync.Mutex
	ids []int64
}

func (l *snapshotIDLog) add(id int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ids = append(l.ids, id)
}

// snapshotHistory returns the snapshot IDs of the main branch, oldest first.
func snapshotHistory(tbl *table.Table) []int64 {
	var ids []int64
	for s := tbl.CurrentSnapshot(); s != nil; {
		ids = append(ids, s.SnapshotID)
		if s.ParentSnapshotID == nil {
			break
		}
		s = tbl.SnapshotByID(*s.ParentSnapshotID)
	}
	slices.Reverse(ids)
	return ids
}

// countAppendsBetweenRounds returns the number of appends between the first and last round in chain.
func countAppendsBetweenRounds(chain, rounds, appends []int64) int {
	first, last := -1, -1
	for i, id := range chain {
		if slices.Contains(rounds, id) {
			if first < 0 {
				first = i
			}
			last = i
		}
	}

	n := 0
	for i, id := range chain {
		if i > first && i < last && slices.Contains(appends, id) {
			n++
		}
	}
	return n
}

func TestCompact_QuotedNamesUseSameClaim(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	holder := f.openClaimer()
	held, err := holder.Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	for _, spelling := range []string{f.name(), `"` + f.ident[0] + `".events`, f.ident[0] + `."events"`} {
		r := f.compactor("compact", "--config", f.config, "--output", "json", "--claim-timeout", "300ms", spelling)
		require.Equal(t, 10, r.code, "%s: %s", spelling, r.stdout)
		require.Contains(t, r.stdout, "writer@test", "the output must identify the holder")
	}

	require.NoError(t, held.Release(context.Background()))
	require.Equal(t, 0, f.compact().code)
}

// A run with claim mode none logs exactly one warning, and so does a dry run.
func TestCompact_ClaimModeNoneWarnsOnce(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFiles(t, f.create(), 3, 2)

	for _, flags := range [][]string{{"--dry-run"}, {"--max-hold", "1ms"}} {
		r := f.compact(append(flags, "--claim-mode", "none", "--min-input-files", "2")...)
		require.Equal(t, 0, r.code, r.stderr)
		require.Equal(t, 1, strings.Count(r.stderr, `"level":"warn"`), r.stderr)
		require.Contains(t, r.stderr, "locking is disabled")
		require.NotContains(t, r.stderr, "connected to the claim backend")
	}
}

// An advisory lock acquired with the documented SQL statement blocks compactor.
func TestCompact_BlockedByAdvisoryLock(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)
	conn := f.db.Conn(t)
	_, err := conn.Exec(context.Background(), `SELECT pg_advisory_lock(hashtextextended('iceberg:' || $1, 0))`, f.claimKey().String())
	require.NoError(t, err)

	r := f.compact("--claim-timeout", "300ms")
	require.Equal(t, 10, r.code, r.stderr)

	_, err = conn.Exec(context.Background(), `SELECT pg_advisory_unlock(hashtextextended('iceberg:' || $1, 0))`, f.claimKey().String())
	require.NoError(t, err)
	require.Equal(t, 0, f.compact().code)
}

func TestCompact_UsageErrors(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, args := range [][]string{
		{}, {"compcat"}, {"compact"}, {"compact", "events"}, {"compact", "a..b"}, {"compact", `"a.b`},
		{"compact", "--no-such-flag", "a.b"}, {"compact", "a.b", "--no-such-flag"},
		{"compact", "--target-file-size", "12XB", "a.b"}, {"compact", "--output", "xml", "a.b"},
		{"compact", "--claim-mode", "retry", "a.b"}, {"compact", "--memory", "1MiB", "a.b"},
		{"compact", "--shard-timeout", "1s", "a.b"}, {"compact", "--spark-command", "x", "a.b"},
		{"compact", "--config", "/does/not/exist.yaml", "a.b"}, {"config"}, {"config", "shwo"},
	} {
		full := args
		if len(args) > 1 && args[0] == "compact" && !slices.Contains(args, "--config") {
			full = append([]string{"--config", f.config}, args...)
		}
		r := f.compactor(full...)
		require.Equal(t, 2, r.code, "%v: %s", args, r.stderr)
		require.NotEmpty(t, r.stderr)
	}
}

func TestCompact_FlagsAfterTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)

	r := f.compactor("--config", f.config, "compact", f.name(), "--dry-run", "--output", "json", "--target-file-size", "1MiB")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "planned", r.step(t).Status)
	require.Zero(t, f.commitCount())
}

func TestCompact_MissingTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create()

	r := f.compactor("compact", "--config", f.config, f.ident[0]+".evnets")
	require.Equal(t, 1, r.code)
	require.Contains(t, r.stdout+r.stderr, "evnets")
}

func TestRun_ContinuesAfterFailedTable(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 2)

	r := f.compactor("run", "--config", f.config, "--output", "json", f.ident[0]+".missing", f.name())
	require.Equal(t, 1, r.code)

	var doc struct {
		Tables []struct {
			Table string
			Error string
			Steps []stepDoc
		}
	}
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc))
	require.Len(t, doc.Tables, 2)
	require.NotEmpty(t, doc.Tables[0].Error)
	require.Equal(t, f.name(), doc.Tables[1].Table)
	require.Equal(t, "done", doc.Tables[1].Steps[0].Status)
}

func TestCompact_TargetSizePrecedence(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tbl := f.create(props(table.WriteTargetFileSizeBytesKey, strconv.Itoa(4<<10)))
	tbl = tabletest.AppendFilesInOneCommit(t, tbl, 40, 10)
	require.Len(t, tabletest.Files(t, tbl), 40)

	require.Equal(t, 0, f.compact().code)
	require.Greater(t, len(tabletest.Files(t, f.load())), 1, "the table property must set the target size")

	require.Equal(t, 0, f.compact("--target-file-size", "64MiB").code)
	require.Len(t, tabletest.Files(t, f.load()), 1, "the flag must override the table property")
}

func TestCompact_RejectsRenumberedFieldIDs(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	tx := f.create().NewTransaction()
	point := &iceberg.StructType{FieldList: []iceberg.NestedField{{ID: 1, Name: "x", Type: iceberg.PrimitiveTypes.Int64}}}
	require.NoError(t, tx.UpdateSchema(true, false).AddColumn([]string{"point"}, point, "", false, nil).Commit())
	tbl, err := tx.Commit(t.Context())
	require.NoError(t, err)
	for range 5 {
		tbl = tabletest.Append(t, tbl, `[{"id": 1, "point": {"x": 7}}]`)
	}

	renumber := strings.NewReplacer(`"id":4,"name":"x"`, `"id":5,"name":"x"`, `"last-column-id":4`, `"last-column-id":5`)
	f.catalog.Handle(testenv.Rule{
		Match: testenv.MethodPath(http.MethodGet, "/**/tables/events"),
		Action: testenv.RewriteResponse(func(status int, _ http.Header, body []byte) (int, []byte) {
			return status, []byte(renumber.Replace(string(body)))
		}),
	})
	require.Contains(t, f.compact("--verify").step(t).Reason, "column point.x has field ID 4")
	require.Zero(t, f.commitCount())
}
