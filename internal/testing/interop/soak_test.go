//go:build interop

package interop

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net"
	"net/http"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// soakVariable is the environment variable that sets the duration of TestSoak, such as 10m.
const soakVariable = "SOAK_FOR"

// soak is a stress test of a single table. Writers take turns changing it, with or without the claim.
// Two compactor processes maintain it continuously, while their requests fail at random and they are
// occasionally killed or paused. The test tracks the expected rows after each change.
type soak struct {
	*harness   // Connects writers and readers directly to the servers.
	r          *rand.Rand
	rows       map[int64]string            // Expected value of column s, by id.
	refs       map[string]map[int64]string // Expected rows of each tag and branch.
	added      []string                    // Columns that can be dropped.
	insert     string                      // Python source that inserts a row, with verbs for id and s.
	operations []operation

	faulty        *harness // Connects compactor through proxies that inject faults.
	postgresProxy *testenv.TCPProxy
	claimer       claim.Claimer
	// writing is held by a writer from its first file until its commit, and during orphan removal.
	// The test uses a minimum orphan age that is safe only while no write is in progress.
	writing sync.Mutex

	mu      sync.Mutex
	counts  map[string]int
	outputs []string // Output of each compactor run.
	crashes []string
}

// operation is a write to the table. do may be retried, so it returns a function that updates the
// expected state after it has succeeded.
type operation struct {
	name string
	do   func(s *soak, i int64) (apply func(), err error)
}

func (s *soak) count(event string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[event]++
}

// python runs Python source. {t} stands for the table and {i} for the iteration.
func (s *soak) python(i int64, source string) error {
	return python.eval(s.t, strings.NewReplacer("{i}", fmt.Sprint(i), "{t}", s.table("t")).Replace(source), nil)
}

// changeOperation adapts a row change to an operation.
func changeOperation(name string, c change) operation {
	return operation{name, func(s *soak, i int64) (func(), error) {
		return func() { c.apply(s.rows, i) }, c.commit(s.harness, "t", i)
	}}
}

// upsert returns an operation that overwrites rows and adds a row, using equality deletes.
func upsert() operation {
	return operation{"upsert", func(s *soak, i int64) (func(), error) {
		rowFormat := `{"id":%d,"s":"%s %d"}`
		err := checkpoint(s.harness, "t", fmt.Sprintf(rowFormat, i%100, "overwritten", i), fmt.Sprintf(rowFormat, i%100, "upsert", i), fmt.Sprintf(rowFormat, i+1000, "upsert", i))
		return func() { s.rows[i%100], s.rows[i+1000] = fmt.Sprintf("upsert %d", i), fmt.Sprintf("upsert %d", i) }, err
	}}
}

// changeRefs creates a tag or branch at the current snapshot, or drops one if there are several.
func changeRefs(s *soak, i int64) (func(), error) {
	if len(s.refs) > 3 {
		name := slices.Sorted(maps.Keys(s.refs))[s.r.IntN(len(s.refs))]
		return func() { delete(s.refs, name) }, s.python(i, fmt.Sprintf(`catalog.load_table("{t}").manage_snapshots().remove_%s(%q).commit()`, name[:strings.Index(name, "_")], name))
	}

	kind := pick(s.r, []string{"tag", "branch"})
	name := fmt.Sprintf("%s_%d", kind, i)
	err := s.python(i, fmt.Sprintf(`t = catalog.load_table("{t}")
t.manage_snapshots().create_%s(t.current_snapshot().snapshot_id, %q).commit()`, kind, name))
	return func() { s.refs[name] = maps.Clone(s.rows) }, err
}

// changeSchema adds or drops a column.
func changeSchema(s *soak, i int64) (func(), error) {
	if len(s.added) > 2 {
		name := s.added[0]
		return func() { s.added = s.added[1:] }, s.python(i, fmt.Sprintf(`with catalog.load_table("{t}").update_schema() as u:
    u.delete_column(%q)`, name))
	}

	name := fmt.Sprintf("c%d", i)
	return func() { s.added = append(s.added, name) }, s.python(i, fmt.Sprintf(`with catalog.load_table("{t}").update_schema() as u:
    u.add_column(%q, pyiceberg.types.StringType())`, name))
}

