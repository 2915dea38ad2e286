package column

import (
	"errors"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
)

// RuleMemory applies to rows that need more memory than is available.
const RuleMemory parquet.Rule = "row group exceeds the memory limit"

// ErrTooLarge means that decoded rows need more memory than is available.
var ErrTooLarge error = &parquet.UnsupportedError{Rule: RuleMemory}

// ErrExpanded means that the dictionaries of several inputs do not fit in one chunk, and that the values would
// take far more space without a dictionary. Fewer inputs avoid that.
var ErrExpanded = errors.New("the values do not fit in one dictionary")

// Options configures how a chunk is written.
type Options struct {
	Codecs *parquet.CodecPool
	// ImproveCompression encodes pages again instead of moving them if a sample shows that Codecs makes them smaller.
	ImproveCompression bool
	// Buffers, if set, reuses scratch memory across chunks.
	Buffers *Buffers
	// Codec is the codec of the output. Pages that have another are never moved.
	Codec parquet.Codec
	// Recompress compresses moved pages again, since pages do not record their compression level.
	Recompress bool
	// SharedEncodings has the SpecialEncodings that the column has in every input of the rewrite. The output may keep them.
	SharedEncodings parquet.EncodingSet
	// SmallPageBytes is the compressed size below which a page is merged with its neighbors instead
	// of being moved.
	SmallPageBytes int
	// MaxInputPageBytes limits the size in memory of a page in an input file, as Source.PageBytes returns it. 0 means
	// parquet.MaxPageBytes.
	MaxInputPageBytes int64
	// PageMemory, if set, limits the bytes that concurrent calls use for pages that are larger than usual.
	PageMemory *parallel.Semaphore

	// The remaining options apply only to the pages that are encoded.

	// V2 selects data page v2.
	V2 bool
	// PageBytes limits the PLAIN size of a page's values, and PageRows its rows. A page holds at
	// least one row.
	PageBytes, PageRows int
	// DictionaryBytes is the maximum uncompressed size of a dictionary. 0 disables dictionaries.
	DictionaryBytes int
	// MayExpand makes Build treat several inputs like one, for a caller that cannot divide them.
	MayExpand bool
	// Encoding is used for pages without a dictionary. If nil, it is the inputs' encoding if that is allowed, and
	// otherwise PLAIN.
	Encoding *parquet.Encoding
}

// Counts records how the data pages of the output were produced.
type Counts struct {
	Moved        int64 // pages copied verbatim
	Recompressed int64 // pages copied with another compression level
	Encoded      int64 // pages built from decoded rows
	// ChunksConverted counts the input chunks that needed a Transform. Sorting does not count them.
	ChunksConverted int64
	BytesMoved      int64 // compressed bytes copied verbatim
	BytesEncoded    int64 // compressed bytes that were newly produced
	BytesCopied     int64 // compressed bytes copied server-side
}

// Add adds o to c.
func (c *Counts) Add(o Counts) {
	c.Moved += o.Moved
	c.Recompressed += o.Recompressed
	c.Encoded += o.Encoded
	c.ChunksConverted += o.ChunksConverted
	c.BytesMoved += o.BytesMoved
	c.BytesEncoded += o.BytesEncoded
	c.BytesCopied += o.BytesCopied
}

// Output is a finished chunk. Offsets are relative to its first byte.
type Output struct {
	// Pieces holds the chunk's bytes, in order. Moved pages alias the inputs.
	Pieces         [][]byte
	Size           int64
	Uncompressed   int64
	DictionarySize int64 // size of the dictionary page, or 0
	Rows           int64
	Values         int64 // including nulls and empty lists
	Codec          parquet.Codec
	Encodings      []parquet.Encoding
	EncodingStats  []parquet.PageEncodingStats
	Statistics     *parquet.Statistics
	Locations      []parquet.PageLocation // the offset index
	Index          *parquet.ColumnIndex   // nil if any page's bounds are unknown, or there are NaNs
	BloomFilter    []byte                 // may be set by the caller
	Box            Box                    // of a planar column
	// NaNs counts the NaN values, unless NaNsUnknown is set because the chunk was copied server-side.
	NaNs        int64
	NaNsUnknown bool
	Counts      Counts

	maxDistinct int64 // upper bound on the number of distinct values
}
