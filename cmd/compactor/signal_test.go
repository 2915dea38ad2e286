package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// signalStep is a maintenance step to interrupt, with a setup function that gives it work.
type signalStep struct {
	name      string
	args      []string
	setup     func(f *fixture)
	blockWork func(c *signalCase) // blocks the step while it works under the claim
	commits   bool
}

func signalSteps() []signalStep {
	createSmallFiles := func(f *fixture) { tabletest.AppendFiles(f.t, f.create(), 3, 2) }
	return []signalStep{
		{"compact", []string{"compact"}, createSmallFiles, (*signalCase).blockAtUpload, true},
		{"compact with server-side copy", []string{"compact", "--server-side-copy", "always"}, createCopyableTable, (*signalCase).blockAtCopy, true},
		{"compact without the claim", []string{"compact", "--cluster-by", "id", "--claim-scope", "commit"}, createSmallFiles, (*signalCase).blockAtUpload, true},
		{"compact upserts", []string{"compact"}, func(f *fixture) {
			tbl := tabletest.AppendFiles(f.t, f.create(), 3, 2)
			tabletest.CommitEqualityDelete(f.t, tbl, tabletest.WriteFile(f.t, tbl, tabletest.SequentialRows(1, 2)))
		}, (*signalCase).blockAtEqualityDeletes, true},
		{"publish", []string{"publish"}, func(f *fixture) {
			createSmallFiles(f)
			workResult := f.runWorker(f.runOnTable("tasks").stdout)
			require.Zero(f.t, workResult.code, workResult.stderr)
			f.stdin = workResult.stdout
		}, (*signalCase).blockAtUpload, true},
		{"statistics", []string{"statistics"}, createSmallFiles, (*signalCase).blockAtUpload, true},
		{"manifests", []string{"manifests"}, createSmallFiles, (*signalCase).blockAtUpload, true},
		// Expiration uploads nothing. Its last action before the commit is to reload the refs.
		{"expire", []string{"expire"}, createSmallFiles, func(c *signalCase) { c.blockAtLoad(3) }, true},
		{"orphans", []string{"orphans"}, func(f *fixture) {
			createSmallFiles(f)
			f.addOrphanFile()
		}, func(c *signalCase) { c.blockAtDelete(2) }, false}, // The first delete only probes the trash.
	}
}

// createCopyableTable creates a table with a smaller file and a file eligible for server-side copy.
// The latter needs page indexes, so compactor writes it.
func createCopyableTable(f *fixture) {
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "b", Type: iceberg.PrimitiveTypes.Binary})
	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, sc)

	raw := make([]byte, 6<<20)
	_, err := rand.Read(raw)
	require.NoError(f.t, err)
	add := func(rows int) {
		addFiles(f.t, f.load(), 1, func(b *array.RecordBuilder) {
			for i, value := range slices.Collect(slices.Chunk(raw, 1<<10))[:rows] {
				b.Field(0).(*array.Int64Builder).Append(int64(i))
				b.Field(1).(*array.BinaryBuilder).Append(value)
			}
		})
	}

	add(6 << 10)
	require.Zero(f.t, f.compact("--rewrite-all").code)
	add(4 << 10) // A much smaller file would be in another tier.
}

// signalCase is a combination of signal, state, step and claim mode.
type signalCase struct {
	*fixture

	step   signalStep
	mode   matrixMode
	state  signalState
	signal syscall.Signal
	// reached reports whether the process has been observed to reach the state.
	reached func(p *process) bool
	// unblock lets the process leave the state.
	unblock func()
	// forwarded is closed once the server has handled the blocked request. It is nil if the test need
	// not wait for that.
	forwarded chan struct{}
}

// signalState is a stage in the life cycle of a claim.
type signalState struct {
	name string
	// block arranges for the process to block in this state. If nil, the step's blockWork is used.
	block func(c *signalCase)
	// appliesTo reports whether the state exists for a step and claim mode.
	appliesTo func(step signalStep, mode matrixMode) bool
	// awaitsResponse is true if compactor waits for a pending response before acting on a signal.
	awaitsResponse bool
}