// changeSpec adds or removes a partition field.
func changeSpec(s *soak, i int64) (func(), error) {
	return func() {}, s.python(i, `t = catalog.load_table("{t}")
with t.update_spec() as u:
    if t.spec().fields:
        u.remove_field(t.spec().fields[0].name)
    else:
        u.add_field("s", pyiceberg.transforms.IdentityTransform(), "s{i}")`)
}

// rollback inserts a row and then rolls main back to the previous snapshot, unless it has expired.
func rollback(s *soak, i int64) (func(), error) {
	ctx, before := context.Background(), s.load("t").CurrentSnapshot().SnapshotID
	if err := s.python(i, fmt.Sprintf(s.insert, "{i} + 1000000", "mistake")); err != nil {
		return nil, err
	}

	for {
		tbl := s.load("t")
		if tbl.SnapshotByID(before) == nil {
			s.count("rollback: too late")
			return func() { s.rows[i+1000000] = "mistake" }, nil
		}
		head := tbl.CurrentSnapshot().SnapshotID
		_, _, err := s.catalog().CommitTable(ctx, tbl.Identifier(), []icebergtable.Requirement{icebergtable.AssertRefSnapshotID(icebergtable.MainBranch, &head)},
			[]icebergtable.Update{icebergtable.NewSetSnapshotRefUpdate(icebergtable.MainBranch, before, icebergtable.BranchRef, 0, 0, 0)})
		if err == nil {
			return func() {}, nil
		}
	}
}

// write performs random operations until the deadline.
func (s *soak) write(until time.Time) {
	s.t.Helper()
	for i := int64(0); time.Now().Before(until); i++ {
		s.perform(pick(s.r, s.operations), i)
		if i%10 == 9 {
			s.check()
		}
	}
}

// perform retries an operation until it succeeds. An attempt can fail because of a concurrent commit,
// or because the snapshot that it reads has expired.
func (s *soak) perform(op operation, i int64) {
	s.t.Helper()
	s.writing.Lock()
	defer s.writing.Unlock()

	if s.r.IntN(3) == 0 {
		held, err := s.claimer.Acquire(s.t.Context(), s.claimKey(), claim.AcquireOptions{Timeout: 2 * time.Minute})
		require.NoError(s.t, err)
		defer func() { assert.NoError(s.t, held.Release(context.Background())) }()
		s.count("claims acquired by writers")
	}

	s.retry(op.name, func() error {
		apply, err := op.do(s, i)
		if err == nil {
			apply()
		}
		return err
	})
	s.count(op.name)
}

func (s *soak) claimKey() claim.Key {
	return claim.Key{Realm: s.lake.Warehouse, Namespace: []string{s.lake.Namespace}, Table: "t"}
}

// retry calls do until it succeeds, and fails the test after 30 retries.
func (s *soak) retry(name string, do func() error) {
	s.t.Helper()
	for tries := 0; ; tries++ {
		err := do()
		if err == nil {
			return
		}
		require.Less(s.t, tries, 30, "%s: %v", name, err)
		s.count("retried: " + name)
	}
}

// check compares the table, its tags and its branches with the expected rows.
func (s *soak) check() {
	s.t.Helper()
	want := map[string]map[int64]string{"": s.rows}
	maps.Copy(want, s.refs)
	for ref, rows := range want {
		var lines, got []string
		for id, val := range rows {
			lines = append(lines, fmt.Sprintf("%d|%s", id, val))
		}
		slices.Sort(lines)

		read := fmt.Sprintf(`ref = %q
at = " AT (VERSION => %%d)" %% catalog.load_table(%[2]q).snapshot_by_name(ref).snapshot_id if ref else ""
result = sorted(f"{a}|{b}" for a, b in duck.execute("SELECT id, s FROM lake.%[2]s" + at).fetchall())`, ref, s.table("t"))
		s.retry("read "+ref, func() error { return python.eval(s.t, read, &got) })
		require.Equal(s.t, lines, got, "rows of %q", ref)
	}
	s.count("comparisons of all rows")
}

