package compact_test

import (
	"io/fs"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

const (
	day  = 24 * time.Hour
	year = 365 * day
)

// agingTable is a table in a synctest bubble whose files are never too small. It starts with one file of 1,000 rows.
type agingTable struct{ *steptest.Fixture }

func newAgingTable(t *testing.T, o steptest.Options, version int) agingTable {
	f := steptest.New(t, o)
	f.Settings["defaults.compact.min_file_size"] = "1"
	tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, strconv.Itoa(version))), 1, 1000)
	return agingTable{f}
}

// wait lets time pass. The bubble's clock is decades behind the real one, so new files first get its current time.
func (a agingTable) wait(d time.Duration) {
	require.NoError(a.T, filepath.WalkDir(filepath.Join(a.Dir, "warehouse"), func(path string, entry fs.DirEntry, err error) error {
		require.NoError(a.T, err)
		if info, err := entry.Info(); err != nil || !info.ModTime().After(time.Now()) {
			return err
		}
		return os.Chtimes(path, time.Time{}, time.Now())
	}))
	<-time.After(d)
}

func (a agingTable) deleteIDs(first, n int64) {
	id := iceberg.Reference("id")
	tabletest.DeleteWhere(a.T, a.Load(), iceberg.NewAnd(iceberg.GreaterThanEqual(id, first), iceberg.LessThan(id, first+n)))
}

func (a agingTable) apply(step maintenance.Step) result.Step {
	a.T.Helper()
	rep, err := a.Apply(step)
	require.NoError(a.T, err)
	return rep
}

func TestAge_IsKnownAfterExpiration(t *testing.T) {
	for name, c := range map[string]struct {
		deleted     int64 // of 1,000 rows
		age         time.Duration
		isRewritten bool
	}{
		"5 percent in a year-old file":     {50, year, true},
		"5 percent in a month-old file":    {50, 30 * day, false},
		"1 percent in a ten-year-old file": {10, 10 * year, false},
	} {
		for _, version := range []int{1, 2, 3} {
			t.Run(name+"/created in version "+strconv.Itoa(version), func(t *testing.T) {
				synctest.Test(t, func(t *testing.T) {
					a := newAgingTable(t, steptest.Options{Verify: true}, version)
					a.wait(c.age)
					if version == 1 {
						a.CommitUpdates(table.NewUpgradeFormatVersionUpdate(2))
					}
					a.deleteIDs(0, c.deleted)
					require.Len(t, a.apply(maintenance.ExpireOptions{}).Expire.Snapshots, 1)
					rows := tabletest.Rows(t, a.Load())
					if !c.isRewritten {
						require.Equal(t, outcome.NothingToDo, a.apply(maintenance.CompactOptions{}).Status)
						return
					}

					planned := a.apply(steptest.DryRun(maintenance.CompactOptions{}, true))
					require.Contains(t, planned.Plan.Groups[0].Reason, "for the file's age")
					health, err := a.Maintainer().Inspect(t.Context(), maintenance.Tables{All: true}, maintenance.InspectOptions{})
					require.NoError(t, err)
					var text strings.Builder
					require.NoError(t, health.WriteHTML(&text))
					require.Contains(t, text.String(), "old files are rewritten with fewer deleted rows")

					require.Equal(t, 1, a.apply(maintenance.CompactOptions{}).Rewritten.FilesIn)
					require.Empty(t, tabletest.DeleteFilePaths(t, a.Load()))
					require.Equal(t, rows, tabletest.Rows(t, a.Load()))

					// The output is young, although its rows are old and its own snapshot expires.
					a.wait(7 * day)
					a.deleteIDs(100, c.deleted)
					a.apply(maintenance.ExpireOptions{})
					require.Equal(t, outcome.NothingToDo, a.apply(maintenance.CompactOptions{}).Status)
				})
			})
		}
	}
}

// Without sequence numbers, nothing in the metadata tells a new file from one that an old tag references.
func TestAge_OfFilesFromFormatVersion1(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		a := newAgingTable(t, steptest.Options{}, 1)
		a.PointRef("first", table.TagRef, table.MainBranch)
		old := tabletest.Files(t, a.Load())[0]
		a.wait(year)
		tabletest.Append(t, a.Load(), tabletest.SequentialRows(1000, 1000))
		a.wait(7 * day)
		a.CommitUpdates(table.NewUpgradeFormatVersionUpdate(3)) // Each file gets a deletion vector of its own.
		a.deleteIDs(950, 100)
		a.apply(maintenance.ExpireOptions{})

		require.Equal(t, 1, a.apply(maintenance.CompactOptions{}).Rewritten.FilesIn)
		require.NotContains(t, tabletest.Files(t, a.Load()), old)
	})
}

func TestAge_AsksTheStoreOnlyIfNecessary(t *testing.T) {
	for name, c := range map[string]struct {
		deleted             int64
		expires             bool
		statErr             error
		wantStats, wantWork int
	}{
		"the snapshot has expired": {deleted: 50, expires: true, wantStats: 1, wantWork: 1},
		"the snapshot is retained": {deleted: 50, wantWork: 1},
		"too few deletes":          {deleted: 10, expires: true},
		"the store fails":          {deleted: 50, expires: true, statErr: storetest.ErrInjected, wantStats: 1},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				var dataFile string
				stats := 0
				a := newAgingTable(t, steptest.Options{Wrap: storetest.New(func(call storetest.Call) storetest.Fault {
					if call.Op != storetest.Stat || dataFile == "" || filepath.Base(call.Path) != filepath.Base(dataFile) {
						return storetest.Fault{}
					}
					stats++
					return storetest.Fault{Err: c.statErr}
				}).Wrap}, 2)
				a.wait(year)
				a.deleteIDs(0, c.deleted)
				if c.expires {
					a.apply(maintenance.ExpireOptions{})
				}

				dataFile = tabletest.Files(t, a.Load())[0]
				require.Equal(t, c.wantWork, a.apply(maintenance.CompactOptions{}).Rewritten.FilesIn)
				require.Equal(t, c.wantStats, stats)
			})
		})
	}
}

// An age that is estimated from the rate of the retained commits would make every file look ancient after a burst.
func TestAge_WeeklyBurstOfCommits(t *testing.T) {
	testenv.Integration(t)
	rewrites := map[bool]int{}
	for _, expires := range []bool{false, true} {
		synctest.Test(t, func(t *testing.T) {
			a := newAgingTable(t, steptest.Options{}, 2)
			a.Settings["defaults.expire.enabled"] = strconv.FormatBool(expires)
			a.Settings["defaults.expire.older_than"] = "5d"
			for n := range 70 {
				a.wait(day)
				tabletest.Append(t, a.Load(), tabletest.SequentialRows(1000+n, 1))
				if n%7 == 0 { // One commit deletes 3%, and takes the sequence numbers of 400.
					last := a.Load().Metadata().LastSequenceNumber()
					a.EditMetadata(func(meta map[string]any) { meta["last-sequence-number"] = last + 399 })
					a.deleteIDs(int64(30*n/7), 30)
				}

				steps, err := a.Run(maintenance.CompactOptions{})
				require.NoError(t, err)
				rewrites[expires] += min(1, steps[result.StepCompact].Rewritten.FilesIn)
			}
			require.Equal(t, expires, len(a.Load().Metadata().Snapshots()) < 20)
		})
	}
	require.Equal(t, map[bool]int{false: 3, true: 3}, rewrites)
}
