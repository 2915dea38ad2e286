package audit

import (
	"encoding/binary"
	"slices"

	"github.com/parquet-go/bitpack/unsafecast"
	"github.com/parquet-go/parquet-go/encoding/bytestreamsplit"
	"github.com/parquet-go/parquet-go/encoding/delta"
	"github.com/parquet-go/parquet-go/format"
)

// maxExpandedBytes limits the values of a DELTA_BYTE_ARRAY page, where each can repeat the previous one.
const maxExpandedBytes = 256 << 20

// valueDecoder decodes the values of one column. It reuses its memory for each page.
type valueDecoder struct {
	leaf   *node
	values values // the last result of next

	// data and ends have the values of the open page that next has not returned. PLAIN byte arrays have no ends yet.
	data []byte
	ends []uint32

	buffer            []byte
	endsBuffer        []uint32
	prefixes, lengths []int64
	last              []byte // Before version 1.8, parquet-mr continued prefixes across pages (PARQUET-246).
}

// bytesPerOpenValue returns the memory that valueDecoder.open needs for each value, however few bytes encode it.
func bytesPerOpenValue(leaf *node, e format.Encoding) int64 {
	switch {
	case leaf.Type.V == format.Boolean:
		return 1
	case e == format.DeltaBinaryPacked, e == format.DeltaLengthByteArray, e == format.DeltaByteArray:
		return entryBytes
	default:
		return 0
	}
}

// decode returns the n values in src.
func (d *valueDecoder) decode(e format.Encoding, src []byte, n int) (*values, error) {
	if err := d.open(e, src, n); err != nil {
		return nil, err
	}
	return d.next(n)
}

// open prepares the n values in src for next. Like query engines, it ignores padding after them.
func (d *valueDecoder) open(e format.Encoding, src []byte, n int) (err error) {
	t := d.leaf.Type.V
	width := d.leaf.width()
	d.data = nil
	d.ends = nil

	switch isBytes := t == format.ByteArray || t == format.FixedLenByteArray; {
	case n == 0:
	case t == format.Boolean && (e == format.Plain || e == format.RLE):
		err = d.decodeBooleans(e, src, n)
	case e == format.Plain:
		d.data = src
	case e == format.DeltaBinaryPacked && (t == format.Int32 || t == format.Int64):
		err = d.decodeDeltaIntegers(src, n)
	case isBytes && (e == format.DeltaByteArray || e == format.DeltaLengthByteArray):
		err = d.decodeDeltaByteArrays(src, e == format.DeltaByteArray, n)
	case e == format.ByteStreamSplit && width > 0 && len(src) == n*width:
		d.buffer, err = new(bytestreamsplit.Encoding).DecodeFixedLenByteArray(d.buffer, src, width)
		d.data = d.buffer
	case e == format.ByteStreamSplit:
		return corruptf("%d bytes for %d values", len(src), n)
	default:
		return unsupportedf("encoding %s for physical type %s", e, t)
	}

	if err == nil && len(d.data) < n*width {
		return errShortPage
	}
	return err //nolint:wrapcheck // The input of the library has the only size that it checks.
}

// next returns the next n values of the open page. They are valid until the next call.
func (d *valueDecoder) next(n int) (*values, error) {
	v := &d.values
	v.count = n
	v.width = d.leaf.width()
	v.data = d.data
	v.gap = 0

	switch {
	case v.width > 0:
		d.data = d.data[n*v.width:]
	case d.ends != nil:
		v.ends = d.ends[:n+1]
		d.ends = d.ends[n:]
	default:
		if err := d.splitByteArrays(); err != nil {
			return nil, err
		}
	}
	v.computeNumbers(d.leaf)
	return v, nil
}

var errShortPage = corruptf("levels or values extend past the end of the page")

// cutPrefixed splits off a section that starts with its length.
func cutPrefixed(src []byte) (section, rest []byte, err error) {
	if len(src) < 4 || int(binary.LittleEndian.Uint32(src)) > len(src)-4 {
		return nil, nil, errShortPage
	}
	end := 4 + int(binary.LittleEndian.Uint32(src))
	return src[4:end], src[end:], nil
}

// splitByteArrays finds the ends of the values, which are the leading PLAIN byte arrays of data.
func (d *valueDecoder) splitByteArrays() error {
	v := &d.values
	src := d.data
	v.gap = 4
	if v.count > len(src)/4 {
		return errShortPage
	}

	d.endsBuffer = resize(d.endsBuffer, v.count+1)
	v.ends = d.endsBuffer
	v.ends[0] = 0
	ends := v.ends[1:]
	end := 0
	for i := range ends {
		if end > len(src)-4 {
			return errShortPage
		}
		end += 4 + int(binary.LittleEndian.Uint32(src[end:]))
		ends[i] = uint32(end)
	}
	if end > len(src) {
		return errShortPage
	}
	d.data = src[end:]
	return nil
}