// maintain runs random compactor commands until stop is closed.
func (s *soak) maintain(r *rand.Rand, stop <-chan struct{}) {
	for {
		select {
		case <-stop:
			return
		default:
		}
		args := pick(r, [][]string{
			{"compact", "--min-input-files", "2"}, {"compact", "--min-input-files", "2", "--verify"},
			{"compact", "--rewrite-all", "--strategy", "sort", "--sort-order", "s"}, {"compact", "--min-input-files", "2", "--max-hold", "100ms"},
			{"compact", "--min-input-files", "100", "--rewrite-deletes"}, {"manifests"},
			{"expire", "--older-than", "3s", "--retain-last", "2"}, {"run"}, orphansArgs,
			{"check", "--read-data", "--all-snapshots"},
		})
		s.runCommand(r, args)
	}
}

var orphansArgs = []string{"orphans", "--older-than", "3s", "--risk-deleting-files-in-flight"}

// runCommand runs compactor and injects a process fault into a third of the runs.
func (s *soak) runCommand(r *rand.Rand, args []string) {
	if args[0] == "orphans" {
		s.writing.Lock()
		defer s.writing.Unlock()
	}

	var out bytes.Buffer
	cmd := s.faulty.command(args[0], append(args[1:], "--claim-timeout", "1m", s.table("t"))...)
	cmd.Env = append(cmd.Env, "COMPACTOR_DEFAULTS_COMPACT_MIN_INPUT_FILES=2")
	cmd.Stdout, cmd.Stderr = &out, &out
	if !assert.NoError(s.t, cmd.Start()) {
		return
	}

	exited := make(chan struct{})
	var injector sync.WaitGroup
	if r.IntN(3) == 0 {
		injector.Go(func() { s.injectProcessFault(r, cmd.Process, exited) })
	}
	_ = cmd.Wait() // The exit code is recorded below.
	close(exited)
	injector.Wait()

	code := cmd.ProcessState.ExitCode()
	s.count(fmt.Sprintf("%s: exit code %d", args[0], code))
	output := fmt.Sprintf("%s %v: exit code %d\n%s", time.Now().Format(time.TimeOnly), args, code, &out)
	s.mu.Lock()
	defer s.mu.Unlock()
	s.outputs = append(s.outputs, output)
	assert.NotEqual(s.t, exitBroken, code, output)
	if strings.Contains(output, "panic:") || strings.Contains(output, "fatal error:") {
		s.crashes = append(s.crashes, output)
	}
}

// injectProcessFault signals a process or disrupts the PostgreSQL connections after a random delay,
// unless the process exits first.
func (s *soak) injectProcessFault(r *rand.Rand, p *os.Process, exited <-chan struct{}) {
	event, pause := r.IntN(5), pick(r, []time.Duration{time.Second, 40 * time.Second})
	select {
	case <-exited:
		return
	case <-time.After(time.Duration(r.IntN(2000)) * time.Millisecond):
	}

	signal := func(sig syscall.Signal) {
		if p.Signal(sig) == nil {
			s.count(sig.String())
		}
	}
	switch event {
	case 0:
		signal(syscall.SIGKILL)
	case 1:
		signal(syscall.SIGTERM)
	case 2:
		signal(syscall.SIGSTOP)
		<-time.After(pause)
		signal(syscall.SIGCONT)
	case 3:
		s.count("connections to PostgreSQL cut")
		s.postgresProxy.Cut()
	case 4:
		s.count("connections to PostgreSQL stalled")
		s.postgresProxy.Stall()
		<-time.After(pause)
		s.postgresProxy.Resume()
	}
}

