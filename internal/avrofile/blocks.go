package avrofile

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"maps"
	"sync"

	"github.com/klauspost/compress/flate"
	"github.com/twmb/avro"
	"github.com/twmb/avro/ocf"
)

// Package ocf compiles the schema for every file and allocates a compressor or decompressor for
// every block, which costs far more than the records of a small file. The code here reuses both.

const (
	magic     = "Obj\x01"
	schemaKey = "avro.schema"
	codecKey  = "avro.codec"
	// maxBlockBytes limits a block before and after decompression, as package ocf does.
	maxBlockBytes = 64 << 20
	// maxPooledBytes keeps unusually large buffers from being retained.
	maxPooledBytes = 1 << 20
)

var headerSchema = avro.MustParse(`{"type": "map", "values": "bytes"}`)

// Header is the start of an Avro file.
type Header struct {
	Metadata map[string][]byte
	size     int // bytes before the first sync marker
}

// PeekHeader returns the header of an Avro file and a reader of the whole file.
func PeekHeader(in io.Reader) (Header, io.Reader, error) {
	var start bytes.Buffer
	for size := 8 << 10; ; size *= 4 {
		start.Grow(size + bytes.MinRead)
		n, err := start.ReadFrom(io.LimitReader(in, int64(size)))
		if err != nil {
			return Header{}, nil, fmt.Errorf("read Avro header: %w", err)
		}
		body, isAvro := bytes.CutPrefix(start.Bytes(), []byte(magic))
		if !isAvro {
			return Header{}, nil, errors.New("not an Avro file")
		}

		var metadata map[string][]byte
		rest, err := headerSchema.Decode(body, &metadata)
		if err == nil {
			return Header{Metadata: metadata, size: start.Len() - len(rest)}, io.MultiReader(&start, in), nil
		}
		if n < int64(size) {
			return Header{}, nil, fmt.Errorf("decode Avro header: %w", err)
		}
	}
}

// Schema returns the JSON schema of the file's records.
func (h Header) Schema() []byte { return h.Metadata[schemaKey] }

// ReplaceSchema returns a copy of the file that has the header h, with another schema and the same blocks.
func (h Header) ReplaceSchema(file, schema []byte) ([]byte, error) {
	metadata := maps.Clone(h.Metadata)
	metadata[schemaKey] = schema
	header, err := headerSchema.AppendEncode([]byte(magic), metadata)
	if err != nil {
		return nil, fmt.Errorf("encode Avro header: %w", err)
	}
	return append(header, file[h.size:]...), nil
}

// HasCommonCodec reports whether ReadRecords supports the file's compression.
func (h Header) HasCommonCodec() bool {
	codec, declared := h.Metadata[codecKey]
	return !declared || string(codec) == "null" || string(codec) == "deflate" || string(codec) == "snappy"
}

// ReadRecords calls decode for each record of the file that PeekHeader returned with h. decode
// consumes one record, which must not be empty, and returns the rest of data. It must not retain
// data. Its first error ends the reading and is returned.
func (h Header) ReadRecords(file io.Reader, decode func(data []byte) ([]byte, error)) error {
	r := blockReaders.Get().(*blockReader)
	defer r.release()
	r.in.Reset(file)
	r.codec = string(h.Metadata[codecKey])

	_, err := r.in.Discard(h.size)
	if err == nil {
		_, err = io.ReadFull(r.in, r.marker[:])
	}
	if err != nil {
		return fmt.Errorf("read Avro header: %w", unexpectedEOF(err))
	}

	for {
		count, err := binary.ReadVarint(r.in)
		if err == io.EOF { //nolint:errorlint // A wrapped EOF is a broken connection, not the end of the file.
			return nil
		}
		var data []byte
		if err == nil {
			data, err = r.readBlock(count)
		}
		if err != nil {
			return fmt.Errorf("read Avro block: %w", unexpectedEOF(err))
		}

		for range count {
			if data, err = decode(data); err != nil {
				return err
			}
		}
		if count < 0 || len(data) > 0 {
			return fmt.Errorf("read Avro block: %d bytes remain after its %d records", len(data), count)
		}
	}
}

func unexpectedEOF(err error) error {
	if err == io.EOF { //nolint:errorlint // A wrapped EOF already says what failed.
		return io.ErrUnexpectedEOF
	}
	return err
}

// blockReader holds the buffers for reading one file.
type blockReader struct {
	in            *bufio.Reader
	codec         string
	marker        [16]byte
	inflater      io.Reader
	stored, plain bytes.Buffer
}

var blockReaders = sync.Pool{New: func() any {
	return &blockReader{in: bufio.NewReader(nil), inflater: flate.NewReader(bytes.NewReader(nil))}
}}

func (r *blockReader) release() {
	r.in.Reset(nil)
	if r.stored.Cap()+r.plain.Cap() <= maxPooledBytes {
		blockReaders.Put(r)
	}
}

// readBlock returns the decompressed contents of a block whose record count has been read.
//
//nolint:wrapcheck // The caller adds the context.
func (r *blockReader) readBlock(count int64) ([]byte, error) {
	size, err := binary.ReadVarint(r.in)
	if err != nil {
		return nil, err
	}
	if size < 0 || size > maxBlockBytes {
		return nil, fmt.Errorf("invalid size %d", size)
	}

	r.stored.Reset()
	if _, err := io.CopyN(&r.stored, r.in, size+int64(len(r.marker))); err != nil {
		return nil, err
	}
	stored, marked := bytes.CutSuffix(r.stored.Bytes(), r.marker[:])
	switch {
	case !marked:
		return nil, errors.New("sync marker mismatch")
	case count == 0 && size == 0:
		return stored, nil
	case r.codec == "deflate":
		return r.inflate(stored)
	case r.codec == "snappy":
		return ocf.SnappyCodec().(ocf.BoundedDecompressor).DecompressBounded(stored, maxBlockBytes)
	default:
		return stored, nil
	}
}

func (r *blockReader) inflate(stored []byte) ([]byte, error) {
	r.plain.Reset()
	err := r.inflater.(flate.Resetter).Reset(bytes.NewReader(stored), nil)
	if err == nil {
		_, err = r.plain.ReadFrom(io.LimitReader(r.inflater, maxBlockBytes+1))
	}
	if err != nil {
		return nil, fmt.Errorf("decompress: %w", err)
	}
	if r.plain.Len() > maxBlockBytes {
		return nil, fmt.Errorf("decompress: more than %d bytes", maxBlockBytes)
	}
	return r.plain.Bytes(), nil
}

// DeflateCodec returns Avro's deflate codec with compressors that are shared between files.
func DeflateCodec() ocf.Codec { return pooledDeflate{ocf.DeflateCodec(flate.DefaultCompression)} }

type pooledDeflate struct{ ocf.Codec }

var deflaters = sync.Pool{New: func() any {
	w, _ := flate.NewWriter(io.Discard, flate.DefaultCompression) // Only an invalid level fails.
	return w
}}

func (pooledDeflate) Compress(block []byte) ([]byte, error) {
	w := deflaters.Get().(*flate.Writer)
	defer deflaters.Put(w)

	var out bytes.Buffer
	w.Reset(&out)
	_, err := w.Write(block)
	if err = errors.Join(err, w.Close()); err != nil {
		return nil, fmt.Errorf("compress Avro block: %w", err)
	}
	return out.Bytes(), nil
}
