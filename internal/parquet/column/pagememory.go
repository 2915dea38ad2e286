package column

import "context"

const (
	// PageCopies counts a worker's copies of a page: decompressed, as pending rows, and being encoded.
	PageCopies = 3
	// ordinaryPageBytes is the size of the pages that every worker has room for. It covers a dictionary and a data page
	// of the default sizes.
	ordinaryPageBytes = 4 << 20
)

// decodingBytes returns the most uncompressed bytes that decoding any of the inputs holds at once.
func decodingBytes(inputs ...Input) (largest int64) {
	for _, in := range inputs {
		if in.Source != nil {
			dictionary, data := in.Source.PageBytes()
			largest = max(largest, dictionary+data)
		}
	}
	return largest
}

// reservePages waits until Options.PageMemory has room for decoding pages of the given size. The caller must call
// release, and must not reserve again before that. A holder then never waits for another, so the wait always ends.
//
//nolint:contextcheck,nolintlint // The holders cannot be canceled either. nolintlint does not see that this covers the callers.
func (o Options) reservePages(bytes int64) (release func()) {
	if o.PageMemory == nil || bytes <= ordinaryPageBytes {
		return func() {}
	}
	reserved := min(PageCopies*bytes, o.PageMemory.Size())
	_ = o.PageMemory.Acquire(context.Background(), reserved) // It fails only if the context ends.
	return func() { o.PageMemory.Release(reserved) }
}
