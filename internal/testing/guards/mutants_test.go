//go:build mutants

package guards

import (
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/testing/mutant"
)

// The defaults of the settings, which docs/internals/testing.md describes.
const (
	// defaultFiles decide what is deleted, what is committed, and whether a claim is held.
	defaultFiles = `internal/gc/*.go internal/gc/streams/*.go internal/trash/*.go internal/commit/*.go
		internal/catalog/ownership/*.go internal/step/expire/*.go internal/step/orphans/*.go internal/step/repair/*.go
		internal/engine/rebase*.go internal/engine/convert*.go internal/engine/*deletes*.go internal/engine/survivors*.go
		internal/iceberg/manifest/commit.go internal/iceberg/manifest/filter.go internal/iceberg/manifest/list.go
		internal/iceberg/manifest/listrecords.go internal/iceberg/manifest/replace.go
		internal/iceberg/manifest/snapshot.go internal/iceberg/manifest/tally.go
		pkg/claim/keeper.go pkg/claim/pglease.go pkg/claim/advisory.go pkg/claim/file.go pkg/claim/bakery_lock.go
		pkg/claim/bakery_wait.go pkg/claim/bakery_peertracker.go pkg/claim/coldfront.go pkg/claim/coldfront_acks.go`
	defaultPackages = `internal/gc internal/gc/streams internal/trash internal/commit internal/catalog/ownership
		internal/iceberg/manifest internal/check internal/step/compact internal/step/expire internal/step/manifests
		internal/step/orphans internal/step/repair internal/step/restore internal/runner pkg/claim pkg/maintenance
		internal/engine cmd/compactor`
	defaultBudget = "30s"
	defaultSample = 100
)

// setting returns the value of the environment variable MUTANTS_name. The names are:
//
//   - SAMPLE is the number of mutants. With FILES or AGAIN, the default is all of them.
//   - SEED selects the sample, which is the same while the source is unchanged. By default, it is random and printed.
//   - FILES has the patterns of the files to mutate, separated by spaces.
//   - PACKAGES has the packages whose tests may kill a mutant, separated by spaces.
//   - TAGS has build tags for those tests. The tag interop adds the integration tier, and needs its dependencies.
//   - BUDGET is how long to test one mutant before it counts as a survivor. Fast tests of its own package run first.
//   - AGAIN is a file with earlier output. Only the survivors in that file are tested.
func setting(name, fallback string) string { return cmp.Or(os.Getenv("MUTANTS_"+name), fallback) }

// mutation is a mutant, together with the source that it changes.
type mutation struct {
	id   mutant.ID
	file string
	condition
}

// description leaves out the line number, so that it still identifies the mutant after the file has been edited.
func (m mutation) description() string {
	return fmt.Sprintf("%s %s: %s => %t", m.file, m.function, m.code, m.id.Value)
}

// test is a top-level test of another package.
type test struct {
	pkg, name string
	binary    string
	duration  time.Duration   // without a mutant
	reached   map[string]bool // the mutants that change the value of a condition in this test, by mutant.ID.String
}

// TestMutants replaces conditions with constants, one at a time, and reports the mutants that no test notices.
// A survivor is not a failure, because a person has to judge whether it could do harm. About a third of the
// mutants change only a message, a count or the speed, and a list of those would go stale with every edited condition.
//
// All mutants of a package are compiled into one test binary. Existing tools link one for each, which would take days.
func TestMutants(t *testing.T) {
	budget, err := time.ParseDuration(setting("BUDGET", defaultBudget))
	require.NoError(t, err, "MUTANTS_BUDGET")
	sources, mutations := instrument(t, strings.Fields(setting("FILES", defaultFiles)))
	mutations = sample(t, mutations)

	// Running every test for every mutant would take days. Each test therefore runs once on its own, to learn
	// which mutants it can notice at all.
	var tests []*test
	for _, pkg := range strings.Fields(setting("PACKAGES", defaultPackages)) {
		tests = append(tests, recordTests(t, path.Clean(pkg), sources)...)
	}

	var (
		mu        sync.Mutex
		killers   = map[string][]*test{} // by file and function
		survivors int
	)
	forEach(mutations, func(m mutation) {
		function := m.file + " " + m.function
		mu.Lock()
		candidates := rankTests(tests, m, killers[function])
		mu.Unlock()

		killer, passed := findKiller(t, m, candidates, budget)

		mu.Lock()
		defer mu.Unlock()
		if killer != nil {
			killers[function] = append(killers[function], killer)
			t.Logf("killed   %s (line %d; %s)", m.description(), m.line, killer.name)
			return
		}
		survivors++
		t.Logf("SURVIVED %s (line %d; ran %d of the %d tests that reach it)", m.description(), m.line, passed, len(candidates))
	})
	t.Logf("%d of %d mutants survived", survivors, len(mutations))
}

