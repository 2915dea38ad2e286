package runner_test

import (
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

// randomHistory applies the same random events to a table with a hint and to one without.
type randomHistory struct {
	hinted, plain hintedTable
	random        *rand.Rand
	nextID        int
}

func (r *randomHistory) both(do func(hintedTable)) {
	do(r.hinted)
	do(r.plain)
}

// write changes the rows.
func (r *randomHistory) write() {
	r.nextID += 1000
	oldID := 1000*r.random.IntN(r.nextID/1000) + r.random.IntN(3)
	switch r.random.IntN(8) {
	case 0:
		r.both(func(h hintedTable) { h.commit(h.write(r.nextID, fullRows)) })
	case 1, 2:
		r.both(func(h hintedTable) { h.appendSmallFiles(r.nextID) })
	case 3:
		r.both(func(h hintedTable) { h.DeleteByPosition(int64(oldID)) })
	case 4:
		r.both(func(h hintedTable) { h.commit(h.keys(oldID, 20)) })
	default:
		r.both(func(h hintedTable) { h.commit(h.write(oldID, 2), h.keys(oldID, 2)) })
	}
}

// disturb does what other tools, operators and clocks do between runs. Explicit steps stand for the other tools,
// because they neither read nor update the hint.
func (r *randomHistory) disturb() {
	apply := func(step maintenance.Step) {
		r.both(func(h hintedTable) {
			_, err := h.Apply(step)
			require.NoError(h.T, err)
		})
	}
	set := func(key string, values ...string) {
		value := values[r.random.IntN(len(values))]
		r.both(func(h hintedTable) { h.Settings["defaults."+key] = value })
	}

	switch hours := time.Duration(r.random.IntN(30)) * time.Hour; r.random.IntN(24) {
	case 0:
		r.both(func(h hintedTable) { h.PointRef("side", table.BranchRef, table.MainBranch) })
	case 1: // A rollback.
		r.both(func(h hintedTable) { h.PointRef(table.MainBranch, table.BranchRef, "side") })
	case 2:
		apply(maintenance.CompactOptions{RewriteAll: true, MaxFiles: 3})
	case 3:
		apply(maintenance.ManifestsOptions{})
	case 4:
		apply(maintenance.ExpireOptions{OlderThan: time.Second})
	case 5:
		set("branch", table.MainBranch, table.MainBranch, "side")
	case 6:
		set("compact.rewrite_deletes", "true", "false")
	case 7:
		set("manifests.enabled", "true", "false")
	case 8, 9:
		r.both(func(h hintedTable) { h.wait(hours) })
	case 10:
		r.hinted.ageHint(hours - 15*time.Hour)
	case 11:
		r.hinted.editFile(r.hinted.hintPath, `\w`, func(c string) string { return []string{"1", c}[min(1, r.random.IntN(300))] })
	case 12, 13, 14:
		r.hinted.forgeCold(func(iceberg.ManifestFile) bool { return r.random.IntN(2) == 0 })
	}
}

// run maintains both tables, and reports whether the hint has saved reads.
func (r *randomHistory) run() (wasPartial bool) {
	t := r.hinted.T
	rows := r.plain.RowsOfRefs()
	require.NoError(t, os.RemoveAll(r.plain.hintPath))
	r.plain.run()
	steps := r.hinted.run()
	require.Equal(t, rows, r.hinted.RowsOfRefs())
	return steps[result.StepCompact].ManifestsSkipped > 0
}

// HINT_SEED repeats a failed history. Use -count for more of them.
func TestHint_RandomHistories(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	seed, err := strconv.ParseUint(os.Getenv("HINT_SEED"), 10, 64)
	if err != nil {
		seed = rand.Uint64()
	}
	t.Logf("HINT_SEED=%d", seed)

	for variant := range 4 {
		version, isPartitioned := 2+variant%2, variant >= 2
		t.Run(fmt.Sprintf("version %d, partitioned %t", version, isPartitioned), func(t *testing.T) {
			r := &randomHistory{
				hinted: newHintedTable(t, steptest.Options{}, version, isPartitioned),
				plain:  newHintedTable(t, steptest.Options{}, version, isPartitioned),
				random: rand.New(rand.NewPCG(seed, uint64(variant))),
				nextID: 8000,
			}
			r.both(func(h hintedTable) {
				h.Settings["defaults.expire.enabled"] = "true"
				h.Settings["defaults.manifests.enabled"] = strconv.FormatBool(seed%2 == 0)
				h.commit(h.fullFiles(8)...)
				h.PointRef("side", table.BranchRef, table.MainBranch)
			})
			r.run()
			r.both(func(h hintedTable) { h.appendSmallFiles(r.nextID) })
			require.True(t, r.run())

			for range 20 {
				for range r.random.IntN(4) {
					r.write()
				}
				r.disturb()
				r.run()
			}

			// The last of these runs is too soon after the one before it for the hint to have expired.
			for _, hours := range []time.Duration{0, 21, 4, 0} {
				r.both(func(h hintedTable) { h.wait(hours * time.Hour) })
				r.run()
			}
			r.both(func(h hintedTable) {
				rep, err := h.Apply(steptest.DryRun(maintenance.CompactOptions{}, true))
				require.NoError(t, err)
				require.Equal(t, outcome.NothingToDo, rep.Status, rep.Reason)
			})
		})
	}
}
