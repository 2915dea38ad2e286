package parquet

// bloomFilterHeader precedes a Bloom filter's bitset. Each union has a single member: BLOCK, XXHASH
// and UNCOMPRESSED.
type bloomFilterHeader struct {
	Bytes       int32  `thrift:"1,required"`
	Algorithm   Member `thrift:"2,required"`
	Hash        Member `thrift:"3,required"`
	Compression Member `thrift:"4,required"`
}

// AppendBloomFilterHeader appends the header for a bitset of numBytes bytes to b.
func AppendBloomFilterHeader(b []byte, numBytes int32) []byte {
	return appendThrift(b, &bloomFilterHeader{numBytes, 1, 1, 1})
}
