package snapshot

import (
	"encoding/binary"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/twmb/avro"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parquet/rowsort"
)

// spillFile is an append-only temporary file. It is safe for concurrent use.
type spillFile struct {
	file rowsort.File
	size atomic.Int64
}

// extent is a range of bytes in a spillFile.
type extent struct{ offset, size int64 }

func newSpillFile(dir string) (*spillFile, error) {
	file, err := rowsort.TempFiles(dir)()
	return &spillFile{file: file}, spillError(err)
}

func spillError(err error) error {
	if err == nil {
		return nil
	}
	return fmt.Errorf("keep the table's file list in a temporary file (check --temp-dir): %w", err)
}

func (s *spillFile) write(data []byte) (extent, error) {
	size := int64(len(data))
	at := extent{s.size.Add(size) - size, size}
	_, err := s.file.WriteAt(data, at.offset)
	return at, spillError(err)
}

// read returns the bytes of an extent. It reuses buffer, which may be nil.
func (s *spillFile) read(at extent, buffer []byte) ([]byte, error) {
	buffer = slices.Grow(buffer[:0], int(at.size))[:at.size]

	_, err := s.file.ReadAt(buffer, at.offset)
	return buffer, spillError(err)
}

func (s *spillFile) close() error { return spillError(s.file.Close()) }

// block holds up to blockEntries entries of one manifest. Headers are stored separately, so that a batch
// can pass over the entries of other batches without decoding them.
type block struct{ headers, bodies extent }

const blockEntries = 1024

// entryKind determines how an entry is assigned to batches.
type entryKind byte

const (
	kindData       entryKind = iota
	kindPositions            // a position delete file or deletion vector
	kindEquality             // an equality delete file
	kindUnreadable           // a position delete file whose references are unknown
)

// header is the part of an entry that decides which batches load it.
type header struct {
	kind      entryKind
	partition uint32 // position in index.partitions
	sequence  int64
	body      extent
	// paths are the data files that position deletes reference. If there are none, and for all other
	// kinds, the only element is the file's own path.
	paths []manifest.PathHash
}

func (h *header) appendTo(out []byte) []byte {
	out = append(out, byte(h.kind))
	out = binary.LittleEndian.AppendUint32(out, h.partition)
	out = binary.LittleEndian.AppendUint64(out, uint64(h.sequence))
	out = binary.LittleEndian.AppendUint32(out, uint32(h.body.size))
	out = binary.LittleEndian.AppendUint32(out, uint32(len(h.paths)))
	for _, path := range h.paths {
		out = binary.LittleEndian.AppendUint64(out, uint64(path))
	}
	return out
}

// advance replaces h with the header that follows it, and returns the remaining input.
func (h *header) advance(in []byte) []byte {
	h.kind = entryKind(in[0])
	h.partition = binary.LittleEndian.Uint32(in[1:])
	h.sequence = int64(binary.LittleEndian.Uint64(in[5:]))
	h.body = extent{h.body.offset + h.body.size, int64(binary.LittleEndian.Uint32(in[13:]))}
	count := binary.LittleEndian.Uint32(in[17:])

	in = in[21:]
	h.paths = h.paths[:0]
	for range count {
		in, h.paths = in[8:], append(h.paths, manifest.PathHash(binary.LittleEndian.Uint64(in)))
	}
	return in
}

var headerBuffers = sync.Pool{New: func() any { return new([]byte) }}

// headers yields the headers of blocks. Each is valid only until the next one.
func (s *spillFile) headers(blocks ...*block) iter.Seq2[*header, error] {
	return func(yield func(*header, error) bool) {
		buffer := headerBuffers.Get().(*[]byte)
		defer headerBuffers.Put(buffer)
		for _, b := range blocks {
			var err error
			if *buffer, err = s.read(b.headers, *buffer); err != nil {
				yield(nil, err)
				return
			}

			h := header{body: extent{offset: b.bodies.offset}}
			for rest := *buffer; len(rest) > 0; {
				rest = h.advance(rest)
				if !yield(&h, nil) {
					return
				}
			}
		}
	}
}

var bodySchema = avro.MustParse(`{"type": "record", "name": "body", "fields": [
	{"name": "file", "type": ` + manifest.SlimRecordSchema + `},
	{"name": "file_sequence", "type": "long"},
	{"name": "snapshot_id", "type": "long"},
	{"name": "position", "type": "long"},
	{"name": "bounded", "type": "boolean"},
	{"name": "low_path", "type": "bytes"},
	{"name": "high_path", "type": "bytes"},
	{"name": "presumed_target", "type": "bytes"},
	{"name": "metrics_loaded", "type": "boolean"},
	{"name": "extra_metrics", "type": "boolean"},
	{"name": "no_nans", "type": "boolean"},
	{"name": "nans", "type": {"type": "array", "items": "long"}},
	{"name": "ranges", "type": {"type": "array", "items": {"type": "record", "name": "key_range", "fields": [
		{"name": "low", "type": "bytes"},
		{"name": "high", "type": "bytes"},
		{"name": "known", "type": "boolean"},
		{"name": "tight", "type": "boolean"}
	]}}}
]}`)

// body holds the fields of an Entry that are not in its header.
//
// The planner has a second encoding of entries, for other processes. This one never leaves the process, so it
// is compact, is not validated, and refers to the index for partition values.
type body struct {
	File          manifest.SlimRecord `avro:"file"`
	FileSequence  int64               `avro:"file_sequence"`
	SnapshotID    int64               `avro:"snapshot_id"`
	Position      int64               `avro:"position"`
	Bounded       bool                `avro:"bounded"`
	LowPath       []byte              `avro:"low_path"`
	HighPath      []byte              `avro:"high_path"`
	Presumed      []byte              `avro:"presumed_target"`
	MetricsLoaded bool                `avro:"metrics_loaded"`
	ExtraMetrics  bool                `avro:"extra_metrics"`
	NoNaNs        bool                `avro:"no_nans"` // all counts are known to be 0
	NaNs          []int64             `avro:"nans"`    // otherwise, pairs of field ID and count
	Ranges        []bodyRange         `avro:"ranges"`
}

type bodyRange struct {
	Low   []byte `avro:"low"`
	High  []byte `avro:"high"`
	Known bool   `avro:"known"`
	Tight bool   `avro:"tight"`
}

// indexedEntry is an entry with its header.
type indexedEntry struct {
	header
	entry *Entry
}