// instrument wraps each condition of the files that match the patterns in a call of mutant.Condition. It returns the new
// contents by file name, and all mutants in the order of the source.
func instrument(t *testing.T, patterns []string) (map[string]string, []mutation) {
	sources := map[string]string{}
	var mutations []mutation
	number := 0
	for _, pattern := range patterns {
		matches, err := filepath.Glob(filepath.Join(root, pattern))
		require.NoError(t, err)
		require.NotEmpty(t, matches, "no file matches %s", pattern)

		for _, match := range matches {
			file := strings.TrimPrefix(match, root+"/")
			if strings.HasSuffix(file, "_test.go") || sources[file] != "" {
				continue
			}
			source := readSource(t, file)
			var insertions []insertion
			for _, c := range findConditions(t, source) {
				number++
				insertions = append(insertions, insertion{c.start, fmt.Sprintf("mutant.Condition(%d, ", number)}, insertion{c.end, ")"})
				for _, value := range c.values {
					mutations = append(mutations, mutation{mutant.ID{Condition: number, Value: value}, file, c})
				}
			}
			if len(insertions) > 0 {
				sources[file] = withInsertions(source, `"compactor/internal/testing/mutant"`, insertions)
			}
		}
	}
	return sources, mutations
}

// sample returns the mutants that the settings select, in their original order.
func sample(t *testing.T, mutations []mutation) []mutation {
	if name := setting("AGAIN", ""); name != "" {
		if !filepath.IsAbs(name) {
			name = filepath.Join(root, name)
		}
		report, err := os.ReadFile(name)
		require.NoError(t, err, "MUTANTS_AGAIN")
		mutations = slices.DeleteFunc(mutations, func(m mutation) bool { return !strings.Contains(string(report), "SURVIVED "+m.description()) })
	}

	size := defaultSample
	if setting("AGAIN", "") != "" || setting("FILES", "") != "" {
		size = len(mutations)
	}
	size, err := strconv.Atoi(setting("SAMPLE", strconv.Itoa(size)))
	require.NoError(t, err, "MUTANTS_SAMPLE")
	seed, err := strconv.ParseUint(setting("SEED", strconv.Itoa(rand.IntN(1e6))), 10, 64)
	require.NoError(t, err, "MUTANTS_SEED")
	size = min(size, len(mutations))
	require.Positive(t, size, "no mutant is selected")
	t.Logf("testing %d of %d mutants, with MUTANTS_SEED=%d", size, len(mutations), seed)

	indexes := rand.New(rand.NewPCG(seed, 0)).Perm(len(mutations))[:size]
	var selected []mutation
	for _, i := range slices.Sorted(slices.Values(indexes)) {
		selected = append(selected, mutations[i])
	}
	return selected
}

// recordTests compiles the tests of a package, runs each without a mutant, and returns those that pass.
func recordTests(t *testing.T, pkg string, sources map[string]string) []*test {
	dir, err := os.MkdirTemp("", "mutants") // t.TempDir may be on another file system than the links that run makes.
	require.NoError(t, err)
	t.Cleanup(func() { assert.NoError(t, os.RemoveAll(dir)) })
	binary := filepath.Join(dir, "package.test")
	buildTests(t, pkg, setting("TAGS", ""), sources, binary)
	names, err := exec.CommandContext(t.Context(), binary, "-test.list", "^(Test|Example|Fuzz)").Output()
	require.NoError(t, err)

	var tests []*test
	for _, name := range strings.Fields(string(names)) {
		tests = append(tests, &test{pkg: pkg, name: name, binary: binary, reached: map[string]bool{}})
	}
	forEach(tests, func(tt *test) {
		start := time.Now()
		output, reached, err := tt.run(t, mutant.Recorder, 10*time.Minute)
		if !assert.NoError(t, err, "%s fails without a mutant: %s", tt.name, output) {
			return // It reaches nothing, and so cannot count as a killer.
		}
		tt.duration = time.Since(start)
		for _, program := range reached {
			tt.reached[program] = true
		}
	})
	t.Logf("recorded %d tests of %s", len(tests), pkg)
	return tests
}