func (d *valueDecoder) decodeBooleans(e format.Encoding, src []byte, n int) (err error) {
	switch {
	case e == format.RLE:
		if src, _, err = cutPrefixed(src); err == nil {
			booleans := newLevelReader(src, 1, n)
			d.buffer, err = booleans.read(d.buffer, n)
		}
	case 8*len(src) < n:
		err = errShortPage
	default:
		d.buffer = resize(d.buffer, n)
		for i := range d.buffer {
			d.buffer[i] = src[i/8] >> (i % 8) & 1
		}
	}
	d.data = d.buffer
	return err
}

func (d *valueDecoder) decodeDeltaIntegers(src []byte, n int) (err error) {
	if d.lengths, _, err = decodeDelta(d.lengths, src, n); err != nil {
		return err
	}
	d.data = unsafecast.Slice[byte](d.lengths)
	if d.leaf.width() == 4 {
		d.buffer = d.buffer[:0]
		for _, number := range d.lengths {
			d.buffer = binary.LittleEndian.AppendUint32(d.buffer, uint32(number))
		}
		d.data = d.buffer
	}
	return nil
}

func (d *valueDecoder) decodeDeltaByteArrays(src []byte, hasPrefixes bool, n int) (err error) {
	if hasPrefixes {
		if d.prefixes, src, err = decodeDelta(d.prefixes, src, n); err != nil {
			return err
		}
	}
	if d.lengths, src, err = decodeDelta(d.lengths, src, n); err != nil {
		return err
	}

	width := d.leaf.width()
	out := d.buffer[:0]
	d.endsBuffer = append(d.endsBuffer[:0], 0)
	previous := d.last
	limit := max(maxExpandedBytes, 2*len(src))
	for i, length := range d.lengths {
		suffix := int(int32(length))
		prefix := 0
		if hasPrefixes {
			prefix = int(int32(d.prefixes[i]))
		}
		switch {
		case prefix < 0 || prefix > len(previous) || suffix < 0 || suffix > len(src) || (width > 0 && prefix+suffix != width):
			return corruptf("invalid prefix length %d or suffix length %d", prefix, suffix)
		case len(out)+prefix+suffix > limit:
			return unsupportedf("the values of a page exceed %d bytes", limit)
		}

		start := len(out)
		out = append(append(out, previous[:prefix]...), src[:suffix]...)
		src = src[suffix:]
		previous = out[start:]
		d.endsBuffer = append(d.endsBuffer, uint32(len(out)))
	}
	d.buffer = out
	d.data = out
	d.ends = d.endsBuffer
	d.last = append(d.last[:0], previous...)
	return nil
}

// decodeDelta decodes n DELTA_BINARY_PACKED integers and returns the bytes after them. It first finds the
// end of the blocks, because parquet-go neither returns it nor limits what it allocates. 32-bit integers
// are decoded with 64 bits too, because DuckDB has written wider deltas for them.
func decodeDelta(dst []int64, src []byte, n int) (_ []int64, rest []byte, err error) {
	rest = src
	isValid := true
	uvarint := func() uint64 {
		number, size := binary.Uvarint(rest)
		rest = rest[max(0, size):]
		isValid = isValid && size > 0
		return number
	}

	const maxBlockValues = 1 << 16
	blockValues := uvarint()
	miniblocks := uvarint()
	count := uvarint()
	_ = uvarint()
	if !isValid || count != uint64(n) || blockValues > maxBlockValues || miniblocks == 0 || miniblocks > blockValues {
		return nil, nil, corruptf("invalid header of delta-encoded values")
	}

	miniblockValues := int(blockValues / miniblocks)
	missingPadding := 0
	for remaining := n - 1; remaining > 0; {
		if uvarint(); !isValid || len(rest) < int(miniblocks) {
			return nil, nil, errShortPage
		}
		widths := rest[:miniblocks]
		for rest = rest[miniblocks:]; len(widths) > 0 && remaining > 0; widths = widths[1:] {
			width := int(widths[0])
			if width > 64 || 8*len(rest) < min(remaining, miniblockValues)*width {
				return nil, nil, errShortPage
			}
			size := miniblockValues * width / 8
			missingPadding = max(0, size-len(rest))
			rest = rest[size-missingPadding:]
			remaining -= miniblockValues
		}
	}

	// Some writers omit the padding of the last miniblock, which parquet-go requires.
	blocks := src[:len(src)-len(rest)]
	if missingPadding > 0 {
		blocks = slices.Concat(blocks, make([]byte, missingPadding))
	}
	if dst, err = new(delta.BinaryPackedEncoding).DecodeInt64(dst, blocks); err != nil {
		return nil, nil, corruptf("%w", err)
	}
	return dst, rest, nil
}
