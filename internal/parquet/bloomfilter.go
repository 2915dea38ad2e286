package parquet

// bloomFilterHeader precedes a Bloom filter's bitset. Each union has a single member: BLOCK, XXHASH
// and UNCOMPRESSED.
type bloomFilterHeader struct {
	Bytes       int32 `thrift:"1"`
	Algorithm   int16 `thrift:"2,union"`
	Hash        int16 `thrift:"3,union"`
	Compression int16 `thrift:"4,union"`
}

// AppendBloomFilterHeader appends the header for a bitset of numBytes bytes to b.
func AppendBloomFilterHeader(b []byte, numBytes int32) []byte {
	return appendThrift(bloomFilterCodec, b, &bloomFilterHeader{numBytes, 1, 1, 1})
}
