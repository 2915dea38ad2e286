// Package demo builds a fragmented sample table. It also fingerprints the table's rows with
// iceberg-go's reader, independently of the code that compacts them.
package demo

import (
	"bytes"
	"context"
	"fmt"
	"math/bits"
	"math/rand/v2"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"
)

// Shape of the demo table.
const (
	Files           = 500
	Commits         = 20
	RowsPerFile     = 400
	seed            = 20260101 // the same table on every machine
	deleteRemainder = 2        // rows with this id modulo deleteModulus are deleted
	deleteModulus   = 97
)

// Regions returns the table's partition values.
func Regions() []string { return []string{"eu", "us", "apac"} }

// Ident returns the name of the demo table.
func Ident() table.Identifier { return table.Identifier{"demo", "events"} }

func schema() *iceberg.Schema {
	return iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64, Required: true},
		iceberg.NestedField{ID: 2, Name: "region", Type: iceberg.PrimitiveTypes.String},
		iceberg.NestedField{ID: 3, Name: "at", Type: iceberg.PrimitiveTypes.TimestampTz},
		iceberg.NestedField{ID: 4, Name: "amount", Type: iceberg.PrimitiveTypes.Float64},
		iceberg.NestedField{ID: 5, Name: "note", Type: iceberg.PrimitiveTypes.String},
	)
}

// Tag is the name of the tag that Fill creates.
const Tag = "half-way"

// Create creates the namespace and the empty table, which must not exist.
func Create(ctx context.Context, cat icebergcatalog.Catalog, ident table.Identifier, opts ...icebergcatalog.CreateTableOpt) (*table.Table, error) {
	if err := cat.CreateNamespace(ctx, ident[:len(ident)-1], nil); err != nil {
		return nil, fmt.Errorf("create namespace of %v: %w", ident, err)
	}

	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{
		SourceIDs: []int{2}, FieldID: iceberg.PartitionDataIDStart, Name: "region", Transform: iceberg.IdentityTransform{},
	})
	opts = append(opts, icebergcatalog.WithPartitionSpec(&spec),
		icebergcatalog.WithProperties(iceberg.Properties{table.WriteDeleteModeKey: table.WriteModeMergeOnRead}))
	tbl, err := cat.CreateTable(ctx, ident, schema(), opts...)
	if err != nil {
		return nil, fmt.Errorf("create table %v: %w", ident, err)
	}
	return tbl, nil
}

// Fill appends [Files] small files in [Commits] snapshots to the table of Create, tags the middle snapshot,
// and then adds position deletes. It does not clean up after an error.
func Fill(ctx context.Context, cat table.CatalogIO, ident table.Identifier) error {
	w, err := newWriter(ctx, cat, ident)
	if err != nil {
		return err
	}

	paths := make([]string, Files)
	for commit := range Commits {
		for i := range Files / Commits {
			file := commit*Files/Commits + i
			region := Regions()[file%len(Regions())]
			if paths[file], err = w.writeFile(iceberg.EntryContentData, region, func(b *array.RecordBuilder) { addRows(b, file, region) }); err != nil {
				return fmt.Errorf("write data file %d: %w", file, err)
			}
		}

		var tags []string
		if commit == Commits/2 {
			tags = []string{Tag}
		}
		if err := w.commit(ctx, table.OpAppend, iceberg.ManifestContentData, tags...); err != nil {
			return fmt.Errorf("commit %d: %w", commit, err)
		}
	}

	for i, region := range Regions() {
		_, err := w.writeFile(iceberg.EntryContentPosDeletes, region, func(b *array.RecordBuilder) {
			for id := deleteRemainder; id < Files*RowsPerFile; id += deleteModulus {
				if file := id / RowsPerFile; file%len(Regions()) == i {
					b.Field(0).(*array.StringBuilder).Append(paths[file])
					b.Field(1).(*array.Int64Builder).Append(int64(id % RowsPerFile))
				}
			}
		})
		if err != nil {
			return fmt.Errorf("write deletes of region %s: %w", region, err)
		}
	}
	return w.commit(ctx, table.OpDelete, iceberg.ManifestContentDeletes)
}

// addRows generates the rows of one file, all in the same region.
func addRows(b *array.RecordBuilder, file int, region string) {
	rng := rand.New(rand.NewPCG(seed, uint64(file))) //nolint:gosec // Sample data, not secrets.
	words := []string{"late", "paid", "open", "returned", "gift", "express"}
	for i := range RowsPerFile {
		id := int64(file*RowsPerFile + i)
		b.Field(0).(*array.Int64Builder).Append(id)      //nolint:forcetypeassert // The schema is fixed.
		b.Field(1).(*array.StringBuilder).Append(region) //nolint:forcetypeassert // The schema is fixed.
		ts := arrow.Timestamp(1_767_225_600_000_000 + id*1_000_000)
		b.Field(2).(*array.TimestampBuilder).Append(ts) //nolint:forcetypeassert // The schema is fixed.
		b.Field(3).(*array.Float64Builder).Append(float64(rng.IntN(100_000)) / 100)
		if rng.IntN(5) == 0 {
			b.Field(4).AppendNull()
			continue
		}
		b.Field(4).(*array.StringBuilder).Append(words[rng.IntN(len(words))])
	}
}

// Fingerprint is a row count and the sum of the rows' 128-bit hashes. It does not depend on row
// order or file layout.
type Fingerprint struct {
	Rows   int64
	Hi, Lo uint64
}

func (f Fingerprint) String() string {
	return fmt.Sprintf("%d rows, sum %016x%016x", f.Rows, f.Hi, f.Lo)
}

// ComputeFingerprint scans the current snapshot and returns its fingerprint.
func ComputeFingerprint(ctx context.Context, tbl *table.Table) (Fingerprint, error) {
	_, batches, err := tbl.Scan().ToArrowRecords(ctx)
	if err != nil {
		return Fingerprint{}, fmt.Errorf("scan %v: %w", tbl.Identifier(), err)
	}

	var f Fingerprint
	for rec, err := range batches {
		if err != nil {
			return Fingerprint{}, fmt.Errorf("scan %v: %w", tbl.Identifier(), err)
		}
		var rows bytes.Buffer // One JSON object per line.
		if err := array.RecordToJSON(rec, &rows); err != nil {
			return Fingerprint{}, fmt.Errorf("read rows of %v: %w", tbl.Identifier(), err)
		}
		for row := range bytes.Lines(rows.Bytes()) {
			f.add(row)
		}
		rec.Release()
	}
	return f, nil
}

func (f *Fingerprint) add(row []byte) {
	h := xxh3.Hash128(row)
	f.Rows++
	var carry uint64
	f.Lo, carry = bits.Add64(f.Lo, h.Lo, 0)
	f.Hi += h.Hi + carry
}
