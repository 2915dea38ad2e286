package engine

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/arrow-go/v18/parquet/variant"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// The oracle of these tests is iceberg-go's scanner, which decodes with arrow-go. It shares no code with the
// column pipeline or with package audit.

// scanFiles returns the rows of files in stored order, with their deletes applied.
func scanFiles(t *testing.T, tbl *table.Table, files []snapshot.File, options ...table.ScanOption) (out []arrow.RecordBatch, _ error) {
	t.Helper()
	for _, f := range files {
		if crashesArrowGo(t, f.Data) {
			return nil, errors.New("arrow-go cannot read fixed-length values with DELTA_BYTE_ARRAY")
		}
		task := table.FileScanTask{
			File: f.Data, Length: f.Data.FileSizeBytes(), FirstRowID: f.FirstRowID, DataSequenceNumber: &f.SequenceNumber,
			DeleteFiles: snapshot.Files(f.Applied.Positional), EqualityDeleteFiles: snapshot.Files(f.Applied.Equality),
		}
		if v := f.Applied.Vector; v != nil {
			task.DeletionVectorFiles = []iceberg.DataFile{v.File}
		}

		_, batches, err := tbl.Scan(options...).ReadTasks(t.Context(), []table.FileScanTask{task})
		if err != nil {
			return nil, err
		}
		for rec, err := range batches {
			if err != nil {
				return nil, err
			}
			out = append(out, rec)
		}
	}
	return out, nil
}

func crashesArrowGo(t *testing.T, df iceberg.DataFile) bool {
	t.Helper()
	for _, g := range footerOf(t, df).RowGroups {
		for _, chunk := range g.Columns {
			if m := chunk.MetaData; m.Type.String() == "FIXED_LEN_BYTE_ARRAY" && strings.Contains(fmt.Sprint(m.Encodings), "DELTA_BYTE_ARRAY") {
				return true
			}
		}
	}
	return false
}

// withoutDeletes returns files as they are read if nothing is known about them but their entries.
func withoutDeletes(files []iceberg.DataFile) (out []snapshot.File) {
	for _, df := range files {
		out = append(out, snapshot.File{Data: df})
	}
	return out
}

// readBatches returns the rows of data files in stored order.
func readBatches(t *testing.T, tbl *table.Table, files ...iceberg.DataFile) []arrow.RecordBatch {
	t.Helper()
	batches, err := scanFiles(t, tbl, withoutDeletes(files))
	require.NoError(t, err)
	return batches
}

// liveRows returns the rows of files that are not deleted as strings, in stored order.
func liveRows(t *testing.T, tbl *table.Table, files []snapshot.File, lineage bool) []string {
	t.Helper()
	var options []table.ScanOption
	if lineage {
		options = append(options, table.WithRowLineage())
	}
	batches, err := scanFiles(t, tbl, files, options...)
	require.NoError(t, err)
	return batchRows(batches)
}

func batchRows(batches []arrow.RecordBatch) (rows []string) {
	for _, rec := range batches {
		rows = append(rows, recordRows(rec)...)
	}
	return rows
}

// orderedRows returns the rows of data files as strings, in stored order.
func orderedRows(t *testing.T, tbl *table.Table, files []iceberg.DataFile, lineage bool) []string {
	t.Helper()
	return liveRows(t, tbl, withoutDeletes(files), lineage)
}

// compareWithInputs rewrites the only group, with and without server-side copies, and returns the first
// result. The outputs must pass Verify, and have exact metrics and the rows and row IDs of the inputs.
func (e *fixture) compareWithInputs() Result {
	e.T.Helper()
	return e.compareWithInputsOf(planner.Options{RewriteAll: true})
}

// compareWithInputsOf is like compareWithInputs but takes the options of the plan.
func (e *fixture) compareWithInputsOf(o planner.Options) Result {
	e.T.Helper()
	tbl, plan := e.Load(), e.plan(o)
	require.Len(e.T, plan.Groups, 1, plan.Reason)

	res := rewriteWith(e.T, tbl, plan, Options{Verify: true})[0]
	assertRowsOfInputs(e.T, tbl, res)

	tbl = withCopyingStore(e.T, tbl)
	copied := rewriteWith(e.T, tbl, plan, Options{Verify: true, ServerSideCopy: splice.CopyAlways})[0]
	e.T.Logf("copied: %d bytes; not copied: %v", copied.Pages.BytesCopied, copied.NotCopied)
	assertRowsOfInputs(e.T, tbl, copied)
	assertSameMetrics(e.T, res.Outputs, copied.Outputs)
	return res
}

func assertRowsOfInputs(t *testing.T, tbl *table.Table, res Result) {
	t.Helper()
	require.Empty(t, res.Skipped)
	lineage := hasLineage(tbl, res.Group)
	if slices.ContainsFunc(res.Group.Files, func(f snapshot.File) bool { return crashesArrowGo(t, f.Data) }) {
		return // Verify has compared the rows.
	}

	want, got := liveRows(t, tbl, res.Group.Files, lineage), orderedRows(t, tbl, res.Outputs, lineage)
	if !res.ordered {
		slices.Sort(want)
		slices.Sort(got)
	}
	assert.Equal(t, want, got)
	if len(res.Outputs) > 0 {
		assertExactMetrics(t, tbl, res.Outputs)
	}
}

// footerOf returns the footer of a file as arrow-go reads it.
func footerOf(t *testing.T, df iceberg.DataFile) *metadata.FileMetaData {
	t.Helper()
	return openParquet(t, df).MetaData()
}

// leafOrdinals maps field IDs to the numbers of their columns.
func leafOrdinals(sc *schema.Schema) map[int]int {
	ordinals := make(map[int]int)
	for i := range sc.NumColumns() {
		ordinals[int(sc.Column(i).SchemaNode().FieldID())] = i
	}
	return ordinals
}

// describeVariant ignores the order of fields and the width of integers, which the specification calls
// equivalent.
func describeVariant(v variant.Value) string {
	var parts []string
	switch inner := v.Value().(type) {
	case variant.ObjectValue:
		for key, value := range inner.Values() {
			parts = append(parts, fmt.Sprintf("%q: %s", key, describeVariant(value)))
		}
		slices.Sort(parts)
		return "{" + strings.Join(parts, ", ") + "}"
	case variant.ArrayValue:
		for item := range inner.Values() {
			parts = append(parts, describeVariant(item))
		}
		return "[" + strings.Join(parts, ", ") + "]"
	case int8, int16, int32, int64:
		return fmt.Sprint("integer ", inner)
	default:
		return fmt.Sprintf("%d %#v", v.Type(), inner)
	}
}