func signalStates() []signalState {
	always := func(signalStep, matrixMode) bool { return true }
	commits := func(step signalStep, _ matrixMode) bool { return step.commits }
	return []signalState{
		{"waiting", (*signalCase).blockAtWait, func(_ signalStep, m matrixMode) bool { return m.mode != claim.ModeNone }, false},
		{"claim just acquired", func(c *signalCase) { c.blockAtLoad(2) }, always, false},
		{"working", nil, always, false},
		{"committing", func(c *signalCase) { c.blockAtCommit(true) }, commits, true},
		{"committed", func(c *signalCase) { c.blockAtCommit(false) }, commits, true},
		{"releasing", (*signalCase).blockAtRelease, func(_ signalStep, m matrixMode) bool { return m.db != nil }, true},
		{"cleaning up", func(c *signalCase) { c.blockAtDelete(1) }, func(step signalStep, _ matrixMode) bool { return step.name == "expire" }, false},
	}
}

// blockRequest withholds the response to the first matching request. If beforeForward is true, the
// request is blocked before it reaches the server.
func (c *signalCase) blockRequest(proxy *testenv.Proxy, match func(*http.Request) bool, beforeForward bool, next testenv.Action) {
	reached, gate, forwarded := make(chan struct{}), make(chan struct{}), make(chan struct{})
	rule := testenv.Rule{Match: match, Times: 1, Action: next, OnForwarded: func(*http.Request, int) { close(forwarded) }}
	if beforeForward {
		rule.Before, rule.Action = func(*http.Request) { close(reached) }, testenv.BlockUntil(gate, next)
	} else {
		rule.OnForwarded = func(*http.Request, int) {
			close(reached)
			<-gate
			close(forwarded)
		}
	}
	proxy.Handle(rule)

	c.reached = func(*process) bool { return isClosed(reached) }
	c.unblock = sync.OnceFunc(func() { close(gate) })
	if c.state.awaitsResponse {
		c.forwarded = forwarded
	}
}

func isClosed(c <-chan struct{}) bool {
	select {
	case <-c:
		return true
	default:
		return false
	}
}

func (c *signalCase) blockAtWait() {
	cfg := claim.Config{Mode: c.mode.mode, Dir: c.mode.dir, Holder: "writer@test"}
	if c.mode.db != nil {
		cfg.DSN = c.mode.db.DSN
	}
	claimer, err := claim.Open(c.t.Context(), cfg)
	require.NoError(c.t, err)
	c.t.Cleanup(func() { require.NoError(c.t, claimer.Close()) })

	held, err := claimer.Acquire(c.t.Context(), c.claimKey(), claim.AcquireOptions{})
	require.NoError(c.t, err)
	c.reached = func(p *process) bool { return strings.Contains(p.stderr.String(), "waiting for the claim") }
	c.unblock = sync.OnceFunc(func() { require.NoError(c.t, held.Release(context.Background())) })
}

// blockAtLoad blocks the nth load of the table. The second load is the first action under the
// claim.
func (c *signalCase) blockAtLoad(n int32) {
	var loads atomic.Int32
	isLoad := testenv.MethodPath(http.MethodGet, "/v1/**/tables/"+c.ident[1])
	c.blockRequest(c.catalog, func(r *http.Request) bool { return isLoad(r) && loads.Add(1) == n }, true, testenv.Forward())
}

func (c *signalCase) blockAtUpload() {
	c.blockRequest(c.s3, func(r *http.Request) bool { return r.Method == http.MethodPut }, true, testenv.DropWithoutForward())
}

// blockAtEqualityDeletes blocks the read of the equality delete file.
func (c *signalCase) blockAtEqualityDeletes() {
	deletes := strings.TrimPrefix(tabletest.DeleteFilePaths(c.t, c.load())[0], "s3:/")
	c.blockRequest(c.s3, func(r *http.Request) bool { return r.Method == http.MethodGet && r.URL.Path == deletes }, true, testenv.Forward())
}

