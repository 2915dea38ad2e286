package rowsort

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
)

// Space-filling curves cluster rows by several columns. Rows that are close on the curve are close
// in every column, so a filter on any of the columns can skip files and pages.
const (
	// ZOrder interleaves the bits of the columns' ranks (Morton, 1966).
	ZOrder = "zorder"
	// Hilbert visits the same cells without jumps (Hilbert, 1891).
	Hilbert = "hilbert"
)

const (
	// rankBits is the number of bits in a column's rank.
	rankBits = 10
	// sampleRows is the approximate number of rows sampled to compute ranks.
	sampleRows = 64 << 10
)

// Curve is a multi-column sort key. Each value is replaced by its rank in a sample, so types and
// skewed distributions do not matter. Nulls are ranked like any other value.
type Curve struct {
	Name    string // ZOrder or Hilbert
	Keys    []Key
	rankers []ranker // by column
}

// NewCurveOrder returns an order along the named curve through the keys of columns. All rows compare
// equal until the curve is replaced by the result of Sample.Curve.
func NewCurveOrder(name string, columns Order) Order {
	return Order{Keys: []Key{{Curve: &Curve{Name: name, Keys: columns.Keys}, Transform: iceberg.VoidTransform{}}}}
}

// Sample collects values from which the ranks of a curve are computed.
type Sample struct {
	curve   *Curve
	columns []columnSample
}

// NewSample returns an empty sample for about the given number of rows, which should be representative.
func (c *Curve) NewSample(rows int64) *Sample {
	return &Sample{curve: c, columns: slices.Repeat([]columnSample{{stride: max(1, int(rows/sampleRows))}}, len(c.Keys))}
}

// Add samples the next rows.
func (s *Sample) Add(columns Columns, rows int) {
	for i, encode := range encodersOf(s.curve.Keys, columns) {
		s.columns[i].add(encode, rows)
	}
}

// Curve returns a copy of the curve with the ranks of the sample.
func (s *Sample) Curve() *Curve {
	out := &Curve{Name: s.curve.Name, Keys: s.curve.Keys}
	for _, column := range s.columns {
		out.rankers = append(out.rankers, newRanker(column.values))
	}
	return out
}

// positionEncoder combines the encoders of the curve's columns.
func (c *Curve) positionEncoder(encoders []Encoder) Encoder {
	var value []byte
	ranks := make([]uint32, len(c.Keys))
	return func(buf []byte, row int) []byte {
		clear(ranks)
		for i := range c.rankers {
			value = encoders[i](value[:0], row)
			ranks[i] = c.rankers[i].rank(value)
		}

		if c.Name == Hilbert {
			hilbertTransform(ranks)
		}
		return appendInterleaved(buf, ranks)
	}
}

// appendInterleaved appends the interleaved bits of ranks, most significant first.
func appendInterleaved(buf []byte, ranks []uint32) []byte {
	var octet byte
	n := 0
	for bit := rankBits - 1; bit >= 0; bit-- {
		for _, r := range ranks {
			octet = octet<<1 | byte(r>>bit&1)
			n++
			if n%8 == 0 {
				buf = append(buf, octet)
			}
		}
	}
	if n%8 != 0 {
		buf = append(buf, octet<<(8-n%8))
	}
	return buf
}

// hilbertTransform transforms coordinates in place so that interleaving their bits yields the Hilbert index
// (Skilling, "Programming the Hilbert curve", 2004).
func hilbertTransform(x []uint32) {
	// The bits are unpredictable, so masks take the place of branches.
	first := x[0]
	rest := x[1:]
	for bit := uint(rankBits - 1); bit > 0; bit-- {
		low := uint32(1)<<bit - 1
		first ^= low & -(first >> bit & 1)
		for i, other := range rest {
			isSet := -(other >> bit & 1)
			exchanged := (first ^ other) & low &^ isSet
			first ^= low&isSet | exchanged
			rest[i] = other ^ exchanged
		}
	}
	x[0] = first

	for i := 1; i < len(x); i++ {
		x[i] ^= x[i-1]
	}
	flip := x[len(x)-1] >> 1 // Each bit becomes the parity of the bits above it.
	for shift := 1; shift < rankBits; shift *= 2 {
		flip ^= flip >> shift
	}
	for i := range x {
		x[i] ^= flip
	}
}

func (c *Curve) equal(o *Curve) bool {
	return c == o || (c != nil && o != nil && c.Name == o.Name && slices.EqualFunc(c.Keys, o.Keys, Key.equal))
}

// String returns the curve's name and columns, such as "zorder(a, b)".
func (c *Curve) String() string {
	names := make([]string, len(c.Keys))
	for i, k := range c.Keys {
		names[i] = k.expression()
	}
	return fmt.Sprintf("%s(%s)", c.Name, strings.Join(names, ", "))
}
