//go:build interop

package interop

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// randomTable is a table with a random schema, partition spec and history. The same seed produces
// the same table.
type randomTable struct {
	t                  *testing.T
	r                  *rand.Rand
	tbl                *icebergtable.Table
	version            int
	ids                []int64 // IDs of the expected rows.
	nextID             int64
	hasEqualityDeletes bool
	history            []string
}

// pick returns a random element.
func pick[T any](r *rand.Rand, from []T) T { return from[r.IntN(len(from))] }

func (rt *randomTable) record(format string, args ...any) {
	rt.history = append(rt.history, fmt.Sprintf(format, args...))
}

// create creates the table with an id column and up to seven other columns.
func (rt *randomTable) create(cat *catalog.Catalog, ident icebergtable.Identifier) {
	rt.t.Helper()
	rt.version = 2 + rt.r.IntN(2)
	next := 1
	fields := []iceberg.NestedField{{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64}}
	for i := range 1 + rt.r.IntN(7) {
		next++
		f := iceberg.NestedField{ID: next, Name: fmt.Sprintf("c%d", i)}
		next++
		f.Type = assignFieldIDs(pick(rt.r, columnTypes(rt.version)), &next)
		fields = append(fields, f)
	}

	sc := iceberg.NewSchema(0, fields...)
	spec := rt.spec(sc)
	props := rt.properties()
	rt.record("v%d %s partitioned by %s with %v", rt.version, sc, spec.String(), props)

	ctx := storetest.Context(context.Background(), cat.Store())
	rt.tbl = tabletest.Create(ctx, rt.t, cat.Client(), ident, sc, icebergcatalog.WithPartitionSpec(&spec), icebergcatalog.WithProperties(props))
	tbl, err := cat.LoadTable(context.Background(), ident)
	require.NoError(rt.t, err)
	rt.tbl = tbl
}

func (rt *randomTable) spec(sc *iceberg.Schema) iceberg.PartitionSpec {
	var fields []iceberg.PartitionField
	decimals := 0 // iceberg-go cannot write manifests with two decimal partition fields.
	for _, f := range sc.Fields()[1:] {
		if choice := transforms(f.Type); len(choice) > 0 && len(fields) < 2 && rt.r.IntN(3) == 0 {
			if _, decimal := f.Type.(iceberg.DecimalType); decimal {
				decimals++
				if decimals > 1 {
					continue
				}
			}
			fields = append(fields, iceberg.PartitionField{
				SourceIDs: []int{f.ID}, FieldID: 1000 + len(fields), Name: "part_" + f.Name, Transform: pick(rt.r, choice),
			})
		}
	}
	return iceberg.NewPartitionSpec(fields...)
}

func (rt *randomTable) properties() iceberg.Properties {
	return iceberg.Properties{
		"format-version":                               fmt.Sprint(rt.version),
		"write.parquet.compression-codec":              pick(rt.r, []string{"zstd", "snappy", "gzip", "uncompressed"}),
		"write.parquet.row-group-limit":                pick(rt.r, []string{"7", "1000"}),
		"write.metadata.metrics.default":               pick(rt.r, []string{"none", "counts", "truncate(4)", "truncate(16)", "full"}),
		"write.parquet.bloom-filter-enabled.column.id": pick(rt.r, []string{"true", "false"}),
		"write.delete.mode":                            "merge-on-read",
		"write.parquet.page-row-limit":                 pick(rt.r, []string{"5", "20000"}),
		"write.object-storage.enabled":                 pick(rt.r, []string{"true", "false"}),
		"write.parquet.bloom-filter-max-bytes":         "4096",
		"write.metadata.delete-after-commit.enabled":   "false",
	}
}

// populate commits appends, interleaved with schema evolution, partition evolution and deletes.
func (rt *randomTable) populate() {
	rt.t.Helper()
	rt.append()
	for range 3 + rt.r.IntN(4) {
		switch rt.r.IntN(6) {
		case 0:
			rt.evolveSchema()
		case 1:
			rt.evolveSpec()
		case 2:
			rt.delete()
		}
		rt.append()
	}
	if rt.r.IntN(2) == 0 {
		rt.delete()
	}
	rt.history = append(rt.history, "then maintained")
}

func (rt *randomTable) append() {
	rt.t.Helper()
	var rows []string
	for range 1 + rt.r.IntN(12) {
		cells := []string{fmt.Sprintf(`"id":%d`, rt.nextID)}
		for _, f := range rt.tbl.Schema().Fields()[1:] {
			cells = append(cells, fmt.Sprintf("%q:%s", f.Name, randomValue(rt.r, f.Type)))
		}
		rows = append(rows, "{"+strings.Join(cells, ",")+"}")
		rt.ids = append(rt.ids, rt.nextID)
		rt.nextID++
	}
	rt.tbl = tabletest.Append(rt.t, rt.tbl, "["+strings.Join(rows, ",")+"]")
}

// commit runs one transaction.
func (rt *randomTable) commit(do func(tx *icebergtable.Transaction) error) {
	rt.t.Helper()
	tx := rt.tbl.NewTransaction()
	require.NoError(rt.t, do(tx))
	tbl, err := tx.Commit(context.Background())
	require.NoError(rt.t, err)
	rt.tbl = tbl
}

