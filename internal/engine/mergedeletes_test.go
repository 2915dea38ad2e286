package engine

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/testenv"
)

// rewriteDeletes runs RewriteDeletes, commits the result and checks that the rows are unchanged.
func (e *fixture) rewriteDeletes(eager bool) DeleteRewrite {
	e.T.Helper()
	before, disk := e.rows(), len(e.FilesOnDisk())
	tbl := e.Load()

	d, err := e.prepareDeletes(planner.Options{}, eager)
	require.NoError(e.T, err)
	assert.Len(e.T, e.FilesOnDisk(), disk+len(d.created))
	if !d.Empty() {
		after := e.CommitChanges(tbl, d.Changes())
		assert.Equal(e.T, table.OpReplace, after.CurrentSnapshot().Summary.Operation)
	}

	require.Equal(e.T, before, e.rows())
	return d
}

func (e *fixture) prepareDeletes(o planner.Options, eager bool) (DeleteRewrite, error) {
	o.EagerDeletes = eager
	tbl, p := e.Load(), e.plan(o)
	return RewriteDeletes(e.T.Context(), tbl, tableio.New(), p, planner.NewMerges(tbl, p, nil))
}

func specOnS(transform iceberg.Transform) iceberg.PartitionSpec {
	return iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: transform})
}

func TestRewriteDeletes_RemovesUnused(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		t.Run("v"+version, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, specOnS(iceberg.IdentityTransform{}), iceberg.Properties{"format-version": version})
			e.AppendJSON(`{"id":1,"s":"a"}`, `{"id":2,"s":"a"}`)
			e.AppendJSON(`{"id":3,"s":"b"}`, `{"id":4,"s":"b"}`)
			e.DeleteByColumns([]int{1, 2}, `{"id":1,"s":"a"}`, `{"id":7,"s":"c"}`) // Partition c has no data file.
			data, _ := e.Files()
			byPartition := map[any]iceberg.DataFile{}
			for _, df := range data {
				byPartition[df.Partition()[1000]] = df
			}
			if version == "2" {
				e.deletePositions(byPartition["b"], position{byPartition["b"].FilePath(), 0})
			} else {
				e.commitDeletionVectors(position{byPartition["b"].FilePath(), 0})
			}
			e.AppendJSON(`{"id":7,"s":"c"}`)

			d := e.rewriteDeletes(false)

			require.Len(t, d.Unused, 1)
			assert.Equal(t, "c", d.Unused[0].Partition()[1000])
			_, deletes := e.Files()
			assert.Len(t, deletes, 2)

			// Another writer removes the data file that the position delete references.
			e.Commit(func(tx *table.Transaction) {
				rewrite := tx.NewRewrite(nil)
				require.NoError(t, rewrite.DeleteFile(byPartition["b"]).Commit(t.Context()))
			})
			assert.Len(t, e.rewriteDeletes(false).Unused, 1)
			_, deletes = e.Files()
			require.Len(t, deletes, 1)
			assert.Equal(t, "a", deletes[0].Partition()[1000])
			assert.True(t, e.rewriteDeletes(false).Empty())
		})
	}
}

func TestRewriteDeletes_StaysWithinTheFilter(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, specOnS(iceberg.IdentityTransform{}), nil)
	e.AppendJSON(`{"id":1,"s":"a"}`, `{"id":2,"s":"a"}`, `{"id":3,"s":"a"}`, `{"id":4,"s":"b"}`, `{"id":5,"s":"b"}`, `{"id":6,"s":"b"}`)
	data, _ := e.Files()
	for _, df := range data {
		e.deletePositions(df, position{df.FilePath(), 0})
		e.deletePositions(df, position{df.FilePath(), 1})
	}

	for where, want := range map[string][]any{"": {"a", "a", "b", "b"}, "s = 'b'": {"b", "b"}} {
		d, err := e.prepareDeletes(planner.Options{Where: where}, true)
		require.NoError(t, err)

		var merged []any
		for _, df := range d.Changes().Remove {
			merged = append(merged, df.Partition()[1000])
		}
		assert.ElementsMatch(t, want, merged, where)
	}
}