// injectRequestFaults fails or delays about 1% of the requests.
func (s *soak) injectRequestFaults(p *testenv.Proxy) {
	for name, action := range map[string]testenv.Action{
		"rejected with 503":                testenv.RespondWithoutForward(http.StatusServiceUnavailable, ""),
		"failed with 500 after forwarding": testenv.ForwardThenRespond(http.StatusInternalServerError, ""),
		"dropped before forwarding":        testenv.DropWithoutForward(),
		"dropped after forwarding":         testenv.ForwardThenClose(),
		"delayed":                          testenv.Delay(time.Second),
	} {
		p.Handle(testenv.Rule{Match: func(*http.Request) bool { return rand.IntN(500) == 0 }, Before: func(*http.Request) { s.count("request " + name) }, Action: action})
	}
}

// newSoak creates a table of 100 rows. The seed selects the claim mode, format version and operations.
func newSoak(t *testing.T, seed uint64) *soak {
	t.Helper()
	s := &soak{harness: newHarness(t), r: rand.New(rand.NewPCG(seed, 0)), rows: initialRows(), refs: map[string]map[int64]string{}, counts: map[string]int{}}
	s.setClaimMode(pick(s.r, []claim.Mode{claim.ModeAdvisory, claim.ModeBakery, claim.ModeColdFront}))
	var err error
	s.claimer, err = claim.Open(t.Context(), claim.Config{Mode: s.claim, DSN: s.db.DSN})
	require.NoError(t, err)

	version, stream := 2, s.r.IntN(2) == 0
	s.insert = `append("{t}", id=[%s], s=["%s"])`
	if stream && s.r.IntN(2) == 0 { // PyIceberg cannot write version 3, and DuckDB cannot write after partition evolution.
		version, s.insert = 3, `duck.execute("INSERT INTO lake.{t} (id, s) VALUES (%s, '%s')")`
	}
	s.duck("t", fmt.Sprintf("CREATE TABLE {t} (id BIGINT, s VARCHAR) WITH ('format-version'='%d', 'write.data.path'='%s')", version, s.dataPath("t")),
		"INSERT INTO {t} SELECT k, 'old' FROM range(100) r(k)")

	s.operations = []operation{{"tag", changeRefs}, {"schema", changeSchema}, {"rollback", rollback},
		changeOperation("append", scriptChange(python, fmt.Sprintf(s.insert, "{i} + 2000", "new"), func(rows map[int64]string, i int64) { rows[i+2000] = "new" }))}
	if stream { // Partition evolution would change the scope of equality deletes.
		s.operations = append(s.operations, upsert(), upsert())
		for i, c := range sqlChanges(python, "duck.execute(%q)")[1:] {
			s.operations = append(s.operations, changeOperation([]string{"update", "delete"}[i], c))
		}
	} else {
		s.operations = append(s.operations, operation{"spec", changeSpec},
			changeOperation("delete", scriptChange(python, `catalog.load_table("{t}").delete("id = {i}")`, func(rows map[int64]string, i int64) { delete(rows, i) })))
	}
	t.Logf("seed %d: version %d, claim mode %s, upserts %v", seed, version, s.claim, stream)

	storage, cat := testenv.NewProxy(t, s.lake.S3Endpoint), testenv.NewProxy(t, s.lake.CatalogURI)
	s.injectRequestFaults(storage)
	s.injectRequestFaults(cat)
	address := net.JoinHostPort("127.0.0.1", strconv.Itoa(s.db.Server.Port))
	s.postgresProxy = testenv.NewTCPProxy(t, address)
	lake, faulty, db := *s.lake, *s.harness, *s.db
	lake.S3Endpoint, lake.CatalogURI, db.DSN = storage.URL, cat.URL, strings.Replace(db.DSN, address, s.postgresProxy.Addr, 1)
	faulty.lake, faulty.db = &lake, &db
	s.faulty = &faulty
	return s
}

