package parquet

import (
	"encoding/binary"
	"fmt"

	"github.com/parquet-go/bitpack/unsafecast"
)

// ValueCodec converts the values of a page between PLAIN and the other encodings that need no
// dictionary (Encodings.md). On the PLAIN side, a Boolean takes a whole byte.
//
// The zero value is ready to use. A result aliases the input or the codec's memory, and is valid
// until the next call.
type ValueCodec struct {
	out      []byte
	booleans []uint32
	numbers  []int64
	strings  deltaStrings
}

// Decode returns n values in PLAIN encoding. ParseChunk must have accepted e for the column. The
// caller must check the size of the result. Errors wrap ErrCorrupt or are an UnsupportedError.
func (c *ValueCodec) Decode(encoded []byte, e Encoding, desc ColumnDescriptor, n int) (plain []byte, err error) {
	c.out = c.out[:0]
	switch {
	case desc.Type == Boolean:
		err = c.decodeBooleans(encoded, e, n)
	case e == ByteStreamSplit && len(encoded) == n*desc.Width():
		c.transpose(encoded, desc.Width(), n)
	case e == DeltaBinaryPacked:
		err = c.decodeIntegers(encoded, desc, n)
	case e == DeltaLengthByteArray, e == DeltaByteArray:
		err = c.decodeStrings(encoded, e, desc, n)
	default:
		return encoded, nil
	}
	return c.out, err
}

// BytesPerDecodedValue returns the memory that ValueCodec.Decode needs for each value, however few bytes encode it. It
// is 0 for an encoding whose decoded size follows from the size of the page.
func BytesPerDecodedValue(e Encoding, desc ColumnDescriptor) int64 {
	const numberBytes = 8
	switch {
	case desc.Type == Boolean:
		return 1
	case e == DeltaBinaryPacked:
		return numberBytes + int64(desc.Width())
	case e == DeltaLengthByteArray, e == DeltaByteArray:
		return 2*numberBytes + plainLengthBytes
	default:
		return 0
	}
}

func (c *ValueCodec) decodeBooleans(encoded []byte, e Encoding, n int) (err error) {
	var bits RLEReader
	switch {
	case e == RLE:
		if encoded, _, err = CutLengthPrefixed(encoded); err != nil {
			return err
		}
		bits = NewRLEReader(encoded, 1, n)
	case len(encoded) == (n+7)/8: // PLAIN is one bit-packed run without a header.
		bits = RLEReader{width: 1, unread: n, run: rleRun{n: n, packed: encoded}}
	default:
		return fmt.Errorf("%w: boolean count %d does not match data size %d", ErrCorrupt, n, len(encoded))
	}

	for bits.Len() > 0 {
		if c.booleans, err = bits.Append(c.booleans[:0], min(bits.Len(), maxPackedValues)); err != nil {
			return err
		}
		for _, v := range c.booleans {
			c.out = append(c.out, byte(v))
		}
	}
	return nil
}

func (c *ValueCodec) decodeIntegers(encoded []byte, desc ColumnDescriptor, n int) (err error) {
	if c.numbers, _, err = DecodeDelta(c.numbers[:0], encoded, n, IntBits(8*desc.Width())); err != nil {
		return err
	}

	if desc.Type == Int64 {
		c.out = append(c.out, unsafecast.Slice[byte](c.numbers)...)
		return nil
	}
	for _, v := range c.numbers {
		c.out = binary.LittleEndian.AppendUint32(c.out, uint32(v))
	}
	return nil
}

// maxExpandedBytes limits the values of a DELTA_BYTE_ARRAY page, unless the page is nearly as large.
const maxExpandedBytes = 256 << 20

func (c *ValueCodec) decodeStrings(encoded []byte, e Encoding, desc ColumnDescriptor, n int) error {
	size, err := c.strings.parse(encoded, e, n, desc.Width())
	if err != nil {
		return err
	}

	// Shared prefixes let a small page represent an arbitrary amount of data.
	if size > max(maxExpandedBytes, 2*int64(len(encoded))) {
		return &UnsupportedError{Rule: RulePageTooLarge, Detail: fmt.Sprintf("delta-encoded page expands to %d bytes", size)}
	}
	c.out = c.strings.appendPlain(c.out, desc.Type == ByteArray)
	return nil
}

// Encode converts valid PLAIN values to e, which must be valid for the column. It does not support
// DELTA_BYTE_ARRAY for fixed-length values.
func (c *ValueCodec) Encode(plain []byte, e Encoding, desc ColumnDescriptor) []byte {
	c.out = c.out[:0]
	switch {
	case desc.Type == Boolean:
		c.encodeBooleans(plain, e)
	case e == ByteStreamSplit:
		c.transpose(plain, len(plain)/desc.Width(), desc.Width())
	case e == DeltaBinaryPacked && desc.Type == Int64:
		c.out = EncodeDelta(c.out, unsafecast.Slice[int64](plain), Int64Bits)
	case e == DeltaBinaryPacked:
		c.numbers = c.numbers[:0]
		for _, v := range unsafecast.Slice[int32](plain) {
			c.numbers = append(c.numbers, int64(v))
		}
		c.out = EncodeDelta(c.out, c.numbers, Int32Bits)
	case e == DeltaLengthByteArray, e == DeltaByteArray:
		c.strings.setPlain(plain, e == DeltaByteArray)
		c.out = c.strings.appendEncoded(c.out, e)
	default:
		return plain
	}
	return c.out
}

func (c *ValueCodec) encodeBooleans(plain []byte, e Encoding) {
	if e != RLE {
		c.out = append(c.out, make([]byte, (len(plain)+7)/8)...)
		for i, v := range plain {
			c.out[i/8] |= v << (i % 8)
		}
		return
	}

	c.booleans = c.booleans[:0]
	for _, v := range plain {
		c.booleans = append(c.booleans, uint32(v))
	}
	c.out = EncodeRLE(append(c.out, 0, 0, 0, 0), c.booleans, 1)
	binary.LittleEndian.PutUint32(c.out, uint32(len(c.out)-plainLengthBytes))
}

// transpose sets c.out to the transpose of a row-major matrix of bytes.
func (c *ValueCodec) transpose(matrix []byte, rows, columns int) {
	c.out = resizeBuffer(c.out, len(matrix))
	for row := range rows {
		for column, v := range matrix[row*columns:][:columns] {
			c.out[column*rows+row] = v
		}
	}
}
