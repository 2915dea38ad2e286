package deletefile

import (
	"fmt"
	"math/bits"
	"slices"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table/dv"
)

// Bitmap is the set of deleted rows of one data file.
type Bitmap struct {
	words []uint64
	rows  int64
	Count int64 // number of deleted rows
}

// Add marks a row as deleted. It ignores duplicate and out-of-range positions.
func (b *Bitmap) Add(pos int64) {
	if pos < 0 || pos >= b.rows || b.Contains(pos) {
		return
	}
	b.words[pos/64] |= 1 << (pos % 64)
	b.Count++
}

// Contains reports whether the row at a position is deleted.
func (b *Bitmap) Contains(pos int64) bool { return b.words[pos/64]&(1<<(pos%64)) != 0 }

// Equal reports whether two bitmaps for the same data file contain the same rows.
func (b *Bitmap) Equal(o *Bitmap) bool { return slices.Equal(b.words, o.words) }

// Union returns a new bitmap with the rows of b and o, which must be for the same data file.
func (b *Bitmap) Union(o *Bitmap) *Bitmap {
	out := &Bitmap{words: slices.Clone(b.words), rows: b.rows, Count: b.Count}
	for _, pos := range o.Positions() {
		out.Add(pos)
	}
	return out
}

// NewBitmap returns an empty bitmap for a data file with the given row count.
func NewBitmap(rows int64) *Bitmap { return &Bitmap{words: make([]uint64, (rows+63)/64), rows: rows} }

// Positions returns the deleted positions in ascending order.
func (b *Bitmap) Positions() []int64 {
	out := make([]int64, 0, b.Count)
	for i, word := range b.words {
		for ; word != 0; word &= word - 1 {
			out = append(out, int64(i*64+bits.TrailingZeros64(word)))
		}
	}
	return out
}

// AddVectors adds the rows of vectors[i] to bitmaps[i]. The vectors must be in the same Puffin file.
// Its footer describes every vector, so reading them one at a time would take quadratic time.
func AddVectors(storage iceio.IO, vectors []iceberg.DataFile, bitmaps ...*Bitmap) error {
	deleted, err := dv.ReadDVs(storage, vectors)
	if err != nil {
		return fmt.Errorf("read deletion vector %s: %w", vectors[0].FilePath(), err)
	}

	for i, b := range bitmaps {
		for pos := range deleted[i].Positions() {
			if pos >= uint64(b.rows) { // Positions ascend, so the rest are out of range too.
				break
			}
			b.Add(int64(pos))
		}
	}
	return nil
}
