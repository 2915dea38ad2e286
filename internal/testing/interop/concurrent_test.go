//go:build interop

package interop

import (
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// change is a commit by a concurrent writer. commit performs it for iteration i, and apply makes the
// same change to the expected rows, which map column id to column s.
type change struct {
	commit func(h *harness, table string, i int64) error
	apply  func(rows map[int64]string, i int64)
}

// scriptChange returns a change that runs Python source. {i} stands for the iteration and {t} for
// the table.
func scriptChange(e *engine, script string, apply func(rows map[int64]string, i int64)) change {
	return change{func(h *harness, table string, i int64) error {
		return e.eval(h.t, strings.NewReplacer("{i}", fmt.Sprint(i), "{t}", h.table(table)).Replace(script), nil)
	}, apply}
}

// sqlChanges returns an insert, an update and a delete in SQL that both DuckDB and Spark accept.
func sqlChanges(e *engine, call string) []change {
	statement := func(sql string, apply func(rows map[int64]string, i int64)) change {
		return scriptChange(e, fmt.Sprintf(call, sql), apply)
	}
	return []change{
		statement("INSERT INTO lake.{t} VALUES (-1 - {i}, '')", func(rows map[int64]string, i int64) { rows[-1-i] = "" }),
		statement("UPDATE lake.{t} SET s = 'round {i}' WHERE id % 10 = {i} % 10", func(rows map[int64]string, i int64) {
			for id := range rows {
				if id%10 == i%10 {
					rows[id] = fmt.Sprintf("round %d", i)
				}
			}
		}),
		statement("DELETE FROM lake.{t} WHERE id = {i} * 3", func(rows map[int64]string, i int64) { delete(rows, i*3) }),
	}
}

// compactDuringWrites compacts a table in a loop while a writer commits changes without acquiring
// the claim. The writer retries conflicting commits. No compaction may fail, and the final rows must
// equal the result of applying the changes in order.
func (h *harness) compactDuringWrites(table string, rows map[int64]string, changes []change, duration time.Duration) {
	h.t.Helper()
	testenv.CompactorBinary(h.t) // Build before timing starts.

	stop, stopped := make(chan struct{}), make(chan struct{})
	var done, foreignCommits int
	var failed []string
	var rounds []round
	go func() {
		defer close(stopped)
		for {
			select {
			case <-stop:
				return
			default:
			}
			code, steps, log := h.compactor(table, "compact", append(h.compactFlags, "--min-input-files", "2", "--verify")...)
			// With remote workers, a sorted group is skipped if rows were deleted from it concurrently.
			skippedGroup := code == 3 && h.compactFlags != nil
			if code != 0 && !skippedGroup {
				failed = append(failed, fmt.Sprintf("exit code %d: %s\n%s", code, steps[0].Reason, log))
			}
			if steps[0].Status == "done" {
				done++
			}
			foreignCommits += len(steps[0].Foreign)
			rounds = append(rounds, steps[0].Rounds...)
		}
	}()
	finish := sync.OnceFunc(func() { close(stop); <-stopped })
	defer finish()

	start, retries := time.Now(), 0
	var i int64
	for ; time.Since(start) < duration; i++ {
		c := changes[i%int64(len(changes))]
		for tries := 0; ; tries++ {
			err := c.commit(h, table, i)
			if err == nil {
				break
			}
			require.Less(h.t, tries, 50, "round %d: %v", i, err)
			require.True(h.t, isConflict(err), "round %d: %v", i, err)
			retries++
		}
		c.apply(rows, i)
	}
	finish()

	assert.Empty(h.t, failed)
	assert.Positive(h.t, done, "no compaction succeeded during %d commits", i)
	h.t.Logf("%d commits, %d retries; %d compactions, rebased over %d commits; commit attempts and windows in seconds: %v", i, retries, done, foreignCommits, rounds)
	h.requireRows(table, rows)
}

// requireRows requires DuckDB to read exactly the given rows from the table.
func (h *harness) requireRows(table string, rows map[int64]string) {
	h.t.Helper()
	var want []string
	for _, id := range slices.Sorted(maps.Keys(rows)) {
		want = append(want, fmt.Sprintf("%d|%s", id, rows[id]))
	}

	var got []string
	require.NoError(h.t, python.eval(h.t, fmt.Sprintf("result = [f'{a}|{b}' for a, b in duck.execute('SELECT id, s FROM lake.%s ORDER BY id').fetchall()]", h.table(table)), &got))
	require.Equal(h.t, want, got)
}

// isConflict reports whether an engine's commit failed because of a concurrent commit.
func isConflict(err error) bool {
	return slices.ContainsFunc([]string{"Commit", "conflict", "Conflict", "concurrent", "Missing required files", "Requirement", "ValidationException"}, func(word string) bool {
		return strings.Contains(err.Error(), word)
	})
}

func initialRows() map[int64]string {
	rows := map[int64]string{}
	for id := range int64(100) {
		rows[id] = "old"
	}
	return rows
}

// PyIceberg never acquires the claim, regardless of compactor's claim mode.
func TestCompact_ConcurrentPyIceberg(t *testing.T) {
	for _, mode := range append(testenv.Sample(t, 2, []claim.Mode{claim.ModeAdvisory, claim.ModeBakery}), claim.ModeNone) {
		t.Run(string(mode), func(t *testing.T) {
			h := newHarness(t)
			h.setClaimMode(mode)
			h.run(python, fmt.Sprintf(`catalog.create_table(%q, pa.schema([("id", pa.int64()), ("s", pa.string())]))
append(%[1]q, id=list(range(100)), s=["old"] * 100)`, h.table("t")))

			h.compactDuringWrites("t", initialRows(), []change{
				scriptChange(python, `append("{t}", id=[-1 - {i}], s=["größe 🙂"])`, func(rows map[int64]string, i int64) { rows[-1-i] = "größe 🙂" }),
				scriptChange(python, `catalog.load_table("{t}").delete("id = {i}")`, func(rows map[int64]string, i int64) { delete(rows, i) }),
			}, writeDuration)
			h.checkFilters("after concurrent PyIceberg writes", "t")
		})
	}
}

func TestCompact_ConcurrentDuckDB(t *testing.T) {
	h := newHarness(t)
	h.duck("t", "CREATE TABLE {t} (id BIGINT, s VARCHAR)", "INSERT INTO {t} SELECT k, 'old' FROM range(100) r(k)")

	h.compactDuringWrites("t", initialRows(), sqlChanges(python, "duck.execute(%q)"), writeDuration)
	h.checkFilters("after concurrent DuckDB writes", "t")
}
