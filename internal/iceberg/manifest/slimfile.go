package manifest

import (
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
)

// slimFile is an iceberg.DataFile without column statistics. It needs less than half the memory of
// iceberg-go's implementation, which matters when all files of a table are held in memory.
type slimFile struct {
	path                              string
	format                            iceberg.FileFormat
	partition                         map[int]any
	count, size                       int64
	content                           iceberg.ManifestEntryContent
	specID                            int32
	keyMetadata                       []byte
	splitOffsets                      []int64
	equalityIDs                       []int
	sortOrderID                       *int
	firstRowID, offset, contentLength *int64
	referencedDataFile                *string
	origin                            *origin // may be nil
}

// WithoutStatistics returns a copy of df with a canonical file format and no column statistics. A Writer rejects
// the copy, because the statistics would be lost. partition must hold the partition values of df
// and may be shared between files.
func WithoutStatistics(df iceberg.DataFile, partition map[int]any) iceberg.DataFile {
	return &slimFile{
		path: df.FilePath(), format: Canonical(df).FileFormat(), partition: partition, count: df.Count(), size: df.FileSizeBytes(),
		content: df.ContentType(), specID: df.SpecID(), keyMetadata: df.KeyMetadata(), splitOffsets: df.SplitOffsets(), equalityIDs: df.EqualityFieldIDs(),
		sortOrderID: df.SortOrderID(), firstRowID: df.FirstRowID(), offset: df.ContentOffset(), contentLength: df.ContentSizeInBytes(),
		referencedDataFile: df.ReferencedDataFile(), origin: originOf(df),
	}
}

func (f *slimFile) ContentType() iceberg.ManifestEntryContent { return f.content }
func (f *slimFile) FilePath() string                          { return f.path }
func (f *slimFile) FileFormat() iceberg.FileFormat            { return f.format }
func (f *slimFile) Partition() map[int]any                    { return maps.Clone(f.partition) }
func (f *slimFile) Count() int64                              { return f.count }
func (f *slimFile) FileSizeBytes() int64                      { return f.size }
func (f *slimFile) ColumnSizes() map[int]int64                { return nil }
func (f *slimFile) ValueCounts() map[int]int64                { return nil }
func (f *slimFile) NullValueCounts() map[int]int64            { return nil }
func (f *slimFile) NaNValueCounts() map[int]int64             { return nil }
func (f *slimFile) DistinctValueCounts() map[int]int64        { return nil }
func (f *slimFile) LowerBoundValues() map[int][]byte          { return nil }
func (f *slimFile) UpperBoundValues() map[int][]byte          { return nil }
func (f *slimFile) KeyMetadata() []byte                       { return slices.Clone(f.keyMetadata) }
func (f *slimFile) SplitOffsets() []int64                     { return slices.Clone(f.splitOffsets) }
func (f *slimFile) EqualityFieldIDs() []int                   { return slices.Clone(f.equalityIDs) }
func (f *slimFile) SortOrderID() *int                         { return f.sortOrderID }
func (f *slimFile) SpecID() int32                             { return f.specID }
func (f *slimFile) FirstRowID() *int64                        { return f.firstRowID }
func (f *slimFile) ReferencedDataFile() *string               { return f.referencedDataFile }
func (f *slimFile) ContentOffset() *int64                     { return f.offset }
func (f *slimFile) ContentSizeInBytes() *int64                { return f.contentLength }
