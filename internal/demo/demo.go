// Package demo builds a fragmented sample table. It also fingerprints the table's rows with
// iceberg-go's reader, independently of the code that compacts them.
package demo

import (
	"bytes"
	"context"
	"fmt"
	"math/rand/v2"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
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

// Tag is the name of the tag that Build creates.
const Tag = "half-way"

// Build creates the namespace and the table, which must not exist. It appends [Files] small files
// in [Commits] snapshots, tags the middle snapshot, and then adds position deletes. The warehouse
// must be local. Build does not clean up after an error.
func Build(ctx context.Context, cat icebergcatalog.Catalog, ident table.Identifier) error {
	if err := cat.CreateNamespace(ctx, ident[:len(ident)-1], nil); err != nil {
		return fmt.Errorf("create namespace of %v: %w", ident, err)
	}

	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{
		SourceIDs: []int{2}, FieldID: 1000, Name: "region", Transform: iceberg.IdentityTransform{},
	})
	tbl, err := cat.CreateTable(ctx, ident, schema(), icebergcatalog.WithPartitionSpec(&spec),
		icebergcatalog.WithProperties(iceberg.Properties{table.WriteDeleteModeKey: table.WriteModeMergeOnRead}))
	if err != nil {
		return fmt.Errorf("create table %v: %w", ident, err)
	}

	for commit := range Commits {
		if tbl, err = appendFiles(ctx, tbl, commit); err != nil {
			return err
		}
		if commit == Commits/2 {
			if tbl, err = tagHead(ctx, tbl, cat, Tag); err != nil {
				return err
			}
		}
	}

	// Delete some rows, so that the table has position deletes.
	var ids []int64
	for id := int64(deleteRemainder); id < Files*RowsPerFile; id += deleteModulus {
		ids = append(ids, id)
	}
	if _, err := tbl.Delete(ctx, iceberg.IsIn(iceberg.Reference("id"), ids...), nil); err != nil {
		return fmt.Errorf("delete %d rows: %w", len(ids), err)
	}
	return nil
}

// appendFiles commits the next Files/Commits files as one snapshot.
func appendFiles(ctx context.Context, tbl *table.Table, commit int) (*table.Table, error) {
	sc, err := table.SchemaToArrowSchema(tbl.Schema(), nil, true, false)
	if err != nil {
		return nil, fmt.Errorf("arrow schema: %w", err)
	}

	var added []iceberg.DataFile
	for i := range Files / Commits {
		file := commit*Files/Commits + i
		batches := func(yield func(arrow.RecordBatch, error) bool) { yield(newBatch(sc, file), nil) }
		for df, err := range table.WriteRecords(ctx, tbl, sc, batches) {
			if err != nil {
				return nil, fmt.Errorf("write file %d: %w", file, err)
			}
			added = append(added, df)
		}
	}

	tx := tbl.NewTransaction()
	if err := tx.AddDataFiles(ctx, added, nil); err != nil {
		return nil, fmt.Errorf("add files of commit %d: %w", commit, err)
	}
	next, err := tx.Commit(ctx)
	if err != nil {
		return nil, fmt.Errorf("commit %d: %w", commit, err)
	}
	return next, nil
}

// newBatch generates the rows of one file, all in the same region.
func newBatch(sc *arrow.Schema, file int) arrow.RecordBatch {
	rng := rand.New(rand.NewPCG(seed, uint64(file))) //nolint:gosec // Sample data, not secrets.
	b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer b.Release()

	region := Regions()[file%len(Regions())]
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
	return b.NewRecordBatch()
}

func tagHead(ctx context.Context, tbl *table.Table, cat icebergcatalog.Catalog, tag string) (*table.Table, error) {
	update := table.NewSetSnapshotRefUpdate(tag, tbl.CurrentSnapshot().SnapshotID, table.TagRef, 0, 0, 0)
	if _, _, err := cat.CommitTable(ctx, tbl.Identifier(), nil, []table.Update{update}); err != nil {
		return nil, fmt.Errorf("tag %s: %w", tag, err)
	}
	next, err := cat.LoadTable(ctx, tbl.Identifier())
	if err != nil {
		return nil, fmt.Errorf("load %v: %w", tbl.Identifier(), err)
	}
	return next, nil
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
	before := f.Lo
	f.Lo += h.Lo
	f.Hi += h.Hi
	if f.Lo < before {
		f.Hi++
	}
}
