package column

import (
	"bytes"
	"cmp"
	"fmt"
	"math"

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

// BloomFilterBytes returns the size of the bitset for a chunk, or 0 for a Boolean column, which has no filter.
func BloomFilterBytes(desc parquet.ColumnDescriptor, chunk *Output, bloom BloomOptions) int64 {
	if desc.Type == parquet.Boolean {
		return 0
	}

	// Each value sets eight bits (parquet-format BloomFilter.md).
	const blockBytes = 32
	distinct := cmp.Or(bloom.Distinct, chunk.maxDistinct, 1)
	needed := -float64(distinct) / math.Log(1-math.Pow(bloom.FalsePositiveRate, 1.0/8))
	size := int64(blockBytes)
	for float64(size) < needed && 2*size <= bloom.MaxBytes {
		size *= 2
	}
	return size
}

// BloomFilter returns the serialized header and bitset of a split block Bloom filter for a chunk
// (parquet-format BloomFilter.md). The bitset has the given size, and is uncompressed. It holds the
// xxHash of each PLAIN value, without a length prefix.
func BloomFilter(desc parquet.ColumnDescriptor, chunk *Output, size int64, o Options) ([]byte, error) {
	source, err := chunk.Source(desc, o)
	if err != nil {
		return nil, fmt.Errorf("hash values: %w", err)
	}
	filter := metadata.NewBloomFilter(uint32(size), uint32(size), memory.DefaultAllocator)
	defer filter.Release()

	in := Input{Source: source, Rows: Selection{To: chunk.Rows}}
	release := o.reservePages(decodingBytes(in))
	defer release()
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	hashedDictionary := false
	err = scratch.decoder.decodeAll(desc, in, o, func(page *Vector) error {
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
