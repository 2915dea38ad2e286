package manifest

import (
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/outcome"
)

// entry is the Avro record of a manifest entry. The schema of each format version determines which
// fields are written.
type entry struct {
	Status       int      `avro:"status"`
	SnapshotID   int64    `avro:"snapshot_id"`
	Sequence     *int64   `avro:"sequence_number"`
	FileSequence *int64   `avro:"file_sequence_number"`
	File         dataFile `avro:"data_file"`
}

type dataFile struct {
	Content          int             `avro:"content"`
	Path             string          `avro:"file_path"`
	Format           string          `avro:"file_format"`
	Partition        map[string]any  `avro:"partition"`
	Count            int64           `avro:"record_count"`
	Size             int64           `avro:"file_size_in_bytes"`
	BlockSize        int64           `avro:"block_size_in_bytes"`
	ColumnSizes      *[]pair[int64]  `avro:"column_sizes"`
	ValueCounts      *[]pair[int64]  `avro:"value_counts"`
	NullCounts       *[]pair[int64]  `avro:"null_value_counts"`
	NaNCounts        *[]pair[int64]  `avro:"nan_value_counts"`
	LowerBounds      *[]pair[[]byte] `avro:"lower_bounds"`
	UpperBounds      *[]pair[[]byte] `avro:"upper_bounds"`
	KeyMetadata      *[]byte         `avro:"key_metadata"`
	SplitOffsets     *[]int64        `avro:"split_offsets"`
	EqualityIDs      *[]int          `avro:"equality_ids"`
	SortOrder        *int            `avro:"sort_order_id"`
	FirstRowID       *int64          `avro:"first_row_id"`
	Referenced       *string         `avro:"referenced_data_file"`
	ContentOffset    *int64          `avro:"content_offset"`
	ContentSizeBytes *int64          `avro:"content_size_in_bytes"`
}

// pair is an entry of a map keyed by field ID.
type pair[T any] struct {
	Key   int `avro:"key"`
	Value T   `avro:"value"`
}

// blockSize is the value of block_size_in_bytes, which format version 1 requires.
const blockSize = 64 << 20

// newDataFile returns the record of df without its column statistics.
func newDataFile(df iceberg.DataFile, partition map[string]any) dataFile {
	return dataFile{
		Content: int(df.ContentType()), Path: df.FilePath(), Format: string(df.FileFormat()), Partition: partition,
		Count: df.Count(), Size: df.FileSizeBytes(), BlockSize: blockSize,
		KeyMetadata: optionalList(df.KeyMetadata()), SplitOffsets: optionalList(df.SplitOffsets()), EqualityIDs: optionalList(df.EqualityFieldIDs()),
		SortOrder: df.SortOrderID(), FirstRowID: df.FirstRowID(), Referenced: df.ReferencedDataFile(),
		ContentOffset: df.ContentOffset(), ContentSizeBytes: df.ContentSizeInBytes(),
	}
}

func (f dataFile) withStatistics(df iceberg.DataFile) dataFile {
	counts, lower, upper := statisticsOf(df)
	f.ColumnSizes = counts[columnSizes]
	f.ValueCounts = counts[valueCounts]
	f.NullCounts = counts[nullCounts]
	f.NaNCounts = counts[nanCounts]
	f.LowerBounds, f.UpperBounds = lower, upper
	return f
}

func sortedPairs[T any](m map[int]T) *[]pair[T] {
	if m == nil {
		return nil
	}
	out := make([]pair[T], 0, len(m))
	for _, k := range slices.Sorted(maps.Keys(m)) {
		out = append(out, pair[T]{k, m[k]})
	}
	return &out
}

// optionalList maps a nil slice to an Avro null, which is distinct from an empty list.
func optionalList[T any](list []T) *[]T {
	if list == nil {
		return nil
	}
	return &list
}

// encodePartition returns a file's partition as an Avro record and as normalized values in field order.
func encodePartition(fields []field, values map[int]any) (map[string]any, []any, error) {
	out := make(map[string]any, len(fields))
	row := make([]any, len(fields))
	for i, f := range fields {
		name := avroName(f.name)
		out[name] = nil
		if values[f.id] == nil {
			continue
		}
		v, err := normalizeValueAs(f.typ, values[f.id])
		if err == nil {
			row[i] = v
			out[name], err = avroValue(f.typ, v)
		}
		if err != nil {
			return nil, nil, fmt.Errorf("partition field %q: %w", f.name, err)
		}
	}
	return out, row, nil
}

// canonicalFile overrides a nonstandard spelling of a file format, such as DuckDB's "parquet".
// iceberg-go compares the raw string with its constants, so it would treat the format as unknown
// and mistake a deletion vector for a position delete file.
type canonicalFile struct {
	iceberg.DataFile
	format iceberg.FileFormat
}

func (f canonicalFile) FileFormat() iceberg.FileFormat { return f.format }

// Canonical returns df with its file format spelled as in the specification. An unknown format is
// left unchanged.
func Canonical(df iceberg.DataFile) iceberg.DataFile {
	format, err := iceberg.FileFormatFromString(string(df.FileFormat()))
	if err != nil || format == df.FileFormat() {
		return df
	}
	return canonicalFile{DataFile: df, format: format}
}

// DataSequence returns the data sequence number of a live entry. Only an ADDED entry or one from format version 1
// may leave it to inheritance. For any other, it is unknown which deletes apply, and the error wraps ErrCorrupt.
func DataSequence(e iceberg.ManifestEntry) (int64, error) {
	if e.SequenceNum() < 0 {
		return 0, outcome.Mark(outcome.ErrBroken, corruptFileError("the entry of "+e.DataFile().FilePath()+" lacks a sequence number"))
	}
	return e.SequenceNum(), nil
}
