package datafile

import (
	"errors"
	"fmt"
	"io"
	"slices"

	arrowparquet "github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/compress"
	"github.com/apache/arrow-go/v18/parquet/schema"

	"compactor/internal/parquet"
)

// reencoder re-encodes columns page by page. Levels and dictionary-encoded data pages are unchanged.
type reencoder struct {
	in        io.ReaderAt
	inputSize int64 // size of the original file
	out       io.Writer
	offset    int64 // offset of the next byte in the converted file
	pool      *parquet.CodecPool
	buffer    []byte
}

// columnTarget describes how to re-encode a column as PLAIN values of type typ.
type columnTarget struct {
	parquet.ColumnDescriptor // the source column
	typ                      parquet.Type
	// toPlain converts n values in encoding e. A nil result leaves the page unchanged.
	toPlain func(e parquet.Encoding, values []byte, n int) ([]byte, error)
}

// writeColumn appends a column's re-encoded chunks for all row groups and points footer to them.
func (r *reencoder) writeColumn(footer *parquet.FileMetaData, index int, c *schema.Column, target columnTarget) error {
	target.Type, target.TypeLength = parquet.Type(c.PhysicalType()), c.TypeLength()
	target.MaxDef, target.MaxRep = int(c.MaxDefinitionLevel()), int(c.MaxRepetitionLevel())

	for g := range footer.RowGroups {
		group := &footer.RowGroups[g]
		if index >= len(group.Columns) || group.Columns[index].Meta == nil || group.Columns[index].Meta.Type != target.Type {
			return fmt.Errorf("%w: row group %d has no column %s of type %s", ErrUnreadable, g, c.Path(), c.PhysicalType())
		}
		newMeta, err := r.writeChunk(group.Columns[index].Meta, target)
		if err != nil {
			return fmt.Errorf("row group %d: column %s: %w", g, c.Path(), err)
		}
		group.Columns[index] = parquet.ColumnChunk{Meta: newMeta}
	}
	return nil
}

// writeChunk re-encodes one chunk and returns its metadata. It drops the statistics, because
// writers disagree on the sort order of INT96.
func (r *reencoder) writeChunk(meta *parquet.ColumnMetaData, target columnTarget) (*parquet.ColumnMetaData, error) {
	start := meta.Start()
	outOfBounds := start < 0 || meta.TotalCompressed < 0 || start > r.inputSize-meta.TotalCompressed
	if outOfBounds || !parquet.IsSupportedCodec(meta.Codec) {
		return nil, fmt.Errorf("%w: invalid column chunk (size %d, offset %d, codec %d)", ErrUnreadable, meta.TotalCompressed, start, meta.Codec)
	}

	raw := make([]byte, meta.TotalCompressed)
	if _, err := r.in.ReadAt(raw, start); err != nil {
		return nil, fmt.Errorf("read pages: %w", err)
	}
	chunk, err := parquet.ParseChunk(raw, meta, target.ColumnDescriptor)
	if err != nil {
		return nil, fmt.Errorf("%w: %w", ErrUnreadable, err)
	}

	r.pool = parquet.NewCodecPool(meta.Codec, compress.DefaultCompressionLevel)
	newMeta := *meta
	newMeta.Type, newMeta.Statistics, newMeta.EncodingStats, newMeta.DictionaryOffset = target.typ, nil, nil, nil
	newMeta.Encodings = []parquet.Encoding{parquet.Plain, parquet.RLE, parquet.RLEDictionary}
	newMeta.TotalCompressed, newMeta.TotalUncompressed = 0, 0

	if chunk.Dictionary != nil {
		offset := r.offset
		newMeta.DictionaryOffset = &offset
		if err := r.writePage(&newMeta, chunk.Dictionary, target, r.convertDictionary); err != nil {
			return nil, fmt.Errorf("dictionary: %w", err)
		}
	}

	newMeta.DataPageOffset = r.offset
	for i := range chunk.Pages {
		if err := r.writePage(&newMeta, &chunk.Pages[i], target, r.convertDataPage); err != nil {
			return nil, err
		}
	}
	return &newMeta, nil
}