// Despite concurrency and faults, the table reflects the writers' changes in order, and tags and
// branches keep their rows. Afterward the claim is free and the next run succeeds.
func TestSoak(t *testing.T) {
	duration := 30 * time.Second
	if env := os.Getenv(soakVariable); env != "" {
		var err error
		duration, err = time.ParseDuration(env)
		require.NoError(t, err)
	}

	const perSeed = time.Minute
	testenv.CompactorBinary(t) // Build before timing starts.

	total := map[string]int{}
	seed, _ := firstSeed(t)
	for start := time.Now(); time.Since(start) < duration && !t.Failed(); seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			s := newSoak(t, seed)
			stop := make(chan struct{})
			var compactors sync.WaitGroup
			for n := range uint64(2) {
				compactors.Go(func() { s.maintain(rand.New(rand.NewPCG(seed, n+1)), stop) })
			}
			defer func() {
				if t.Failed() {
					t.Log(strings.Join(s.outputs, "\n"))
				}
			}()
			finish := sync.OnceFunc(func() { close(stop); compactors.Wait() })
			defer finish()

			s.write(time.Now().Add(min(perSeed, duration)))
			finish()
			s.check()

			for _, args := range [][]string{{"compact", "--rewrite-all", "--verify"}, {"manifests"}, {"expire", "--older-than", "0s", "--retain-last", "1"}, orphansArgs} {
				code, steps, log := s.compactor("t", args[0], args[1:]...)
				assert.Zero(t, code, "%v %+v\n%s", args, steps, log)
			}
			s.check()
			s.requireIntact("t")
			assert.Empty(t, s.crashes)

			for event, n := range s.counts {
				total[event] += n
			}
		})
	}

	for _, event := range slices.Sorted(maps.Keys(total)) {
		t.Logf("%6d %s", total[event], event)
	}
}

// PyIceberg keeps rewriting one file under the claim, and never retries. Every rewrite lasts until it has committed again.
func TestSoak_CopyOnWriteWriter(t *testing.T) {
	s := &soak{harness: newHarness(t), rows: map[int64]string{}, counts: map[string]int{}}
	s.setClaimMode(claim.ModeAdvisory)
	claimer, err := claim.Open(t.Context(), claim.Config{Mode: s.claim, DSN: s.db.DSN})
	require.NoError(t, err)

	const files, rowsPerFile = 6, 1000
	s.duck("t", fmt.Sprintf("CREATE TABLE {t} (id BIGINT, s VARCHAR) WITH ('write.data.path'='%s')", s.dataPath("t")))
	for i := range int64(files) {
		require.NoError(t, s.python(i*rowsPerFile, fmt.Sprintf(`append("{t}", id=list(range({i}, {i} + %d)), s=["old"] * %[1]d)`, rowsPerFile)))
	}
	for id := range int64(files * rowsPerFile) {
		s.rows[id] = "old"
	}

	committed := make(chan struct{})
	storage := testenv.NewProxy(t, s.lake.S3Endpoint)
	storage.Handle(testenv.Rule{
		Match: func(r *http.Request) bool {
			return r.Method == http.MethodPut && strings.HasSuffix(r.URL.Path, ".parquet")
		},
		Before: func(*http.Request) { <-committed },
	})
	lake, slow := *s.lake, *s.harness
	lake.S3Endpoint = storage.URL
	slow.lake = &lake

	exited := make(chan struct{})
	cmd := slow.command("run", "--max-hold", "1s", s.table("t"))
	go func() {
		defer close(exited)
		out, err := cmd.CombinedOutput()
		assert.NoError(t, err, "%s", out)
	}()
	defer func() {
		close(committed)
		<-exited
	}()

	for id, running := int64(0), true; running; id++ {
		held, err := claimer.Acquire(t.Context(), s.claimKey(), claim.AcquireOptions{Timeout: time.Minute})
		require.NoError(t, err)
		require.NoError(t, errors.Join(s.python(id, `catalog.load_table("{t}").delete("id = {i}")`), held.Release(t.Context())))
		delete(s.rows, id)

		select {
		case committed <- struct{}{}:
		case <-exited:
			running = false
		default:
		}
	}

	s.check()
	require.Len(t, tabletest.Files(t, s.load("t")), 2)
}
