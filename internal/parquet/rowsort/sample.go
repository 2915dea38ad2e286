package rowsort

import (
	"bytes"
	"slices"
)

const (
	// maxSampleBytes limits the sampled values of one column.
	maxSampleBytes = 4 << 20
	// maxSampleValueBytes is the length to which sampled values are truncated. Half of a full sample
	// then still has a value for each rank.
	maxSampleValueBytes = maxSampleBytes / 2 >> rankBits
)

// columnSample holds the encoded values of evenly spaced rows, within maxSampleBytes.
type columnSample struct {
	values  [][]byte // value i is from row i*stride
	stride  int
	rows    int // rows seen
	bytes   int
	encoded []byte
}

// add samples the next batch of rows.
func (s *columnSample) add(encode Encoder, rows int) {
	first := s.rows
	s.rows += rows
	for s.nextRow() < s.rows {
		s.encoded = encode(s.encoded[:0], s.nextRow()-first)
		value := bytes.Clone(s.encoded[:min(len(s.encoded), maxSampleValueBytes)])
		s.values = append(s.values, value)
		s.bytes += len(value)
		for s.bytes > maxSampleBytes {
			s.halve()
		}
	}
}

func (s *columnSample) nextRow() int { return len(s.values) * s.stride }

// halve drops every other value.
func (s *columnSample) halve() {
	all := s.values
	s.values = nil
	s.bytes = 0
	s.stride = 2 * s.stride
	for pair := range slices.Chunk(all, 2) {
		s.values = append(s.values, pair[0])
		s.bytes += len(pair[0])
	}
}