// rankTests returns the tests that reach a mutant. Those that promise the most failures per second come first.
func rankTests(tests []*test, m mutation, killersOfNeighbors []*test) []*test {
	cost := func(tt *test) time.Duration {
		switch {
		case slices.Contains(killersOfNeighbors, tt):
			return tt.duration / 20
		case tt.pkg == path.Dir(m.file):
			return tt.duration / 4
		}
		return tt.duration
	}

	var candidates []*test
	for _, tt := range tests {
		if tt.reached[m.id.String()] {
			candidates = append(candidates, tt)
		}
	}
	slices.SortStableFunc(candidates, func(a, b *test) int { return cmp.Compare(cost(a), cost(b)) })
	return candidates
}

// findKiller runs tests with the mutant until one fails, and returns that test. It returns nil once all tests have passed
// or the budget is used up. The second result is the number of tests that passed.
func findKiller(t *testing.T, m mutation, candidates []*test, budget time.Duration) (*test, int) {
	for i, tt := range candidates {
		if budget <= 0 {
			return nil, i
		}
		budget -= tt.duration
		fails := func(name string) bool {
			_, _, err := tt.run(t, name, 3*tt.duration+5*time.Second) // A test that hangs fails, too.
			return err != nil
		}
		if !fails(m.id.String()) {
			continue
		}

		// A flaky test, a busy machine or a server that has died must not count as a kill.
		if fails("control.test") {
			t.Errorf("%s fails without a mutant", tt.name)
		} else if fails(m.id.String()) {
			return tt, i
		}
	}
	return nil, len(candidates)
}

// run runs the test under the given file name. It returns the test's output, and the lines of the file mutant.Reached.
func (tt *test) run(t *testing.T, name string, timeout time.Duration) (output []byte, reached []string, err error) {
	// A mutant may prevent the test from cleaning up, so its temporary files are removed here. After a timeout, its
	// child processes are killed with it.
	dir, err := os.MkdirTemp("", "mutant")
	if !assert.NoError(t, err) {
		return nil, nil, nil
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Only temporary files remain.
	program := filepath.Join(dir, name)
	if !assert.NoError(t, os.Chmod(dir, 0o755)) || !assert.NoError(t, os.Link(tt.binary, program)) {
		return nil, nil, nil
	}

	ctx, cancel := context.WithTimeout(t.Context(), timeout)
	defer cancel()
	command := exec.CommandContext(ctx, program, "-test.failfast", "-test.run", "^"+tt.name+"$")
	command.Dir = filepath.Join(root, tt.pkg)
	command.Env = append(os.Environ(), "TMPDIR="+dir)
	command.SysProcAttr = &syscall.SysProcAttr{Setpgid: true}
	command.Cancel = func() error { return syscall.Kill(-command.Process.Pid, syscall.SIGKILL) }
	command.WaitDelay = time.Second
	output, err = command.CombinedOutput()

	lines, _ := os.ReadFile(filepath.Join(dir, mutant.Reached)) // Only a recorder that reaches a condition writes it.
	return output, strings.Fields(string(lines)), err
}

// forEach calls f for all items, concurrently. Tests also wait for servers and timers, so it starts one more than there are CPUs.
func forEach[T any](items []T, f func(T)) {
	var group errgroup.Group
	group.SetLimit(runtime.NumCPU() + 1)
	for _, item := range items {
		group.Go(func() error {
			f(item)
			return nil
		})
	}
	_ = group.Wait() // No call returns an error.
}
