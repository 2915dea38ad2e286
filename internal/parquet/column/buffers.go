package column

import "compactor/internal/parquet"

// maxPooledPageBytes limits the pages whose memory is reused. Some writers put a thousand values of any size in
// a page, and every worker would end up with room for the largest one.
const maxPooledPageBytes = 16 << 20

// Buffers is a pool of scratch memory. The zero value is ready to use. It is safe for concurrent
// use.
type Buffers struct{ free parquet.FreeList[*buffers] }

// buffers is the scratch memory for working on one chunk.
type buffers struct {
	decoder    decoder
	pending    *Vector // decoded rows that are not encoded yet
	used       usedValues
	dictionary dictionary
	page       pageBuffers

	body, compressed []byte // a page before and after compression
}

func (b *Buffers) get() *buffers {
	if b != nil {
		if used, ok := b.free.Take(); ok {
			return used
		}
	}
	return &buffers{pending: NewVector(parquet.ColumnDescriptor{})}
}

func (b *Buffers) put(used *buffers) {
	if b != nil && max(cap(used.decoder.pageBytes), cap(used.decoder.dictionaryBytes), cap(used.body)) <= maxPooledPageBytes {
		used.decoder.release()
		used.pending.Reset()
		b.free.Put(used)
	}
}