func (c *signalCase) blockAtCopy() {
	c.blockRequest(c.s3, func(r *http.Request) bool {
		return isCopy(r) && !strings.Contains(r.Header.Get("X-Amz-Copy-Source-If-Match"), "0x0") // Ignore the probe for copy support.
	}, true, testenv.DropWithoutForward())
}

// blockAtDelete blocks the nth delete request.
func (c *signalCase) blockAtDelete(n int32) {
	var deletes atomic.Int32
	c.blockRequest(c.s3, func(r *http.Request) bool {
		return (r.Method == http.MethodDelete || r.URL.Query().Has("delete")) && deletes.Add(1) == n
	}, true, testenv.Forward())
}

func (c *signalCase) blockAtCommit(beforeForward bool) {
	c.blockRequest(c.catalog, testenv.MethodPath(http.MethodPost, "/v1/**/tables/"+c.ident[1]), beforeForward, testenv.Forward())
}

// releasePattern matches the SQL statements that release a claim.
var releasePattern = regexp.MustCompile(`pg_advisory_unlock_all\(|SELECT bakery\.release\(|COMMIT[;\x00]`)

func (c *signalCase) blockAtRelease() {
	link := c.proxyPostgres()
	stalled := link.StallAt(releasePattern)
	c.reached = func(*process) bool { return isClosed(stalled) }
	c.unblock = link.Resume
}

// execute sends the signal and checks that the interrupted run and the next run behave as
// documented.
func (c *signalCase) execute() {
	t := c.t
	c.writeConfig(string(c.mode.mode), c.mode.claimConfig()+allStepsPolicy)
	c.step.setup(c.fixture)
	rows, before := tabletest.Rows(t, c.load()), c.objects()

	if c.state.block == nil {
		c.step.blockWork(c)
	} else {
		c.state.block(c)
	}
	t.Cleanup(func() { c.unblock() })

	p := c.start(c.args(c.step.args[0], c.step.args[1:]...)...)
	require.Eventually(t, func() bool { return c.reached(p) || isClosed(p.done) }, time.Minute, 5*time.Millisecond)
	require.True(t, c.reached(p), "compactor exited before reaching the state: %s", p.stderr)

	require.NoError(t, p.cmd.Process.Signal(c.signal))
	if c.mode.db != nil {
		c.env["COMPACTOR_CLAIM_POSTGRES"] = c.mode.db.DSN // The next run bypasses the stalled connection.
	}
	if c.signal != syscall.SIGSTOP {
		c.requireExit(p, before)
	}
	if c.state.name == "waiting" {
		c.unblock() // The waiter's turn comes whether or not it is still alive.
	}
	if c.signal == syscall.SIGSTOP && c.mode.mode == claim.ModeFile { // A stopped process keeps its file lock.
		c.resume(p)
	}

	r := c.runOnTable(c.step.args[0], append(c.step.args[1:], "--claim-timeout", claimRecoveryTimeout)...)
	require.Zero(t, r.code, "the next run must succeed: %s%s", r.stdout, r.stderr)
	require.Equal(t, rows, tabletest.Rows(t, c.load()))

	c.unblock()
	if c.signal == syscall.SIGSTOP {
		c.resume(p)
	}
	if c.forwarded != nil {
		<-c.forwarded
	}
	c.requireConverged(rows)
}

// claimRecoveryTimeout bounds how long a claim can outlive its holder: a 30 s lease, plus 5 s for
// the server to detect a disconnected waiter. The remainder is slack for the next run.
const claimRecoveryTimeout = "45s"

