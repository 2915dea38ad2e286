package engine

import (
	"fmt"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/planner"
	"compactor/internal/testing/localtable"
	"compactor/internal/testing/rewritetest"
	"compactor/internal/testing/testenv"
)

// appendNestedSeries appends n seriesSchema files of 30 rows each, in row groups of 10.
func (e *fixture) appendNestedSeries(n int) {
	e.T.Helper()
	list := arrow.ListOfField(arrowField(4, "element", arrow.BinaryTypes.String))
	for i := range n {
		var rows []string
		for k := range 30 {
			rows = append(rows, []string{
				fmt.Sprintf(`{"id":%d,"s":"s%d","l":["a%d",null,"b"]}`, 100*i+k, k%7, k),
				fmt.Sprintf(`{"id":%d,"s":null,"l":[]}`, 100*i+k),
				fmt.Sprintf(`{"id":%d,"s":"t","l":null}`, 100*i+k),
			}[k%3])
		}

		if e.Load().Metadata().Version() >= 3 {
			e.AppendJSON(rows...)
			continue
		}
		e.addFile(externalFile{
			fields: []arrow.Field{arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(2, "s", arrow.BinaryTypes.String), arrowField(3, "l", list)},
			rows:   rows, rowGroupRows: 10,
		})
	}
}

func seriesSchema() *iceberg.Schema {
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "l", Type: &iceberg.ListType{ElementID: 4, Element: iceberg.PrimitiveTypes.String}},
	)
}

func TestSplice_DeletesInSomeRowGroups(t *testing.T) {
	e := newFixture(t, seriesSchema(), *iceberg.UnpartitionedSpec, nil)
	e.appendNestedSeries(4)
	data, _ := e.Files()
	path := func(i int) string { return data[i].FilePath() }
	e.deletePositions(data[0], position{path(0), 0}, position{path(0), 9}, position{path(2), 29})
	var second []position
	for pos := range int64(10) { // the whole second row group
		second = append(second, position{path(1), 10 + pos})
	}
	// Also delete a position out of range, a duplicate, and a row of an unknown file.
	e.deletePositions(data[1], append(second, position{path(1), 30}, position{path(0), 0}, position{"file:///elsewhere", 3})...)

	res := e.compareWithInputs()
	assert.EqualValues(t, 120-2-1-10, res.RowsOut)
	pages := res.Pages
	assert.EqualValues(t, 3, pages.Encoded, "the small pages of each column become one")
	assert.Zero(t, pages.Moved+pages.ChunksConverted)
	assert.Positive(t, pages.BytesEncoded)
}

func TestSplice_DeletionVectorsAndRowLineage(t *testing.T) {
	e := newFixture(t, seriesSchema(), *iceberg.UnpartitionedSpec, iceberg.Properties{
		"format-version": "3", table.ParquetRowGroupLimitKey: "10",
	})
	e.appendNestedSeries(3)
	data, _ := e.Files()
	for _, df := range data {
		require.NotNil(t, df.FirstRowID())
	}
	e.commitDeletionVectors(position{data[0].FilePath(), 3}, position{data[0].FilePath(), 25}, position{data[1].FilePath(), 29})

	res := e.compareWithInputs()
	assert.EqualValues(t, 87, res.RowsOut)
	first := orderedRows(t, e.Load(), res.Outputs, true)

	out := e.compact(planner.Options{RewriteAll: true}, Options{Verify: true})
	assert.Equal(t, first, orderedRows(t, e.Load(), out.results[0].Outputs, true))

	e.appendNestedSeries(2) // The compacted file stores its row IDs; these files inherit theirs.
	res = e.compareWithInputs()
	assert.EqualValues(t, 147, res.RowsOut)
	assert.EqualValues(t, 2*2*3, res.Pages.ChunksConverted, "only the lineage columns of the new row groups")
	assert.Subset(t, orderedRows(t, e.Load(), res.Outputs, true), first, "row IDs are preserved")
}

