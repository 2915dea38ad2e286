package parquet

import (
	"encoding/binary"
	"fmt"
)

// DeltaStrings concatenates delta-encoded byte array streams, which must all have the same
// encoding. The zero value is empty. After an error its contents are invalid. It is not safe for
// concurrent use.
type DeltaStrings struct {
	// prefixes holds the prefix lengths. It is used only for DELTA_BYTE_ARRAY.
	prefixes  []int64
	lengths   []int64 // lengths of the stored values or suffixes
	bytes     []byte
	plainSize int64
}

// Reset empties s but retains its memory.
func (s *DeltaStrings) Reset() {
	*s = DeltaStrings{prefixes: s.prefixes[:0], lengths: s.lengths[:0], bytes: s.bytes[:0]}
}

// PlainSize returns the size of the values in PLAIN encoding, in bytes.
func (s *DeltaStrings) PlainSize() int64 { return s.plainSize }

// plainLengthBytes is the size of a PLAIN byte array's length prefix.
const plainLengthBytes = 4

// AppendLengths appends a DELTA_LENGTH_BYTE_ARRAY stream of n values.
func (s *DeltaStrings) AppendLengths(b []byte, n int) error {
	start := len(s.lengths)
	var err error
	if s.lengths, b, err = DecodeDelta(s.lengths, b, n, Int32Bits); err != nil {
		return fmt.Errorf("lengths: %w", err)
	}
	return s.appendData(s.lengths[start:], b)
}

// appendData appends b, whose size must equal the sum of lengths.
func (s *DeltaStrings) appendData(lengths []int64, b []byte) error {
	var size int64
	for _, n := range lengths {
		if n < 0 {
			return fmt.Errorf("%w: negative value length %d", ErrCorrupt, n)
		}
		size += n
	}
	if size != int64(len(b)) {
		return fmt.Errorf("%w: value lengths add up to %d, but the data size is %d", ErrCorrupt, size, len(b))
	}

	s.bytes = append(s.bytes, b...)
	s.plainSize += size + plainLengthBytes*int64(len(lengths))
	return nil
}

// AppendPrefixed appends a DELTA_BYTE_ARRAY stream of n values. If width is positive, every value
// must have that length. A stream's first value has no prefix, so streams concatenate unchanged.
func (s *DeltaStrings) AppendPrefixed(b []byte, n, width int) error {
	start := len(s.lengths)
	var err error
	if s.prefixes, b, err = DecodeDelta(s.prefixes, b, n, Int32Bits); err != nil {
		return fmt.Errorf("prefixes: %w", err)
	}
	if s.lengths, b, err = DecodeDelta(s.lengths, b, n, Int32Bits); err != nil {
		return fmt.Errorf("suffixes: %w", err)
	}
	if err := s.appendData(s.lengths[start:], b); err != nil {
		return err
	}

	prev := int64(0)
	for i, prefix := range s.prefixes[start:] {
		if prefix < 0 || prefix > prev {
			return fmt.Errorf("%w: invalid prefix length %d after a value of length %d", ErrCorrupt, prefix, prev)
		}
		prev = prefix + s.lengths[start+i]
		if width > 0 && prev != int64(width) {
			return fmt.Errorf("%w: value has length %d, expected %d", ErrCorrupt, prev, width)
		}
		s.plainSize += prefix
	}
	return nil
}

// EncodeLengths appends the values in DELTA_LENGTH_BYTE_ARRAY to dst.
func (s *DeltaStrings) EncodeLengths(dst []byte) []byte {
	return append(EncodeDelta(dst, s.lengths, Int32Bits), s.bytes...)
}

// EncodePrefixed appends the values in DELTA_BYTE_ARRAY to dst.
func (s *DeltaStrings) EncodePrefixed(dst []byte) []byte {
	return s.EncodeLengths(EncodeDelta(dst, s.prefixes, Int32Bits))
}

// appendPlain appends the complete values to dst, optionally with length prefixes.
func (s *DeltaStrings) appendPlain(dst []byte, withLengths bool) []byte {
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
func (s *DeltaStrings) setPlain(plain []byte, sharePrefixes bool) {
	s.Reset()
	s.plainSize = int64(len(plain))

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
