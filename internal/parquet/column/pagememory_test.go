package column

import (
	"sync/atomic"
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
)

func TestReservePages_LimitsOnlyLargePages(t *testing.T) {
	const largePage = 33 << 20
	for pageBytes, want := range map[int64]int64{ordinaryPageBytes: 5, largePage: 2, 10 * largePage: 1} {
		synctest.Test(t, func(t *testing.T) {
			o := Options{PageMemory: parallel.NewSemaphore(2 * PageCopies * largePage)}
			var holders atomic.Int64
			done := make(chan struct{})
			defer close(done)
			for range 5 {
				go func() {
					release := o.reservePages(pageBytes)
					defer release()
					holders.Add(1)
					<-done
				}()
			}

			synctest.Wait()
			require.Equal(t, want, holders.Load())
		})
	}
}

// Both pages have a few bytes, but deltas are not decoded a batch at a time.
func TestSource_CountsValuesThatAreDecodedAtOnce(t *testing.T) {
	for encoding, fits := range map[parquet.Encoding]bool{parquet.RLEDictionary: true, parquet.DeltaBinaryPacked: false} {
		h := &parquet.PageHeader{Uncompressed: 100, Data: &parquet.DataPageHeader{NumValues: 100_000_000, Encoding: encoding}}
		s := Source{Chunk: &parquet.Chunk{Pages: []parquet.Page{{Header: h}}}, desc: optional(parquet.Int64)}
		require.Equal(t, fits, s.checkPageSizes(Options{MaxInputPageBytes: 1 << 30}) == nil, encoding)
	}
}