func TestUnusedDeletes_KeepsCrossPartition(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, specOnS(iceberg.IdentityTransform{}), nil)
	e.AppendJSON(`{"id":1,"s":"a"}`)
	e.AppendJSON(`{"id":2,"s":"b"}`)
	data, _ := e.Files()
	b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), iceberg.EntryContentData, "unused", iceberg.ParquetFile, map[int]any{1000: "gone"}, nil, nil, 1, 1)
	require.NoError(t, err)
	e.deletePositions(b.Build(), position{data[0].FilePath(), 0}, position{data[1].FilePath(), 0})

	assert.Empty(t, e.plan(planner.Options{}).Unused, "the delete file references live files in other partitions")
}

func TestRewrite_RemovesUnusedDeletes(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 1)
	first, _ := e.Files()
	e.deletePositions(first[0], position{first[0].FilePath(), 0})
	e.Commit(func(tx *table.Transaction) {
		rewrite := tx.NewRewrite(nil)
		require.NoError(t, rewrite.DeleteFile(first[0]).Commit(t.Context()))
	})
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}

	out := e.compactAndCompare(planner.Options{}, Options{})

	assert.Len(t, out.check.UnusedDeletes, 1)
	_, deletes := e.Files()
	assert.Empty(t, deletes)
}

// A delete file that references no live data file is unused, and also an input of the merge.
func TestRewriteDeletes_MergesAndRemovesTogether(t *testing.T) {
	for name, c := range map[string]struct {
		pos   int64
		added int
	}{"deleted rows": {0, 1}, "positions past the end": {50, 0}} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			e.AppendSeries(100, 2)
			removed, _ := e.Files()
			e.deleteRow(removed[0], 0)
			e.Commit(func(tx *table.Transaction) {
				require.NoError(t, tx.NewRewrite(nil).DeleteFile(removed[0]).Commit(t.Context()))
			})
			e.AppendSeries(0, 10)
			data, _ := e.Files()
			e.deleteRow(data[0], c.pos)
			e.deleteRow(data[0], c.pos+1)
			require.Len(t, e.plan(planner.Options{}).Unused, 1)

			require.Len(t, e.rewriteDeletes(true).Changes().Remove, 3)
			_, deletes := e.Files()
			require.Len(t, deletes, c.added)
		})
	}
}

// newPositionDeleteTable returns a table with six data files and seven position delete files: one
// per data file and one for the whole partition. The last one includes a duplicate position, a
// position past the end of a file and a position in a missing file.
func newPositionDeleteTable(t *testing.T, props iceberg.Properties) *fixture {
	t.Helper()
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, props)
	for i := range 6 {
		e.AppendSeries(10*i, 10)
	}

	data, _ := e.Files()
	for i, df := range data {
		e.deletePositions(df, position{df.FilePath(), int64(i)})
	}
	e.deletePositions(data[0], position{data[0].FilePath(), 0}, position{data[1].FilePath(), 9}, position{data[2].FilePath(), 99},
		position{"file:///gone.parquet", 4})
	require.Len(t, e.rows(), 53)
	return e
}

func countMergeable(p *planner.Plan, tbl *table.Table) int {
	p.Request.Options.EagerDeletes = true
	return planner.NewMerges(tbl, p, nil).Files()
}

// Deletes that exceed the memory limit are left unmerged and reported, even in a dry run.
func TestRewriteDeletes_ReportsMemoryLimit(t *testing.T) {
	e := newPositionDeleteTable(t, nil)
	data, _ := e.Files()
	many := make([]position, 1000)
	for i := range many {
		many[i] = position{data[1].FilePath(), int64(100 + i)}
	}
	e.deletePositions(data[1], many...)

	p := e.plan(planner.Options{Memory: 16 << 10, EagerDeletes: true}) // Enough for the plan, but not for the merge.
	merges := planner.NewMerges(e.Load(), p, nil)
	files, tooLarge := merges.Files(), merges.TooLarge
	assert.Zero(t, files)
	require.Len(t, tooLarge, 1)
	assert.Equal(t, 8, tooLarge[0].Files)
	assert.Regexp(t, `merging its position deletes needs \d+ bytes of memory, but the limit is 16384`, tooLarge[0].Reason)

	d, err := RewriteDeletes(t.Context(), e.Load(), tableio.New(), p, merges)
	require.NoError(t, err)
	assert.True(t, d.Empty())
}

