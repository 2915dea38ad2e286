package remote

import (
	"cmp"
	"context"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

// sortedKeys lists more keys than a test has time to upload. A request takes one second of synctest's
// virtual time, so the elapsed seconds count sequential round trips.
type sortedKeys struct {
	Client
	canSeek  bool
	keys     []string
	fault    func(*Query) error
	requests atomic.Int64
}

func newSortedKeys(n int, dir func(i int, hash uint32) string) *sortedKeys {
	random := rand.New(rand.NewPCG(1, 2))
	s := &sortedKeys{keys: []string{"t/metadata/v1.metadata.json"}}
	for i := range n - 1 {
		s.keys = append(s.keys, fmt.Sprintf("t/data/%s%016x.parquet", dir(i, random.Uint32()), random.Uint64()))
	}
	slices.Sort(s.keys)
	return s
}

func flatLayout(int, uint32) string { return "" }

func (s *sortedKeys) List(_ context.Context, in Query) (Page, error) {
	s.requests.Add(1)
	<-time.After(time.Second)
	if s.fault != nil && in.Token == "" && in.After != "" {
		if err := s.fault(&in); err != nil {
			return Page{}, err
		}
	}

	from, _ := slices.BinarySearch(s.keys, cmp.Or(in.Token, in.After)+"\x00")
	to := min(from+1000, len(s.keys))
	out := Page{CanSeek: s.canSeek}
	if to < len(s.keys) {
		out.Next = s.keys[to-1]
	}
	for i := from; i < to; i++ {
		out.Objects = append(out.Objects, store.Object{Path: s.keys[i]})
	}
	return out, nil
}

// list returns the listed keys in sorted order.
func (s *sortedKeys) list(t *testing.T, canSeek bool) (keys []string, roundTrips int, err error) {
	synctest.Test(t, func(t *testing.T) {
		s.canSeek = canSeek
		b := New(s, store.Options{MaxRequests: 64})
		root, start := "s3://b/", time.Now()
		for o, listErr := range b.List(t.Context(), root+"t", "") {
			if err = listErr; err == nil {
				keys = append(keys, o.Path[len(root):])
			}
		}
		roundTrips = int(time.Since(start) / time.Second)
	})
	slices.Sort(keys)
	return keys, roundTrips, err
}

func TestList_SplitsLargeLocations(t *testing.T) {
	for name, dir := range map[string]func(int, uint32) string{
		"flat":       flatLayout,
		"partitions": func(i int, _ uint32) string { return fmt.Sprintf("p=%d/", i/20) },
		"days": func(i int, _ uint32) string {
			return time.Date(2012, 1, 1+i/20, 0, 0, 0, 0, time.UTC).Format("d=2006-01-02/")
		},
		"hashed": func(_ int, h uint32) string {
			return fmt.Sprintf("%04b/%04b/%04b/%08b/", h&15, h>>4&15, h>>8&15, h>>24)
		},
	} {
		t.Run(name, func(t *testing.T) {
			s := newSortedKeys(100_000, dir)
			keys, roundTrips, err := s.list(t, true)

			require.NoError(t, err)
			require.True(t, slices.Equal(s.keys, keys), "every key is listed once")
			require.Less(t, roundTrips, 45, "a sequential listing takes 100")
			require.Less(t, int(s.requests.Load()), 160)
		})
	}
}

func TestList_KeysOnBoundaries(t *testing.T) {
	s := newSortedKeys(30_000, flatLayout)
	for _, c := range "0123456789abcdef~é" {
		s.keys = append(s.keys, "t/data/"+string(c), "t/data/"+string(c)+"~", "t/"+string(c))
	}
	slices.Sort(s.keys)

	keys, _, err := s.list(t, true)
	require.NoError(t, err)
	require.True(t, slices.Equal(s.keys, keys), "every key is listed once")
}

func TestList_StaysSequential(t *testing.T) {
	for name, test := range map[string]struct {
		pages   int
		canSeek bool
	}{
		"small location": {samplePages, true},
		"unknown server": {10, false},
	} {
		s := newSortedKeys(1000*test.pages, flatLayout)
		_, roundTrips, err := s.list(t, test.canSeek)

		require.NoError(t, err, name)
		require.Equal(t, test.pages, roundTrips, name)
		require.EqualValues(t, test.pages, s.requests.Load(), name)
	}
}

func TestList_FailsIfRangeIsUnreliable(t *testing.T) {
	s := newSortedKeys(10_000, flatLayout)
	s.fault = func(*Query) error { return io.ErrClosedPipe }
	_, _, err := s.list(t, true)
	require.ErrorIs(t, err, io.ErrClosedPipe)

	s.fault = func(in *Query) error {
		in.After = ""
		return nil
	}
	_, _, err = s.list(t, true)
	require.ErrorIs(t, err, errListOrder)
}
