package datafile

import (
	"fmt"
	"maps"
	"slices"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	spliceparquet "compactor/internal/parquet"
)

// Output holds the attributes of a written file that its footer does not record.
type Output struct {
	Path        string
	Bytes       int64
	Partition   map[int]any
	NaNs        map[int]int64
	SortOrderID int // sort order ID
}

// NewDataFile returns the manifest entry of a Parquet file, using the table's metrics modes.
func NewDataFile(tbl *table.Table, schema *iceberg.Schema, footer *metadata.FileMetaData, o Output) (iceberg.DataFile, error) {
	df, err := table.DataFileFromMetadata(table.DataFileArgs{
		Schema: schema, Spec: tbl.Spec(), Format: iceberg.ParquetFile, Metadata: footer,
		FilePath: o.Path, FileSize: o.Bytes, Content: iceberg.EntryContentData,
		PartitionValues: o.Partition, Properties: tbl.Properties(), FormatVersion: tbl.Metadata().Version(),
	})
	if err != nil {
		return nil, fmt.Errorf("describe output %s: %w", o.Path, err)
	}
	return CompleteMetrics(tbl, df, footer, o)
}

// CompleteMetrics adds NaN counts, the bounds of struct fields and the sort order ID (0 if unsorted) to a
// manifest entry from iceberg-go. tbl is the result of WriterTables.Get.
//
// It also removes bounds that do not cover all rows. arrow-go omits a column chunk's minimum or
// maximum if it exceeds 4096 bytes, and iceberg-go (v0.7.0) then derives the file's bound from the other
// row groups, so that scans would miss rows. The bounds of variants can be wrong in the same way, and
// those of UUIDs can be ambiguous.
func CompleteMetrics(tbl *table.Table, df iceberg.DataFile, footer *metadata.FileMetaData, o Output) (iceberg.DataFile, error) {
	lower, upper := map[int][]byte{}, map[int][]byte{}
	maps.Copy(lower, df.LowerBoundValues())
	maps.Copy(upper, df.UpperBoundValues())
	if hasStructs(tbl.Schema()) {
		if err := addStructBounds(tbl, df, footer, lower, upper); err != nil {
			return nil, fmt.Errorf("describe output %s: %w", o.Path, err)
		}
	}

	if footer.NumRowGroups() > 1 {
		for id := range columnsMissingMinMax(footer) {
			delete(lower, id)
			delete(upper, id)
		}
	}

	sc := tbl.Schema()
	for _, id := range slices.AppendSeq(slices.Collect(maps.Keys(lower)), maps.Keys(upper)) {
		t, _ := sc.FindTypeByID(id)
		if t == (iceberg.VariantType{}) || t == (iceberg.UUIDType{}) && spliceparquet.UUIDBoundsAreAmbiguous(lower[id], upper[id]) {
			delete(lower, id)
			delete(upper, id)
		}
	}

	for id := range upper { // iceberg-go treats an empty lower bound as missing.
		if t, _ := sc.FindTypeByID(id); lower[id] == nil && (t == iceberg.PrimitiveTypes.String || t == iceberg.PrimitiveTypes.Binary) {
			lower[id] = []byte{}
		}
	}

	out, err := iceberg.NewDataFileBuilder(tbl.Spec(), df.ContentType(), o.Path, df.FileFormat(), df.Partition(), nil, nil, df.Count(), o.Bytes)
	if err != nil {
		return nil, fmt.Errorf("describe output %s: %w", o.Path, err)
	}
	out.LowerBoundValues(lower).UpperBoundValues(upper).ColumnSizes(df.ColumnSizes()).ValueCounts(df.ValueCounts()).
		NullValueCounts(df.NullValueCounts()).NaNValueCounts(filterNaNCounts(df, o.NaNs)).SplitOffsets(df.SplitOffsets()).SortOrderID(o.SortOrderID)

	return out.Build(), nil
}

// columnsMissingMinMax returns the field IDs of the byte array columns for which some row group
// has non-null values but lacks the minimum or the maximum.
func columnsMissingMinMax(footer *metadata.FileMetaData) map[int]struct{} {
	out := make(map[int]struct{})
	for _, group := range footer.RowGroups {
		for pos, chunk := range group.Columns {
			leaf := footer.Schema.Column(pos)
			if t := leaf.PhysicalType(); t != parquet.Types.ByteArray && t != parquet.Types.FixedLenByteArray {
				continue
			}
			s := chunk.MetaData.Statistics
			if s != nil && (s.IsSetMinValue() && s.IsSetMaxValue() || s.IsSetNullCount() && s.GetNullCount() == chunk.MetaData.NumValues) {
				continue
			}
			out[int(leaf.SchemaNode().FieldID())] = struct{}{}
		}
	}
	return out
}

// AverageRowBytes returns the average decoded size of a row, in bytes.
func AverageRowBytes(rec arrow.RecordBatch) int64 {
	var total int64
	for _, col := range rec.Columns() {
		total += int64(col.Data().SizeInBytes())
	}
	return total / max(1, rec.NumRows())
}