func TestRewriteDeletes_MergesPositionDeletes(t *testing.T) {
	testenv.SkipIfShort(t)
	for granularity, files := range map[string]int{"partition": 1, "file": 6} {
		t.Run(granularity, func(t *testing.T) {
			e := newPositionDeleteTable(t, iceberg.Properties{"write.delete.granularity": granularity})
			tbl := e.Load()
			assert.Equal(t, 7, countMergeable(e.plan(planner.Options{}), tbl))

			d := e.rewriteDeletes(true)

			assert.Len(t, d.Merged, 7)
			assert.Len(t, d.Added, files)
			assert.EqualValues(t, 7, countRecords(d.Added))
			_, deletes := e.Files()
			assert.Len(t, deletes, files)

			p := e.plan(planner.Options{})
			for _, entry := range p.Snapshot.Deletes.All {
				assert.Equal(t, tbl.CurrentSnapshot().SequenceNumber, entry.Sequence)
			}
			assert.Zero(t, countMergeable(p, e.Load()), "a second run has nothing to merge")
			assert.True(t, e.rewriteDeletes(true).Empty())

			// A later equality delete still applies, and a rewrite reads the merged files.
			e.DeleteByColumn(1, `{"id":3}`)
			require.Len(t, e.rows(), 52)
			out := e.compactAndCompare(planner.Options{}, Options{})
			assert.EqualValues(t, 8, sumRows(out.results).RowsDeleted)
			_, deletes = e.Files()
			assert.Empty(t, deletes)
		})
	}
}

func TestRewriteDeletes_ConvertsToVectors(t *testing.T) {
	e := newPositionDeleteTable(t, nil)
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })
	data, _ := e.Files()

	d := e.rewriteDeletes(true)

	assert.Len(t, d.Merged, 7)
	require.Len(t, d.Added, 6)
	assert.Len(t, d.created, 6, "each in its own Puffin file")
	_, deletes := e.Files()
	require.Len(t, deletes, 6)
	for _, v := range deletes {
		assert.True(t, table.IsDeletionVector(v))
	}
	assert.Zero(t, countMergeable(e.plan(planner.Options{}), e.Load()))

	e.DeleteByColumn(1, `{"id":3}`)
	out := e.compactAndCompare(planner.Options{}, Options{})
	assert.EqualValues(t, 8, sumRows(out.results).RowsDeleted)
	require.Len(t, data, 6)
}

func TestRewriteDeletes_AllPartitionTypes(t *testing.T) {
	testenv.Integration(t)
	for _, id := range []int{1, 2, 3, 4, 7, 9, 10, 11, 12, 13, 14, 15, 16} {
		field, _ := wideSchema().FindFieldByID(id)
		t.Run(field.Name, func(t *testing.T) {
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{id}, FieldID: 1000, Name: "part", Transform: iceberg.IdentityTransform{}})
			e := newFixture(t, wideSchema(), spec, nil)
			for range 2 {
				e.AppendBatch(withSpecialFloats(localtable.BatchJSON(t, e.Load(), wideRow(3), wideRow(3), wideRow(4), wideRow(4)), 4))
			}
			data, _ := e.Files()
			for _, df := range data {
				e.deletePositions(df, position{df.FilePath(), 0})
			}

			d := e.rewriteDeletes(true)

			assert.Len(t, d.Merged, len(data))
			assert.Len(t, d.Added, len(data)/2, "one delete file per partition")
			assert.EqualValues(t, len(data), countRecords(d.Added))
		})
	}
}

