package column

import (
	"cmp"
	"context"
	"fmt"
	"runtime"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
)

const (
	// PageCopies counts a worker's copies of a page: decompressed, as pending rows, and being encoded.
	PageCopies = 3
	// ordinaryPageBytes is the size of the pages that every worker has room for. It covers a dictionary and a data page
	// of the default sizes.
	ordinaryPageBytes = 4 << 20
	// entryBytes is the memory for decoding and encoding an entry of a batch, apart from its value.
	entryBytes = 32
	// collectionDivisor gives the part of Options.PageMemory above which a reservation starts with a garbage collection.
	collectionDivisor = 4
)

// PageSizeError means that a page exceeds Options.MaxInputPageBytes. It wraps a parquet.UnsupportedError with RuleMemory.
type PageSizeError struct {
	// Bytes is the least Options.MaxInputPageBytes that admits the page.
	Bytes int64
}

// Error implements error.
func (e *PageSizeError) Error() string { return e.Unwrap().Error() }

// Unwrap returns the parquet.UnsupportedError.
func (e *PageSizeError) Unwrap() error {
	return &parquet.UnsupportedError{Rule: RuleMemory, Detail: fmt.Sprintf("a page of %d bytes", e.Bytes)}
}

// InputPageLimit returns MaxInputPageBytes, or its default.
func (o Options) InputPageLimit() int64 { return cmp.Or(o.MaxInputPageBytes, parquet.MaxPageBytes) }

// PageBytes returns the sizes in memory of the dictionary and of the largest data page. Decoding holds both. The size of
// a data page includes any values that cannot be decoded a batch at a time.
func (s *Source) PageBytes() (dictionary, data int64) {
	if s.Chunk.Dictionary != nil {
		dictionary = int64(s.Chunk.Dictionary.Header.Uncompressed)
	}
	for _, p := range s.Chunk.Pages {
		data = max(data, int64(p.Header.Uncompressed)+int64(p.NumValues())*parquet.BytesPerDecodedValue(p.Encoding(), s.desc))
	}
	return dictionary, data
}

// checkPageSizes returns an error if a page exceeds Options.MaxInputPageBytes. Neither manifests nor
// footers reveal such a page.
func (s *Source) checkPageSizes(o Options) error {
	dictionary, data := s.PageBytes()
	if largest := max(dictionary, data); largest > o.InputPageLimit() {
		return &PageSizeError{Bytes: largest}
	}
	return nil
}

// decodingBytes returns the most bytes of pages that decoding any of the inputs holds at once.
func decodingBytes(inputs ...Input) (largest int64) {
	for _, in := range inputs {
		if in.Source != nil {
			dictionary, data := in.Source.PageBytes()
			largest = max(largest, dictionary+data)
		}
	}
	return largest
}

// AcquirePageMemory waits for bytes of memory, which is an Options.PageMemory. The caller must release them.
//
// The buffers of earlier large pages are garbage by then, but the runtime collects it only after an allocation has exceeded
// its limit. If a few such buffers would use up its headroom, AcquirePageMemory therefore collects them first.
func AcquirePageMemory(ctx context.Context, memory *parallel.Semaphore, bytes int64) error {
	if err := memory.Acquire(ctx, bytes); err != nil {
		return err
	}
	if bytes > memory.Size()/collectionDivisor {
		runtime.GC()
	}
	return nil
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
	_ = AcquirePageMemory(context.Background(), o.PageMemory, reserved) // It fails only if the context ends.
	return func() { o.PageMemory.Release(reserved) }
}
