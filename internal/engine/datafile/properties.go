package datafile

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/schema"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/sortorder"
)

const (
	minBloomBytes = 32
	maxBloomBytes = 128 << 20
	// bloomCandidates is the number of Bloom filter sizes to try, each half the previous size.
	bloomCandidates = 15
	minPageBytes    = 4 << 10
	// minPageRows and maxPageRows bound the number of values written between checks of the page
	// size and of the dictionary's effectiveness.
	minPageRows          = 32
	maxPageRows          = 20_000
	defaultPageBytes     = table.ParquetPageSizeBytesDefault
	defaultRowGroupBytes = int64(table.ParquetRowGroupSizeBytesDefault)
)

// LeafColumn is a column of a Parquet file.
type LeafColumn struct {
	Ordinal int
	path    string // Parquet path, including the extra levels of lists and maps
}

// LeafColumns returns the columns of a file by field ID. Table properties refer to columns by
// schema name, which can differ from the Parquet path.
func LeafColumns(sc *schema.Schema) map[int]LeafColumn {
	out := make(map[int]LeafColumn, sc.NumColumns())
	for i := range sc.NumColumns() {
		leaf := sc.Column(i)
		out[int(leaf.SchemaNode().FieldID())] = LeafColumn{i, leaf.Path()}
	}
	return out
}

// fileSizes holds the sizes from which the writer's limits are derived.
type fileSizes struct {
	groupRows        int64 // maximum rows per row group
	groupBytes       int64 // approximate row group size
	columns          int64
	widestValueBytes int64 // average value size of the widest column, in bytes
}

// parquetProperties converts table properties to file-level Parquet writer properties.
func parquetProperties(props iceberg.Properties, s fileSizes) ([]parquet.WriterProperty, error) {
	codec, err := CodecOf(props)
	if err != nil {
		return nil, err
	}

	// Buffered pages do not count toward the row group limit, so keep their total well below it.
	page := min(int64(props.GetInt(table.ParquetPageSizeBytesKey, defaultPageBytes)),
		max(minPageBytes, s.groupBytes/(4*max(1, s.columns))))
	pageRows := min(maxPageRows, int64(props.GetInt(table.ParquetPageRowLimitKey, table.ParquetPageRowLimitDefault)))

	return []parquet.WriterProperty{
		parquet.WithMaxRowGroupLength(s.groupRows),
		parquet.WithDataPageSize(page),
		parquet.WithDataPageVersion(PageVersion(props)),
		parquet.WithBatchSize(max(minPageRows, min(pageRows, page/max(1, s.widestValueBytes)))),
		parquet.WithDictionaryPageSizeLimit(int64(props.GetInt(table.ParquetDictSizeBytesKey, table.ParquetDictSizeBytesDefault))),
		parquet.WithCompression(codec),
		parquet.WithCompressionLevel(props.GetInt(property.CompressionLevelKey, compress.DefaultCompressionLevel)),
		parquet.WithPageIndexEnabled(true),
	}, nil
}

func rowGroupBytes(props iceberg.Properties) int64 {
	n, err := strconv.ParseInt(props[table.ParquetRowGroupSizeBytesKey], 10, 64)
	if err != nil || n < 1 {
		return defaultRowGroupBytes
	}
	return n
}

