package column

import (
	"bytes"
	"cmp"
	"fmt"
	"math"
	"slices"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/metadata"

	"compactor/internal/parquet"
)

// BloomOptions sizes a Bloom filter.
type BloomOptions struct {
	// FalsePositiveRate is the target probability, between 0 and 1.
	FalsePositiveRate float64
	// Distinct is the expected number of distinct values. If 0, it is derived from the chunk.
	Distinct int64
	// MaxBytes limits the bitset.
	MaxBytes int64
}

// BloomFilter returns the serialized header and bitset of a split block Bloom filter for a chunk
// (parquet-format BloomFilter.md). The bitset is uncompressed. It holds the xxHash of each PLAIN
// value, without a length prefix. The result is nil for Boolean columns.
func BloomFilter(desc parquet.ColumnDescriptor, chunk *Output, bloom BloomOptions, o Options) ([]byte, error) {
	if desc.Type == parquet.Boolean {
		return nil, nil
	}
	source, err := NewSource(bytes.Join(chunk.Pieces, nil), &parquet.ColumnMetaData{Codec: chunk.Codec, NumValues: chunk.Values}, desc, chunk.Rows, o)
	if err != nil {
		return nil, fmt.Errorf("hash values: %w", err)
	}

	distinct := chunk.Values - *chunk.Statistics.NullCount
	if !slices.ContainsFunc(source.Chunk.Pages, func(p parquet.Page) bool { return !p.Encoding().IsDictionary() }) && source.Chunk.Dictionary != nil {
		distinct = int64(source.Chunk.Dictionary.Header.Dictionary.NumValues)
	}
	distinct = min(cmp.Or(bloom.Distinct, distinct, 1), math.MaxUint32)
	filter := metadata.NewBloomFilterFromNDVAndFPP(uint32(distinct), bloom.FalsePositiveRate, bloom.MaxBytes, memory.DefaultAllocator)
	defer filter.Release()

	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	hashedDictionary := false
	err = scratch.decoder.decodeAll(desc, Input{Source: source, Rows: Selection{To: chunk.Rows}}, o.Codecs, func(page *Vector) error {
		if page.dictionary != nil && hashedDictionary {
			return nil
		}
		hashedDictionary = hashedDictionary || page.dictionary != nil
		for i := range uint32(page.values.len()) {
			filter.InsertHash(filter.Hasher().Sum64(page.values.value(i)))
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("hash values: %w", err)
	}

	out := bytes.NewBuffer(parquet.AppendBloomFilterHeader(nil, int32(filter.Size())))
	if _, err := filter.WriteTo(out, nil); err != nil {
		return nil, fmt.Errorf("write Bloom filter: %w", err)
	}
	return out.Bytes(), nil
}
