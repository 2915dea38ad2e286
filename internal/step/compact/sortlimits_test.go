package compact_test

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/step/compact"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// sortAllOptions returns options whose smallest group is one file.
func sortAllOptions(maxBytes int64) maintenance.Step {
	return steptest.Tuned(steptest.OneGroupPerFile(maintenance.CompactOptions{SortBy: "id", RewriteAll: true}), func(o *compact.Options) {
		o.Sort.MaxBytes = maxBytes
		o.RequestsPerSecond = 1
	})
}

// A sort covers its partition, however short the hold is.
func TestSortLimits_IgnoreMaxHold(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(6))
	f.Commit.MaxHold = time.Nanosecond

	tasks, err := f.Tasks(sortAllOptions(1 << 30))
	require.NoError(t, err)
	require.Len(t, tasks, 1)
	require.Empty(t, f.WorkOn(f.Load(), tasks[0]).Error)

	rep, err := f.Apply(sortAllOptions(1 << 30))
	require.NoError(t, err)
	require.Equal(t, 1, rep.Groups)
	require.Empty(t, rep.SortNotes)
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestSortLimits_ShrinkAfterSecondConflict(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	rows := tabletest.Rows(t, f.CreateWithFiles(6))

	replaced := 0
	f.Catalog.BeforeCommit = func() {
		replaced++
		if replaced > 2 {
			return
		}
		_, err := f.OtherProcess().Apply(maintenance.CompactOptions{RewriteAll: true, Where: fmt.Sprint("id = ", 3*replaced)})
		require.NoError(t, err)
	}

	o := sortAllOptions(1 << 30)
	f.Settings["claim.mode"] = "none"
	f.Commit.MaxHold = 15 * time.Second
	rep, err := f.Apply(o)
	require.NoError(t, err)
	require.Equal(t, 2, rep.Groups)
	require.Len(t, rep.SortNotes, 1)
	require.Contains(t, rep.SortNotes[0], "other writers")
	require.Equal(t, rows, tabletest.Rows(t, f.Load()))
}

func TestSortLimits_FrequentDeletesKeepTasksSmall(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithPositionDeletes() // Two data files and three commits that delete rows.

	for idle, want := range map[time.Duration]int{0: 2, 2 * time.Hour: 1} {
		o := sortAllOptions(1 << 30)
		o = steptest.Tuned(o, func(o *compact.Options) { o.Plan.Now = time.Now().Add(idle) })
		tasks, err := f.Tasks(o)
		require.NoError(t, err)
		require.Len(t, tasks, want)
	}
}

func TestSortNotes_NameTruncatedColumn(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	direct := f.OpenCatalog(nil)
	tabletest.Create(storetest.Context(t.Context(), direct.Store()), t, direct.Client(), f.Ident, iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "url", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 2, Name: "email", Type: iceberg.PrimitiveTypes.String},
	))
	rows := make([]string, 8000)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"url":"https://example.com/%d","email":"%[1]d@example.com"}`, uint32(i)*2654435761)
	}
	size := tabletest.LargestFileSize(t, tabletest.Append(t, f.Load(), "["+strings.Join(rows, ",")+"]"))

	f.Commit.MaxHold = 15 * time.Second
	notes := func(o maintenance.CompactOptions) string {
		o.RewriteAll, o.TargetFileSize = true, size/4
		rep, err := f.Apply(o)
		require.NoError(t, err)
		return strings.Join(rep.SortNotes, "\n")
	}
	require.Contains(t, notes(maintenance.CompactOptions{SortBy: "url"}), "write.metadata.metrics.column.url")
	require.Contains(t, notes(maintenance.CompactOptions{ClusterBy: "email,url"}), "write.metadata.metrics.column.url")
	require.NotContains(t, notes(maintenance.CompactOptions{SortBy: "email,url"}), "truncate")
}
