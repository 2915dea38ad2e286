package column

import (
	"errors"

	"compactor/internal/parquet"
)

const (
	// A chunk may be this many times larger than its input, plus the slack, before it counts as expanded.
	maxExpansion        = 2
	expansionSlackBytes = 256 << 10
)

// expansionLimit detects a chunk whose values lose their dictionary encoding and grow as a result. The
// zero value never does.
type expansionLimit struct {
	compressed, uncompressed int64 // sizes of the input
	dictionaryBytes          int   // size of a dictionary that holds all values of one input
}

// limitOfInputs returns the limit for concatenating inputs.
func limitOfInputs(inputs []Input, o Options) (l expansionLimit) {
	var encodings parquet.EncodingSet
	for _, in := range inputs {
		if in.Source == nil {
			continue
		}

		chunk := in.Source.Chunk
		for n, rows := range in.Source.pageRows {
			if in.Rows.count(rows.from, rows.to) > 0 {
				l.add(&chunk.Pages[n])
				encodings |= parquet.SetOf(chunk.Pages[n].Encoding())
			}
		}
		if d := chunk.Dictionary; d != nil && o.DictionaryBytes > 0 {
			l.add(d)
			l.dictionaryBytes = max(l.dictionaryBytes, 2*int(d.Header.Uncompressed)) // A conversion can widen values.
		}
	}

	if o.ExpandsDeltas(encodings) { // No division of the inputs would prevent that growth.
		l.dictionaryBytes = 0
	}
	return l
}

// limitOfVector returns the limit for encoding rows. It applies if the pool is small enough to be a dictionary.
func limitOfVector(v *Vector, o Options) expansionLimit {
	if o.DictionaryBytes == 0 || len(v.values.data) > parquet.MaxPageBytes {
		return expansionLimit{}
	}
	size := int64(len(v.values.data) + slotBytes*len(v.slots))
	return expansionLimit{compressed: size, uncompressed: size, dictionaryBytes: len(v.values.data)}
}

func (l *expansionLimit) add(p *parquet.Page) {
	l.compressed += int64(len(p.Raw))
	l.uncompressed += int64(p.Header.Uncompressed)
}

// isExceededBy requires both sizes to grow, because a weaker codec explains the growth of only one.
func (l expansionLimit) isExceededBy(out *Output) bool {
	return l.dictionaryBytes > 0 &&
		out.Size > maxExpansion*l.compressed+expansionSlackBytes && out.Uncompressed > maxExpansion*l.uncompressed+expansionSlackBytes
}

// encodeWithin calls encode with the limit. If that is exceeded, it repeats the call with a dictionary
// that holds all values, regardless of Options.DictionaryBytes and of what earlier chunks suggest.
func encodeWithin(l expansionLimit, decisions *Decisions, o Options, encode func(expansionLimit, Options) (*Output, error)) (*Output, error) {
	out, err := encode(l, o)
	if !errors.Is(err, ErrExpanded) {
		return out, err
	}

	decisions.useDictionary.set(true)
	o.DictionaryBytes = max(o.DictionaryBytes, l.dictionaryBytes)
	return encode(expansionLimit{}, o)
}

// EncodedSizeBound returns an upper estimate of the memory for encoding the rows of v.
func (v *Vector) EncodedSizeBound(o Options) int64 {
	if l := limitOfVector(v, o); l.dictionaryBytes > 0 {
		return min(v.ExpandedSize(), maxExpansion*l.uncompressed+expansionSlackBytes)
	}
	return v.ExpandedSize()
}