// Delete files are not merged when a reference across partitions makes it unsafe.
func TestRewriteDeletes_SkipsCrossPartition(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, specOnS(iceberg.IdentityTransform{}), nil)
	for i := range 2 {
		e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"a"}`, i), fmt.Sprintf(`{"id":%d,"s":"b"}`, i))
	}
	data, _ := e.Files()
	byPartition := map[any][]iceberg.DataFile{}
	for _, df := range data {
		byPartition[df.Partition()[1000]] = append(byPartition[df.Partition()[1000]], df)
	}

	e.deletePositions(byPartition["a"][0], position{byPartition["a"][0].FilePath(), 0}, position{byPartition["b"][0].FilePath(), 0})
	e.deletePositions(byPartition["a"][0], position{byPartition["a"][1].FilePath(), 0})
	assert.Zero(t, countMergeable(e.plan(planner.Options{}), e.Load()), "a delete file references a data file in another partition")

	e.deletePositions(byPartition["b"][0], position{byPartition["b"][1].FilePath(), 0})
	e.deletePositions(byPartition["b"][0], position{byPartition["b"][1].FilePath(), 0})
	assert.Zero(t, countMergeable(e.plan(planner.Options{}), e.Load()), "a delete file from another partition references a data file in this one")
}

func TestRewriteDeletes_DetectsMismatch(t *testing.T) {
	e := newPositionDeleteTable(t, nil)
	tbl, planned := e.Load(), e.plan(planner.Options{EagerDeletes: true})
	storage, err := tableio.New().Open(t.Context(), tbl)
	require.NoError(t, err)
	m := &deleteMerger{tbl: tbl, plan: planned, storage: storage}
	scopes := planner.NewMerges(tbl, planned, nil).Partitions
	require.Len(t, scopes, 1)
	rows, err := m.readPositions(t.Context(), scopes[0])
	require.NoError(t, err)

	for path, positions := range rows {
		for name, wrong := range map[string][]int64{"missing row": positions[:len(positions)-1], "different row": {7}, "extra row": append([]int64{8}, positions...)} {
			changed := deletefile.Positions{}
			for p, v := range rows {
				changed[p] = v
			}
			changed[path] = wrong
			if len(wrong) == 0 {
				delete(changed, path)
			}
			added, err := m.write(t.Context(), scopes[0], changed)
			require.NoError(t, err)
			require.ErrorIs(t, m.verify(t.Context(), scopes[0], added), outcome.ErrIntegrity, name)
		}
	}
}

// The merge would add a second deletion vector for the data file.
func TestRewriteDeletes_RebaseDropsOutdatedVector(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 10)
	e.AppendSeries(10, 10)
	data, _ := e.Files()
	first, second := position{data[0].FilePath(), 1}, position{data[1].FilePath(), 1}
	e.deletePositions(data[0], first, second)
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })
	d, err := e.prepareDeletes(planner.Options{}, true)
	require.NoError(t, err)

	e.AppendSeries(20, 1)
	d, err = d.Rebase(t.Context(), e.Load(), e.plan(planner.Options{}))
	require.NoError(t, err)
	require.Len(t, d.Added, 2)

	e.commitDeletionVectors(first)
	d, err = d.Rebase(t.Context(), e.Load(), e.plan(planner.Options{}))
	require.NoError(t, err)
	require.True(t, d.Empty())
	require.Equal(t, 1, d.Remaining)
}

// A data file may have only one deletion vector, which already includes its position deletes.
func TestRewriteDeletes_KeepsExistingVector(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 10)
	e.AppendSeries(10, 10)
	data, _ := e.Files()
	first, second := position{data[0].FilePath(), 1}, position{data[1].FilePath(), 1}
	e.deletePositions(data[0], first, second)
	e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })
	e.commitDeletionVectors(first, position{data[0].FilePath(), 2})

	d := e.rewriteDeletes(true)
	require.Len(t, d.Added, 1)
	require.Equal(t, second.path, *d.Added[0].ReferencedDataFile())
}

// The entry of a merged file shows that its only data file is gone, so the file need not be readable.
func TestRewriteDeletes_RemovesUnusedMergedFileUnread(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 10)
	e.AppendSeries(10, 10)
	data, _ := e.Files()
	e.deletePositions(data[0], position{data[0].FilePath(), 1})
	e.deletePositions(data[0], position{data[0].FilePath(), 2})
	merged := e.rewriteDeletes(true).Added
	require.Len(t, merged, 1)

	tbl := e.Load()
	e.CommitChanges(tbl, manifest.FileChanges{SnapshotID: tbl.CurrentSnapshot().SnapshotID, Remove: data[:1]})
	require.NoError(t, os.Truncate(strings.TrimPrefix(merged[0].FilePath(), "file://"), 10))

	d, err := e.prepareDeletes(planner.Options{}, false)
	require.NoError(t, err)
	require.Len(t, d.Unused, 1)
	require.Equal(t, merged[0].FilePath(), d.Unused[0].FilePath())
}

// Format version 3 forbids new position delete files.
func TestRewriteDeletes_RebaseDropsMergeAfterUpgrade(t *testing.T) {
	e := newPositionDeleteTable(t, nil)
	d, err := e.prepareDeletes(planner.Options{}, true)
	require.NoError(t, err)

	tbl := e.Commit(func(tx *table.Transaction) { require.NoError(t, tx.UpgradeFormatVersion(3)) })
	d, err = d.Rebase(t.Context(), tbl, e.plan(planner.Options{}))
	require.NoError(t, err)
	require.True(t, d.Empty())
}

func countRecords(files []iceberg.DataFile) (n int64) {
	for _, df := range files {
		n += df.Count()
	}
	return n
}
