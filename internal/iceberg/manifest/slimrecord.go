package manifest

import "github.com/apache/iceberg-go"

// SlimRecordSchema is the Avro schema of SlimRecord.
const SlimRecordSchema = `{"type": "record", "name": "slim_file", "fields": [
	{"name": "content", "type": "int"},
	{"name": "spec_id", "type": "int"},
	{"name": "path", "type": "string"},
	{"name": "format", "type": "string"},
	{"name": "count", "type": "long"},
	{"name": "size", "type": "long"},
	{"name": "key_metadata", "type": ["null", "bytes"]},
	{"name": "split_offsets", "type": ["null", {"type": "array", "items": "long"}]},
	{"name": "equality_ids", "type": ["null", {"type": "array", "items": "int"}]},
	{"name": "sort_order_id", "type": ["null", "int"]},
	{"name": "first_row_id", "type": ["null", "long"]},
	{"name": "referenced", "type": ["null", "string"]},
	{"name": "content_offset", "type": ["null", "long"]},
	{"name": "content_size", "type": ["null", "long"]}
]}`

// SlimRecord describes a file for temporary storage, without its partition and column statistics.
type SlimRecord struct {
	Content       int      `avro:"content"`
	SpecID        int32    `avro:"spec_id"`
	Path          string   `avro:"path"`
	Format        string   `avro:"format"`
	Count         int64    `avro:"count"`
	Size          int64    `avro:"size"`
	KeyMetadata   *[]byte  `avro:"key_metadata"`
	SplitOffsets  *[]int64 `avro:"split_offsets"`
	EqualityIDs   *[]int   `avro:"equality_ids"`
	SortOrderID   *int     `avro:"sort_order_id"`
	FirstRowID    *int64   `avro:"first_row_id"`
	Referenced    *string  `avro:"referenced"`
	ContentOffset *int64   `avro:"content_offset"`
	ContentSize   *int64   `avro:"content_size"`
}

// NewSlimRecord returns the record of df.
func NewSlimRecord(df iceberg.DataFile) SlimRecord {
	return SlimRecord{
		Content: int(df.ContentType()), SpecID: df.SpecID(), Path: df.FilePath(), Format: string(df.FileFormat()),
		Count: df.Count(), Size: df.FileSizeBytes(), KeyMetadata: optionalList(df.KeyMetadata()),
		SplitOffsets: optionalList(df.SplitOffsets()), EqualityIDs: optionalList(df.EqualityFieldIDs()),
		SortOrderID: df.SortOrderID(), FirstRowID: df.FirstRowID(), Referenced: df.ReferencedDataFile(),
		ContentOffset: df.ContentOffset(), ContentSize: df.ContentSizeInBytes(),
	}
}

// File returns the file as WithoutStatistics does.
func (r SlimRecord) File(partition map[int]any) iceberg.DataFile {
	return &slimFile{
		content: iceberg.ManifestEntryContent(r.Content), specID: r.SpecID, path: r.Path, format: iceberg.FileFormat(r.Format),
		partition: partition, count: r.Count, size: r.Size, keyMetadata: valueOrZero(r.KeyMetadata),
		splitOffsets: valueOrZero(r.SplitOffsets), equalityIDs: valueOrZero(r.EqualityIDs),
		sortOrderID: r.SortOrderID, firstRowID: r.FirstRowID, referencedDataFile: r.Referenced,
		offset: r.ContentOffset, contentLength: r.ContentSize,
	}
}