// columnProperties converts per-column table properties to Parquet writer properties. Like other
// writers, it ignores unknown column names.
func columnProperties(props iceberg.Properties, sc *iceberg.Schema, leaves map[int]LeafColumn) []parquet.WriterProperty {
	out := []parquet.WriterProperty{parquet.WithDictionaryDefault(property.Bool(props, property.DictEnabledKey, true))}
	for _, id := range slices.Sorted(maps.Keys(leaves)) {
		// Abandon a dictionary that saves no space, regardless of the codec.
		out = append(out, parquet.WithDictionaryCostFallbackFor(leaves[id].path, true))
	}

	for _, key := range slices.Sorted(maps.Keys(props)) {
		name, found := strings.CutPrefix(key, property.DictColumnPrefix)
		if path := columnPath(sc, leaves, name); found && path != "" {
			out = append(out, parquet.WithDictionaryFor(path, strings.EqualFold(props[key], "true")))
		}
		name, found = strings.CutPrefix(key, property.BloomColumnPrefix)
		if path := columnPath(sc, leaves, name); found && path != "" && strings.EqualFold(props[key], "true") {
			out = append(out, bloomProperties(props, name, path)...)
		}
	}

	limit := int64(props.GetInt(table.ParquetBloomFilterMaxBytesKey, table.ParquetBloomFilterMaxBytesDefault))
	return append(out, parquet.WithMaxBloomFilterBytes(max(minBloomBytes, min(maxBloomBytes, limit))))
}

// bloomProperties enables a Bloom filter sized for the distinct values of each row group, up to
// the table's limit. A distinct value count in the table properties takes precedence.
func bloomProperties(props iceberg.Properties, name, path string) []parquet.WriterProperty {
	out := []parquet.WriterProperty{
		parquet.WithBloomFilterEnabledFor(path, true),
		parquet.WithAdaptiveBloomFilterEnabledFor(path, true),
		parquet.WithBloomFilterCandidatesFor(path, bloomCandidates),
	}

	// Invalid values were already reported when the table was validated.
	if rate, err := strconv.ParseFloat(props[property.BloomRatePrefix+name], 64); err == nil {
		out = append(out, parquet.WithBloomFilterFPPFor(path, rate))
	}
	if values, err := strconv.ParseInt(props[property.BloomValuesPrefix+name], 10, 32); err == nil {
		out = append(out, parquet.WithBloomFilterNDVFor(path, values))
	}
	return out
}

// columnPath returns the Parquet path for a schema name or Parquet path, or "" if it is unknown.
func columnPath(sc *iceberg.Schema, leaves map[int]LeafColumn, name string) string {
	field, found := sc.FindFieldByName(name)
	if found && name != "" {
		return leaves[field.ID].path
	}

	for _, leaf := range leaves {
		if leaf.path == name {
			return name
		}
	}
	return ""
}

// CodecOf returns the table's compression codec. Planning skips tables with an unknown codec.
func CodecOf(props iceberg.Properties) (codec compress.Compression, err error) {
	name := strings.ToUpper(property.CodecName(props))
	if err := codec.UnmarshalText([]byte(name)); err != nil {
		return codec, fmt.Errorf("%s is %q: %w", property.CompressionCodecKey, name, err)
	}
	return codec, nil
}

// DeleteFileProperties returns the Parquet writer properties for a table's position delete files.
func DeleteFileProperties(props iceberg.Properties) ([]parquet.WriterProperty, error) {
	compression, _ := property.DeleteCompression(props) // property.Warnings reports unsupported values.
	codec, err := CodecOf(compression)
	if err != nil {
		return nil, err
	}

	return []parquet.WriterProperty{
		parquet.WithCompression(codec),
		parquet.WithCompressionLevel(compression.GetInt(property.CompressionLevelKey, compress.DefaultCompressionLevel)),
	}, nil
}

// sortingColumns returns the leading identity keys of a sort order, which Parquet can record. It
// stops at a floating-point key, because Parquet does not define the order of NaNs.
func sortingColumns(s sortorder.Sorting, leaves map[int]LeafColumn) []parquet.SortingColumn {
	var out []parquet.SortingColumn
	for _, key := range s.Keys {
		leaf, stored := leaves[key.FieldID]
		switch key.Type().(type) {
		case iceberg.Float32Type, iceberg.Float64Type:
			stored = false
		}
		if !stored || !key.IsIdentity() {
			break
		}
		out = append(out, parquet.SortingColumn{ColumnIdx: int32(leaf.Ordinal), Descending: key.Descending, NullsFirst: key.NullsFirst})
	}
	return out
}
