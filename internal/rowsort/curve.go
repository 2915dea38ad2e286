package rowsort

import (
	"bytes"
	"fmt"
	"iter"
	"slices"
	"sort"
	"strings"

	"github.com/apache/arrow-go/v18/arrow"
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
	Name       string // ZOrder or Hilbert
	Keys       []Key
	boundaries [][][]byte // per column, the smallest value of every rank except the first
}

// NewCurveOrder returns an order along the named curve through the keys of columns. All rows compare
// equal until the curve is replaced by the result of WithRanks.
func NewCurveOrder(name string, columns Order) Order {
	return Order{Keys: []Key{{Curve: &Curve{Name: name, Keys: columns.Keys}, Transform: iceberg.VoidTransform{}}}}
}

// Fields returns the names of the top-level columns that the curve uses.
func (c *Curve) Fields() []string {
	var out []string
	for _, k := range c.Keys {
		if !slices.Contains(out, k.column) {
			out = append(out, k.column)
		}
	}
	return out
}

// WithRanks returns a copy of c with ranks computed from batches, a representative sample of total
// rows. The batches need only the columns returned by Fields.
func (c *Curve) WithRanks(total int64, schema *arrow.Schema, batches iter.Seq2[arrow.RecordBatch, error]) (*Curve, error) {
	stride := max(1, int(total/sampleRows))
	samples := make([][][]byte, len(c.Keys))
	sampled := slices.Clone(c.Keys)
	for i, k := range sampled {
		idx := schema.FieldIndices(k.column)
		if len(idx) == 0 {
			return nil, fmt.Errorf("sample column %s: missing from the input", k.column)
		}
		sampled[i].path = append([]int{idx[0]}, k.path[1:]...)
	}

	row := 0
	for rec, err := range batches {
		if err != nil {
			return nil, err
		}
		for i, k := range sampled {
			encode, err := k.encoder(rec)
			if err != nil {
				return nil, err
			}
			for idx := (stride - row%stride) % stride; idx < int(rec.NumRows()); idx += stride {
				samples[i] = append(samples[i], encode(nil, idx))
			}
		}
		row += int(rec.NumRows())
	}

	out := &Curve{Name: c.Name, Keys: c.Keys, boundaries: make([][][]byte, len(c.Keys))}
	for i, values := range samples {
		slices.SortFunc(values, bytes.Compare)
		for rank := 1; rank < 1<<rankBits; rank++ {
			if len(values) == 0 {
				break
			}
			boundary := values[rank*len(values)>>rankBits]
			last := len(out.boundaries[i]) - 1
			if bytes.Compare(boundary, values[0]) > 0 && (last < 0 || !bytes.Equal(out.boundaries[i][last], boundary)) {
				out.boundaries[i] = append(out.boundaries[i], boundary)
			}
		}
	}
	return out, nil
}

// encoder returns an Encoder that appends a row's position on the curve.
func (c *Curve) encoder(rec arrow.RecordBatch) (Encoder, error) {
	encoders := make([]Encoder, len(c.Keys))
	for i, k := range c.Keys {
		var err error
		if encoders[i], err = k.encoder(rec); err != nil {
			return nil, err
		}
	}
	return c.positionEncoder(encoders), nil
}

// positionEncoder combines the encoders of the curve's columns.
func (c *Curve) positionEncoder(encoders []Encoder) Encoder {
	var value []byte
	ranks := make([]uint32, len(c.Keys))
	return func(buf []byte, row int) []byte {
		for i, encode := range encoders {
			ranks[i] = 0
			if c.boundaries == nil || len(c.boundaries[i]) == 0 {
				continue
			}
			value = encode(value[:0], row)
			n := sort.Search(len(c.boundaries[i]), func(idx int) bool { return bytes.Compare(c.boundaries[i][idx], value) > 0 })
			// Scale to the full range so that low-cardinality columns carry equal weight.
			ranks[i] = uint32(n * (1<<rankBits - 1) / len(c.boundaries[i]))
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
			if n++; n%8 == 0 {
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
	const top = uint32(1) << (rankBits - 1)
	for q := top; q > 1; q >>= 1 {
		low := q - 1
		for i := range x {
			if x[i]&q != 0 {
				x[0] ^= low
			} else {
				t := (x[0] ^ x[i]) & low
				x[0] ^= t
				x[i] ^= t
			}
		}
	}

	for i := 1; i < len(x); i++ {
		x[i] ^= x[i-1]
	}
	var flip uint32
	for q := top; q > 1; q >>= 1 {
		if x[len(x)-1]&q != 0 {
			flip ^= q - 1
		}
	}
	for i := range x {
		x[i] ^= flip
	}
}

func (c *Curve) equal(o *Curve) bool {
	return c == o || c != nil && o != nil && c.Name == o.Name && slices.EqualFunc(c.Keys, o.Keys, Key.equal)
}

// String returns the curve's name and columns, such as "zorder(a, b)".
func (c *Curve) String() string {
	names := make([]string, len(c.Keys))
	for i, k := range c.Keys {
		names[i] = k.expression()
	}
	return fmt.Sprintf("%s(%s)", c.Name, strings.Join(names, ", "))
}
