package rowsort

import (
	"bytes"
	"encoding/binary"

	"github.com/apache/arrow-go/v18/arrow"
)

// Keys holds the concatenated sort keys of rows. The zero value is empty.
type Keys struct {
	Bytes []byte
	Ends  []int // end of each row's key in Bytes
}

// Add appends the key of a row.
func (k *Keys) Add(encode Encoder, row int) {
	k.Bytes = encode(k.Bytes, row)
	k.Ends = append(k.Ends, len(k.Bytes))
}

// AddAll appends the keys of other.
func (k *Keys) AddAll(other Keys) {
	for _, end := range other.Ends {
		k.Ends = append(k.Ends, len(k.Bytes)+end)
	}
	k.Bytes = append(k.Bytes, other.Bytes...)
}

// Reset removes all keys but retains the memory.
func (k *Keys) Reset() { k.Bytes, k.Ends = k.Bytes[:0], k.Ends[:0] }

// concatenate returns an Encoder that applies the encoders in order.
func concatenate(encoders []Encoder) Encoder {
	if len(encoders) == 1 {
		return encoders[0]
	}
	return func(buf []byte, row int) []byte {
		for _, encode := range encoders {
			buf = encode(buf, row)
		}
		return buf
	}
}

func (o Order) encodeKeys(rec arrow.RecordBatch) (Keys, error) {
	encoders := make([]Encoder, 0, len(o.Keys))
	for _, k := range o.Keys {
		enc, err := k.encoder(rec)
		if err != nil {
			return Keys{}, err
		}
		encoders = append(encoders, enc)
	}

	out, encode := Keys{Ends: make([]int, 0, rec.NumRows())}, concatenate(encoders)
	for row := range int(rec.NumRows()) {
		out.Add(encode, row)
	}
	return out, nil
}

// RunEnds returns the end of each run of consecutive rows with equal keys. Without keys, all rows are one run.
func (o Order) RunEnds(rec arrow.RecordBatch) (ends []int64, err error) {
	k, err := o.encodeKeys(rec)
	if err != nil {
		return nil, err
	}
	for row := 1; row < len(k.Ends); row++ {
		if !bytes.Equal(k.At(row-1), k.At(row)) {
			ends = append(ends, int64(row))
		}
	}
	return append(ends, rec.NumRows()), nil
}

// At returns the key of a row.
func (k *Keys) At(row int) []byte {
	start := 0
	if row > 0 {
		start = k.Ends[row-1]
	}
	return k.Bytes[start:k.Ends[row]]
}

// size returns the memory used by the keys, in bytes.
func (k *Keys) size() int64 { return int64(cap(k.Bytes)) + 8*int64(cap(k.Ends)) }

// Prefix returns the first eight bytes of a key as a zero-padded integer, which decides most comparisons.
func Prefix(key []byte) uint64 {
	if len(key) >= 8 {
		return binary.BigEndian.Uint64(key)
	}
	var prefix uint64
	for i, b := range key {
		prefix |= uint64(b) << (56 - 8*i)
	}
	return prefix
}

// permute returns a copy of the keys in the order given by rows.
func (k *Keys) permute(rows []uint32) Keys {
	out := Keys{Bytes: make([]byte, 0, len(k.Bytes)), Ends: make([]int, len(rows))}
	for i, row := range rows {
		out.Bytes = append(out.Bytes, k.At(int(row))...)
		out.Ends[i] = len(out.Bytes)
	}
	return out
}
