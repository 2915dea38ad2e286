package parquet

import (
	"encoding/binary"
	"fmt"
)

// deltaStrings converts the byte arrays of a page between PLAIN and DELTA_LENGTH_BYTE_ARRAY or DELTA_BYTE_ARRAY.
// The zero value is ready to use. After an error its contents are invalid. It is not safe for concurrent use.
type deltaStrings struct {
	// prefixes holds the prefix lengths. It is used only for DELTA_BYTE_ARRAY.
	prefixes []int64
	lengths  []int64 // lengths of the stored values or suffixes
	bytes    []byte
}

// reset empties s but retains its memory.
func (s *deltaStrings) reset() {
	*s = deltaStrings{prefixes: s.prefixes[:0], lengths: s.lengths[:0], bytes: s.bytes[:0]}
}

// plainLengthBytes is the size of a PLAIN byte array's length prefix.
const plainLengthBytes = 4

// parse replaces the contents with a stream of n values, and returns their size in PLAIN encoding. If width is
// positive, every DELTA_BYTE_ARRAY value must have that length.
func (s *deltaStrings) parse(b []byte, e Encoding, n, width int) (plainSize int64, err error) {
	s.reset()
	if e == DeltaByteArray {
		if s.prefixes, b, err = DecodeDelta(s.prefixes, b, n, Int32Bits); err != nil {
			return 0, fmt.Errorf("prefixes: %w", err)
		}
	}
	if s.lengths, b, err = DecodeDelta(s.lengths, b, n, Int32Bits); err != nil {
		return 0, fmt.Errorf("lengths: %w", err)
	}

	var size int64
	for _, length := range s.lengths {
		if length < 0 {
			return 0, fmt.Errorf("%w: negative value length %d", ErrCorrupt, length)
		}
		size += length
	}
	if size != int64(len(b)) {
		return 0, fmt.Errorf("%w: value lengths add up to %d, but the data size is %d", ErrCorrupt, size, len(b))
	}
	s.bytes = append(s.bytes, b...)

	prev := int64(0)
	for i, prefix := range s.prefixes {
		if prefix < 0 || prefix > prev {
			return 0, fmt.Errorf("%w: invalid prefix length %d after a value of length %d", ErrCorrupt, prefix, prev)
		}
		prev = prefix + s.lengths[i]
		if width > 0 && prev != int64(width) {
			return 0, fmt.Errorf("%w: value has length %d, expected %d", ErrCorrupt, prev, width)
		}
		size += prefix
	}
	return size + plainLengthBytes*int64(n), nil
}

// appendEncoded appends the stream of the values to dst.
func (s *deltaStrings) appendEncoded(dst []byte, e Encoding) []byte {
	if e == DeltaByteArray {
		dst = EncodeDelta(dst, s.prefixes, Int32Bits)
	}
	return append(EncodeDelta(dst, s.lengths, Int32Bits), s.bytes...)
}

// appendPlain appends the complete values to dst, optionally with length prefixes.
func (s *deltaStrings) appendPlain(dst []byte, withLengths bool) []byte {
	rest := s.bytes
	previous := len(dst)
	for i, length := range s.lengths {
		var prefix int64
		if len(s.prefixes) > 0 {
			prefix = s.prefixes[i]
		}
		if withLengths {
			dst = binary.LittleEndian.AppendUint32(dst, uint32(prefix+length))
		}

		start := len(dst)
		dst = append(dst, dst[previous:previous+int(prefix)]...)
		dst = append(dst, rest[:length]...)
		rest = rest[length:]
		previous = start
	}
	return dst
}

// setPlain replaces the contents with valid PLAIN byte arrays.
func (s *deltaStrings) setPlain(plain []byte, sharePrefixes bool) {
	s.reset()

	var previous []byte
	for len(plain) > 0 {
		value := plain[plainLengthBytes:][:binary.LittleEndian.Uint32(plain)]
		plain = plain[plainLengthBytes+len(value):]

		shared := 0
		if sharePrefixes {
			for shared < min(len(value), len(previous)) && value[shared] == previous[shared] {
				shared++
			}
			s.prefixes = append(s.prefixes, int64(shared))
			previous = value
		}
		s.lengths = append(s.lengths, int64(len(value)-shared))
		s.bytes = append(s.bytes, value[shared:]...)
	}
}