// evolveSchema adds, renames, promotes or drops a column. It never promotes or drops the source
// column of a partition field.
func (rt *randomTable) evolveSchema() {
	rt.t.Helper()
	fields := rt.tbl.Schema().Fields()[1:]
	f := fields[rt.r.IntN(len(fields))]
	name := fmt.Sprintf("n%d", rt.nextID)

	rt.commit(func(tx *icebergtable.Transaction) error {
		u := tx.UpdateSchema(true, false)
		promoted := promotedType(f.Type)
		switch choice := rt.r.IntN(4); {
		case choice == 0 && promoted != nil && !rt.isPartitionSource(f.ID):
			rt.record("promote %s", f.Name)
			u.UpdateColumn([]string{f.Name}, icebergtable.ColumnUpdate{FieldType: iceberg.Optional[iceberg.Type]{Val: promoted, Valid: true}})
		case choice == 1 && len(fields) > 1 && !rt.isPartitionSource(f.ID):
			rt.record("drop %s", f.Name)
			u.DeleteColumn([]string{f.Name})
		case choice == 2:
			rt.record("rename %s to %s", f.Name, name)
			u.RenameColumn([]string{f.Name}, name)
		default:
			var defaultValue iceberg.Literal
			if rt.version > 2 && rt.r.IntN(2) == 0 {
				defaultValue = iceberg.NewLiteral("by default")
			}
			rt.record("add %s with default %v", name, defaultValue)
			u.AddColumn([]string{name}, iceberg.PrimitiveTypes.String, "", false, defaultValue)
		}
		return u.Commit()
	})
}

func promotedType(typ iceberg.Type) iceberg.Type {
	switch t := typ.(type) {
	case iceberg.Int32Type:
		return iceberg.PrimitiveTypes.Int64
	case iceberg.Float32Type:
		return iceberg.PrimitiveTypes.Float64
	case iceberg.DecimalType:
		return iceberg.DecimalTypeOf(38, t.Scale())
	default:
		return nil
	}
}

// isPartitionSource reports whether any of the table's specs partitions by the column.
func (rt *randomTable) isPartitionSource(id int) bool {
	return slices.ContainsFunc(rt.tbl.Metadata().PartitionSpecs(), func(s iceberg.PartitionSpec) bool {
		for _, f := range s.Fields() {
			if slices.Contains(f.SourceIDs, id) {
				return true
			}
		}
		return false
	})
}

// evolveSpec removes a partition field or adds a bucket transform of id.
func (rt *randomTable) evolveSpec() {
	rt.t.Helper()
	spec := rt.tbl.Spec()
	rt.commit(func(tx *icebergtable.Transaction) error {
		u := tx.UpdateSpec(true)
		if spec.NumFields() > 0 && rt.r.IntN(2) == 0 {
			rt.record("remove partition field %s", spec.Field(0).Name)
			return u.RemoveField(spec.Field(0).Name).Commit()
		}
		name := fmt.Sprintf("bucket_%d", rt.nextID)
		rt.record("add partition field %s", name)
		return u.AddField("id", iceberg.BucketTransform{NumBuckets: 2 + int(rt.nextID)}, name).Commit()
	})
}

// delete removes random rows with equality deletes on id, or with position deletes if the table
// bucket accepts their file format. It does nothing if neither is possible.
func (rt *randomTable) delete() {
	rt.t.Helper()
	var deleted []int64
	for range 1 + rt.r.IntN(4) {
		deleted = append(deleted, pick(rt.r, rt.ids))
	}

	spec := rt.tbl.Spec()
	oneSpec := len(rt.tbl.Metadata().PartitionSpecs()) == 1
	switch {
	case oneSpec && spec.IsUnpartitioned() && (rt.version > 2 || rt.r.IntN(2) == 0):
		rt.record("delete ids %v by equality", deleted)
		rt.hasEqualityDeletes = true
		rt.deleteEqual(deleted)
	case rt.version == 2 && oneSpec: // Readers disagree on iceberg-go's deletes for files of an older spec.
		rt.record("delete ids %v by position", deleted)
		rt.tbl = tabletest.DeleteWhere(rt.t, rt.tbl, iceberg.IsIn(iceberg.Reference("id"), deleted...))
	default:
		return
	}

	rt.ids = slices.DeleteFunc(rt.ids, func(id int64) bool { return slices.Contains(deleted, id) })
}

func (rt *randomTable) deleteEqual(ids []int64) {
	rt.t.Helper()
	field, _ := rt.tbl.Schema().FindFieldByID(1)
	sc, err := icebergtable.SchemaToArrowSchemaWithOptions(iceberg.NewSchema(0, field), icebergtable.ArrowSchemaOptions{})
	require.NoError(rt.t, err)
	b := array.NewRecordBuilder(memory.DefaultAllocator, sc)
	defer b.Release()
	b.Field(0).(*array.Int64Builder).AppendValues(ids, nil)
	rec := b.NewRecordBatch()

	rt.commit(func(tx *icebergtable.Transaction) error {
		return tx.CommitEqualityDeletes(context.Background(), []int{1}, func(yield func(arrow.RecordBatch, error) bool) { yield(rec, nil) }, nil)
	})
}
