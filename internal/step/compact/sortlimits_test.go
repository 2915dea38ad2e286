package compact_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

// sortAllOptions returns options whose smallest group is one file.
func sortAllOptions(maxBytes int64) compact.Options {
	return compact.Options{
		Sort:              compact.SortLimits{MaxBytes: maxBytes},
		RequestsPerSecond: 1, // The first round has one group.
		Plan:              planner.Options{SortBy: "id", RewriteAll: true, MaxGroupBytes: 1},
	}
}

// A sort covers its partition, however short the hold is.
func TestSortLimits_IgnoreMaxHold(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(6))
	f.Steps.MaxHold = time.Nanosecond

	tasks, err := f.Steps.Tasks(t.Context(), f.Load(), sortAllOptions(1<<30))
	require.NoError(t, err)
	require.Len(t, tasks, 1)
	require.Empty(t, f.WorkOn(f.Load(), tasks[0]).Error)

	rep, err := f.Compact(sortAllOptions(1 << 30))
	require.NoError(t, err)
	require.Equal(t, 1, rep.Groups)
	require.Empty(t, rep.SortNotes)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestSortLimits_ShrinkAfterConflict(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(4))

	var replaced bool
	f.Catalog.BeforeCommit = func() {
		if replaced {
			return
		}
		replaced = true
		other := steptest.NewSteps(f.OpenCatalog(nil), &steptest.Claimer{}, "other")
		_, err := other.Compact(t.Context(), f.Load(), compact.Options{Plan: planner.Options{RewriteAll: true, MaxFiles: 1}})
		require.NoError(t, err)
	}

	o := sortAllOptions(1 << 30)
	o.LockingDisabled, f.Steps.MaxHold = true, 15*time.Second
	rep, err := f.Compact(o)
	require.NoError(t, err)
	require.Equal(t, 4, rep.Groups)
	require.Len(t, rep.SortNotes, 1)
	require.Contains(t, rep.SortNotes[0], "other writers")
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestSortLimits_FrequentDeletesKeepTasksSmall(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithPositionDeletes() // Two data files and three commits that delete rows.

	for idle, want := range map[time.Duration]int{0: 2, 2 * time.Hour: 1} {
		o := sortAllOptions(1 << 30)
		o.Plan.Now = time.Now().Add(idle)
		tasks, err := f.Steps.Tasks(t.Context(), f.Load(), o)
		require.NoError(t, err)
		require.Len(t, tasks, want)
	}
}

func TestSortNotes_NameTruncatedColumn(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct := f.OpenCatalog(nil)
	tabletest.Create(direct.Context(t.Context()), t, direct.Client(), f.Ident, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "url", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 2, Name: "email", Type: iceberg.PrimitiveTypes.String},
	))
	rows := make([]string, 8000)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"url":"https://example.com/%d","email":"%[1]d@example.com"}`, uint32(i)*2654435761)
	}
	size := tabletest.LargestFileSize(t, tabletest.Append(t, f.Load(), "["+strings.Join(rows, ",")+"]"))

	f.Steps.MaxHold = 15 * time.Second
	notes := func(o planner.Options) string {
		o.RewriteAll, o.TargetFileSize = true, size/4
		opts := sortAllOptions(1 << 30)
		opts.Plan = o
		rep, err := f.Compact(opts)
		require.NoError(t, err)
		return strings.Join(rep.SortNotes, "\n")
	}
	require.Contains(t, notes(planner.Options{SortBy: "url"}), "write.metadata.metrics.column.url")
	require.Contains(t, notes(planner.Options{ClusterBy: "email,url"}), "write.metadata.metrics.column.url")
	require.NotContains(t, notes(planner.Options{SortBy: "email,url"}), "truncate")
}