// writePage converts and writes a page, and adds its size to newMeta. If convert returns a nil
// header, the page is copied unchanged.
func (r *reencoder) writePage(newMeta *parquet.ColumnMetaData, old *parquet.Page, target columnTarget,
	convert func(*parquet.Page, parquet.Codec, columnTarget) (*parquet.PageHeader, []byte, error),
) error {
	header, body, err := convert(old, newMeta.Codec, target)
	if err != nil && !errors.Is(err, ErrUnsupported) {
		err = fmt.Errorf("%w: %w", ErrUnreadable, err)
	}
	if err != nil {
		return err
	}

	written := old.Raw
	if header == nil {
		header = old.Header
	} else {
		header.CRC, header.Compressed = nil, int32(len(body))
		written = append(header.Append(nil), body...)
	}
	if _, err := r.out.Write(written); err != nil {
		return fmt.Errorf("write page: %w", err)
	}

	r.offset += int64(len(written))
	newMeta.TotalCompressed += int64(len(written))
	newMeta.TotalUncompressed += int64(len(written)) - int64(header.Compressed) + int64(header.Uncompressed)
	return nil
}

// convertDictionary returns the header and body of a dictionary page with converted values.
func (r *reencoder) convertDictionary(old *parquet.Page, c parquet.Codec, target columnTarget) (*parquet.PageHeader, []byte, error) {
	raw, err := r.pool.Decode(c, nil, old.Body, int(old.Header.Uncompressed))
	if err != nil {
		return nil, nil, err
	}
	plain, err := target.toPlain(parquet.Plain, raw, int(old.Header.Dictionary.NumValues))
	if plain == nil || err != nil {
		return nil, nil, err
	}

	header := *old.Header
	header.Uncompressed = int32(len(plain))
	body, err := r.pool.Encode(c, nil, plain)
	return &header, body, err
}

// convertDataPage returns the header and body of a PLAIN-encoded data page without statistics.
// Version 2 pages are left uncompressed.
func (r *reencoder) convertDataPage(old *parquet.Page, c parquet.Codec, target columnTarget) (*parquet.PageHeader, []byte, error) {
	if e := old.Encoding(); e == parquet.RLEDictionary || e == parquet.PlainDictionary {
		return nil, nil, nil
	}

	parts, buffer, err := parquet.SplitPage(old, c, target.ColumnDescriptor, r.pool, r.buffer)
	if err != nil {
		return nil, nil, err
	}
	r.buffer = buffer
	values, err := parquet.CountPresent(old, parts.Def, target.ColumnDescriptor)
	if err != nil {
		return nil, nil, fmt.Errorf("definition levels: %w", err)
	}
	plain, err := target.toPlain(old.Encoding(), parts.Values, values)
	if plain == nil || err != nil {
		return nil, nil, err
	}

	header := *old.Header
	if old.IsV2() {
		data := *old.Header.DataV2
		data.Encoding, data.IsCompressed, data.Statistics = parquet.Plain, new(false), nil
		header.DataV2 = &data
		body := slices.Concat(parts.Rep, parts.Def, plain)
		header.Uncompressed = int32(len(body))
		return &header, body, nil
	}

	data := *old.Header.Data
	data.Encoding, data.Statistics = parquet.Plain, nil
	header.Data = &data
	uncompressed := append(parquet.AppendLevels(nil, parts, target.ColumnDescriptor), plain...)
	header.Uncompressed = int32(len(uncompressed))
	body, err := r.pool.Encode(c, nil, uncompressed)
	return &header, body, err
}

// fixedDeltaTarget returns a columnTarget that decodes the DELTA_BYTE_ARRAY pages of a
// fixed-length column.
func fixedDeltaTarget(width int) columnTarget {
	var decoder parquet.DeltaStrings
	return columnTarget{typ: parquet.FixedLenByteArray, toPlain: func(e parquet.Encoding, values []byte, n int) ([]byte, error) {
		if e != parquet.DeltaByteArray {
			return nil, nil
		}
		decoder.Reset()
		if err := decoder.AppendPrefixed(values, n, width); err != nil {
			return nil, err
		}
		return decoder.AppendFixed([]byte{}), nil
	}}
}

// isFixedDelta reports whether t and e are the only valid combination that arrow-go cannot decode.
func isFixedDelta(t arrowparquet.Type, e arrowparquet.Encoding) bool {
	return t == arrowparquet.Types.FixedLenByteArray && e == arrowparquet.Encodings.DeltaByteArray
}