func TestSplice_FullyDeletedFiles(t *testing.T) {
	e := newFixture(t, seriesSchema(), *iceberg.UnpartitionedSpec, nil)
	e.appendNestedSeries(2)
	data, _ := e.Files()
	var all []position
	for pos := range int64(30) {
		all = append(all, position{data[0].FilePath(), pos})
	}
	e.deletePositions(data[0], all...)
	assert.EqualValues(t, 30, e.compareWithInputs().RowsOut)

	for i := range all {
		all[i].path = data[1].FilePath()
	}
	e.deletePositions(data[1], all...)
	assert.Empty(t, e.compareWithInputs().Outputs)
}

func TestSplice_DeletesInFlatTable(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{table.ParquetPageVersionKey: "1"})
	for i := range 3 {
		e.AppendSeries(5000*i, 5000)
	}
	data, _ := e.Files()
	var deleted []position
	for pos := int64(0); pos < 5000; pos += 3 {
		deleted = append(deleted, position{data[1].FilePath(), pos})
	}
	e.deletePositions(data[1], deleted...)

	res := e.compareWithInputs()
	assert.EqualValues(t, 15000-len(deleted), res.RowsOut)
}

// Each equality delete applies only to the files written before it.
func TestSplice_EqualityDeletes(t *testing.T) {
	for _, version := range []string{"2", "3"} {
		t.Run("v"+version, func(t *testing.T) {
			e := newFixture(t, seriesSchema(), *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
			e.appendNestedSeries(2)
			e.DeleteByColumn(1, `{"id":3}`, `{"id":129}`, `{"id":1000}`)
			e.DeleteByColumn(2, `{"s":"s0"}`, `{"s":null}`)
			e.appendNestedSeries(2) // reinserts the same rows
			e.DeleteByColumns([]int{1, 2}, `{"id":6,"s":"s6"}`, `{"id":102,"s":"s2"}`, `{"id":4,"s":null}`)
			e.AppendJSON(`{"id":6,"s":"s6","l":null}`)

			assert.Len(t, e.compareWithInputs().Outputs, 1)
			e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
			_, deletes := e.Files()
			assert.Empty(t, deletes)
		})
	}
}

// An upsert deletes a key from older files and reinserts it in the same commit.
func TestEqualityDeletes_KeepRowsOfSameCommit(t *testing.T) {
	id, str := arrowField(1, "id", arrow.PrimitiveTypes.Int64), arrowField(2, "s", arrow.BinaryTypes.String)
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 10)
	build := func(content iceberg.ManifestEntryContent, f externalFile) *iceberg.DataFileBuilder {
		path, count, size := e.writeExternalFile(f)
		b, err := iceberg.NewDataFileBuilder(e.Load().Spec(), content, "file://"+path, iceberg.ParquetFile, nil, nil, nil, count, size)
		require.NoError(t, err)
		return b
	}
	row := build(iceberg.EntryContentData, externalFile{fields: []arrow.Field{id, str}, rows: []string{`{"id":3,"s":"new"}`}})
	key := build(iceberg.EntryContentEqDeletes, externalFile{fields: []arrow.Field{id}, rows: []string{`{"id":3}`}}).EqualityFieldIDs([]int{1})
	e.Commit(func(tx *table.Transaction) {
		require.NoError(t, tx.NewRowDelta(nil).AddRows(row.Build()).AddDeletes(key.Build()).Commit(t.Context()))
	})

	out := e.compactAndCompare(planner.Options{RewriteAll: true}, Options{})
	require.EqualValues(t, 1, sumRows(out.results).RowsDeleted)
	require.Contains(t, strings.Join(e.rows(), "\n"), "s=new")
}

func TestVerify_ManyUpserts(t *testing.T) {
	testenv.Integration(t)
	const commits, keys = 24, 3000
	for name, o := range map[string]planner.Options{"spliced": {}, "sorted": {SortBy: "s", Strategy: sortorder.StrategySort}} {
		t.Run(name, func(t *testing.T) {
			e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
			for i := range commits {
				e.AppendSeries(keys*i/2, keys)
				var deleted []string
				for k := range keys {
					deleted = append(deleted, fmt.Sprintf(`{"id":%d}`, keys*i/2+k))
				}
				e.DeleteByColumn(1, deleted...)
				e.AppendSeries(keys*i/2, keys/2)
			}

			out := e.compactAndCompare(o, Options{Verify: true})
			assert.EqualValues(t, commits*keys, sumRows(out.results).RowsDeleted)
		})
	}
}