// requireExit waits for a killed or interrupted process to exit. An interrupted process must delete
// or report every uncommitted file that it wrote.
func (c *signalCase) requireExit(p *process, before []string) {
	t := c.t
	t.Helper()
	if c.signal == syscall.SIGKILL {
		require.Equal(t, -1, p.wait(time.Minute))
		return
	}

	codes := []int{128 + int(c.signal)}
	if c.state.awaitsResponse {
		c.unblock()
		codes = append(codes, 0) // There may be nothing left to do.
	}
	r := p.result(time.Minute)
	require.Contains(t, codes, r.code, r.stderr)

	tbl := c.load()
	live := c.reachableFiles(tbl, snapshotIDs(tbl)...)
	step := r.step(t)
	known := slices.Concat(before, step.Kept)
	for _, path := range withoutMetadataJSON(c.objects()) {
		isTrashed := step.Orphans != nil && strings.Contains(path, "/trash/"+step.Orphans.Trash.Run+"/")
		require.True(t, live[path] || slices.Contains(known, path) || isTrashed || isCleanupRecord(path), "%s was left behind but not reported", path)
	}
}

// resume continues a stopped process and waits for it to exit. Another run may have changed the
// table in the meantime.
func (c *signalCase) resume(p *process) {
	c.t.Helper()
	c.unblock()
	if isClosed(p.done) {
		return
	}

	require.NoError(c.t, p.cmd.Process.Signal(syscall.SIGCONT))
	r := p.result(time.Minute)
	require.Contains(c.t, []int{0, 3, 4, 11}, r.code, r.stdout+r.stderr)
}

// requireConverged checks that no work remains, that the rows are unchanged, and that orphan
// removal leaves only live files.
func (c *signalCase) requireConverged(rows []string) {
	t := c.t
	t.Helper()
	c.backdateObjects()
	for _, command := range []string{c.step.args[0], "orphans"} {
		r := c.runOnTable(command)
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.True(t, command == "orphans" || r.step(t).Status == string(outcome.NothingToDo), r.stdout)
	}

	require.Equal(t, rows, tabletest.Rows(t, c.load()))
	c.requireOnlyLiveObjects()
}

// For every signal, state, step and claim mode, no row or referenced file is lost, the next run
// acquires the claim and finishes the work, and orphan removal deletes any leftovers.
func TestSignal_InEveryState(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	var group errgroup.Group
	group.SetLimit(24) // The cases mostly wait, so run more of them than -parallel allows.
	for _, c := range signalCases(t) {
		group.Go(func() error {
			t.Run(fmt.Sprintf("%s/%s/%s/%s", c.state.name, c.step.name, c.mode.name, c.signal), func(t *testing.T) {
				c.fixture = newFixture(t)
				c.fixture.mode, c.db = c.mode.mode, c.mode.db
				if c.db != nil {
					c.env["COMPACTOR_CLAIM_POSTGRES"] = c.db.DSN
				}
				c.execute()
			})
			return nil
		})
	}
	_ = group.Wait()
}

// signalCases returns one case for each state or, with FullSweeps, cases that cover all pairs of parameters.
func signalCases(t *testing.T) []signalCase {
	modes := matrixModes(t)
	if testenv.FullSweeps {
		modes = append(modes, matrixMode{name: "bakery-mesh", mode: claim.ModeBakery, db: newMesh(t)[0]})
	}

	var all, sample []signalCase
	for i, state := range signalStates() {
		var cases []signalCase
		for _, mode := range modes {
			for _, step := range signalSteps() {
				for _, signal := range []syscall.Signal{syscall.SIGINT, syscall.SIGTERM, syscall.SIGKILL, syscall.SIGSTOP} {
					if state.appliesTo(step, mode) {
						cases = append(cases, signalCase{step: step, mode: mode, state: state, signal: signal})
					}
				}
			}
		}
		all = append(all, cases...)
		sample = append(sample, cases[i*49%len(cases)]) // The stride varies the mode, step and signal.
	}
	if !testenv.FullSweeps {
		return sample
	}
	return testenv.Pairwise(all, func(c signalCase) []string {
		return []string{c.state.name, c.step.name, c.mode.name, c.signal.String()}
	})
}
