package splice

import (
	"bytes"
	"testing"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet/schema"
	"compactor/internal/testing/rewritetest"
)

// fuzzSchema returns a small schema, which keeps fuzz iterations fast.
func fuzzSchema() *iceberg.Schema {
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "l", Type: &iceberg.ListType{ElementID: 4, Element: iceberg.PrimitiveTypes.Float64}},
		iceberg.NestedField{ID: 5, Name: "b", Type: iceberg.PrimitiveTypes.Bool},
	)
}

// FuzzFile splices a possibly corrupt file with itself. The result must be an error or a file with
// twice the rows, never a panic or a large allocation.
func FuzzFile(f *testing.F) {
	sc := fuzzSchema()
	addSeeds(f, sc)
	f.Fuzz(func(t *testing.T, raw []byte, small bool) {
		in, err := OpenFile(bytes.NewReader(raw), int64(len(raw)), &schema.Resolver{Schema: sc}, nil)
		if err != nil || in.Footer.NumRows > 1<<16 {
			return
		}

		o := columnOptions()
		if !small {
			o.SmallPageBytes = 0
		}

		// Floating-point bounds are trusted only from known writers.
		out, _, err := spliceFiles(sc, Options{Column: o, CreatedBy: "compactor version 2.1.0"}, raw, raw)
		if err != nil {
			return
		}

		got, err := OpenFile(bytes.NewReader(out), int64(len(out)), &schema.Resolver{Schema: sc}, nil)
		if err != nil {
			t.Fatalf("open output: %v", err)
		}
		if got.Footer.NumRows != 2*in.Footer.NumRows {
			t.Fatalf("%d rows became %d", 2*in.Footer.NumRows, got.Footer.NumRows)
		}

		if _, _, err := spliceFiles(sc, Options{Column: o}, out); err != nil {
			t.Fatalf("splice output: %v", err)
		}
	})
}

// addSeeds adds small files that cover the test matrix to the seed corpus.
func addSeeds(f *testing.F, sc *iceberg.Schema) {
	f.Helper()
	for i, cell := range rewritetest.PairwiseCells() {
		rec, err := rewritetest.CorpusBatch(sc, cell.Nulls, 3+i%20, uint64(i))
		if err != nil {
			f.Fatal(err)
		}
		raw, err := rewritetest.WriteCell(cell, rec)
		if err != nil {
			f.Fatal(err)
		}
		f.Add(raw, i%2 == 0)
	}
}

// FuzzDecoded is like FuzzFile but forces decoding, by deleting rows or by adding a column that the
// file lacks.
func FuzzDecoded(f *testing.F) {
	sc := fuzzSchema()
	evolved := iceberg.NewSchema(0, append(sc.Fields(),
		iceberg.NestedField{ID: 6, Name: "more", Type: iceberg.PrimitiveTypes.Int64, InitialDefault: int64(7)})...)
	addSeeds(f, sc)
	f.Fuzz(func(t *testing.T, raw []byte, deleteRows bool) {
		in, err := OpenFile(bytes.NewReader(raw), int64(len(raw)), &schema.Resolver{Schema: evolved}, nil)
		if err != nil || in.Footer.NumRows > 1<<16 {
			return
		}

		var rowGroups []RowGroup
		var rows int64
		for _, rg := range in.RowGroups() {
			if rg, err = rg.Load(); err != nil {
				return
			}

			if deleteRows {
				rg = rg.WithoutRows(func(pos int64) bool { return pos%3 == 1 })
			}
			rows += rg.Rows()
			if rg.Rows() > 0 {
				rowGroups = append(rowGroups, rg)
			}
		}

		if len(rowGroups) == 0 {
			return
		}
		var out bytes.Buffer
		w := newTestWriter(&out, in.Schema, Options{Column: columnOptions()})
		if w.concatenate(t.Context(), rowGroups) != nil {
			return
		}

		if err := w.finish(); err != nil {
			t.Fatal(err)
		}
		got, err := OpenFile(bytes.NewReader(out.Bytes()), int64(out.Len()), &schema.Resolver{Schema: evolved}, nil)
		if err != nil {
			t.Fatalf("open output: %v", err)
		}

		if got.Footer.NumRows != rows {
			t.Fatalf("%d rows became %d", rows, got.Footer.NumRows)
		}
	})
}