func TestSplice_DeletesForAllTypes(t *testing.T) {
	testenv.SkipIfShort(t)
	for i, cell := range corpusCells() {
		if i%3 != 0 {
			continue
		}
		t.Run(cell.String(), func(t *testing.T) {
			t.Parallel()
			e := newFixture(t, rewritetest.CorpusSchema(), *iceberg.UnpartitionedSpec, nil)
			for n := range 2 {
				rec, err := rewritetest.CorpusBatch(e.Load().Schema(), cell.Nulls, 60, uint64(100*i+n))
				require.NoError(t, err)
				raw, err := rewritetest.WriteCell(cell, rec)
				require.NoError(t, err)
				e.addRawFile(raw, rec.NumRows())
			}

			data, _ := e.Files()
			var deleted []position
			for pos := int64(i % 2); pos < 60; pos += 1 + pos%4 {
				deleted = append(deleted, position{data[1].FilePath(), pos})
			}
			e.deletePositions(data[1], deleted...)

			res := e.compareWithInputs()
			assert.EqualValues(t, 120-len(deleted), res.RowsOut)
			assert.Equal(t, int64(len(property.LeafFieldIDs(rewritetest.CorpusSchema().Fields()))), res.Pages.Encoded, "one page per column")
		})
	}
}

// Keys that exceed the memory budget are processed in several passes, with the same result.
func TestEqualityDeletes_MultiplePasses(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	for i := range 3 {
		e.AppendSeries(10*i, 20)
		e.DeleteByColumn(1, fmt.Sprintf(`{"id":%d}`, 10*i+3), fmt.Sprintf(`{"id":%d}`, 10*i+14), `{"id":0}`)
		e.DeleteByColumns([]int{1, 2}, fmt.Sprintf(`{"id":%d,"s":"nothing"}`, 10*i+4))
	}
	g, tbl := e.plan(planner.Options{RewriteAll: true}).Groups[0], e.Load()
	a, err := New(Options{}).newAuditor(t.Context(), datafile.NewSource(tbl))
	require.NoError(t, err)

	var all []map[string]*deletefile.Bitmap
	for _, memory := range []int64{1 << 30, 200, 64} {
		matched, checked := emptyBitmaps(g.Files), emptyBitmaps(g.Files)
		m := &equalityMatcher{readers: keyReaders{tbl: tbl, storage: a.storage}}
		require.NoError(t, m.apply(t.Context(), g.Files, memory, matched))
		require.NoError(t, equalityChecker{auditor: a, keyMemory: memory, deleted: checked}.applyAll(t.Context(), g.Files))
		require.Equal(t, matched, checked)
		all = append(all, matched)
	}

	var deleted int64
	for _, rows := range all[0] {
		deleted += rows.Count
	}
	require.EqualValues(t, 60-len(e.rows()), deleted)
	require.Equal(t, all[0], all[1])
	require.Equal(t, all[0], all[2])
}

func emptyBitmaps(files []snapshot.File) map[string]*deletefile.Bitmap {
	bitmaps := make(map[string]*deletefile.Bitmap)
	for _, f := range files {
		bitmaps[f.Data.FilePath()] = deletefile.NewBitmap(f.Data.Count())
	}
	return bitmaps
}

// A row group that is larger than an output is split, and its deletes apply to the right parts.
func TestSplice_SplitsLargeRowGroupWithDeletes(t *testing.T) {
	testenv.SkipIfShort(t)
	const rows = 10_000
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.appendPadded(1, rows, 200, 1)
	data, _ := e.Files()
	require.Equal(t, 1, openParquet(t, data[0]).NumRowGroups())

	var deleted []position
	var want []string
	for pos, row := range orderedRows(t, e.Load(), data, false) {
		if pos%11 == 0 {
			deleted = append(deleted, position{data[0].FilePath(), int64(pos)})
		} else {
			want = append(want, row)
		}
	}
	e.deletePositions(data[0], deleted...)

	o := planner.Options{TargetFileSize: data[0].FileSizeBytes() / 4}
	res := e.compact(o, Options{}).results[0]

	assert.Greater(t, len(res.Outputs), 2)
	assert.Equal(t, want, orderedRows(t, e.Load(), res.Outputs, false))
	assert.Empty(t, e.plan(o).Groups, "a second run has nothing to do")
}
