package column

import (
	"fmt"

	"compactor/internal/limits"
	"compactor/internal/parquet"
)

// batchEntries is the number of values and nulls after which a batch ends with its row. It exceeds the entries of an
// ordinary page, which is therefore one batch.
const batchEntries = 1 << 18

// pageReader is a position in a decompressed data page. It divides the page into batches of whole rows, so that
// the memory for decoding does not grow with the number of entries. DuckDB puts a hundred million entries of a list in
// one page, and they take almost no bytes if they repeat.
type pageReader struct {
	desc     parquet.ColumnDescriptor // as stored
	encoding parquet.Encoding
	rows     rowRange // that have entries in the rest of the page
	rep, def parquet.RLEReader

	// values has the encoded values until hasStarted is set. From then on it has the remaining PLAIN values, unless
	// they are indices.
	values     []byte
	hasStarted bool
	indices    parquet.RLEReader
}

// batch is consecutive entries of a page.
type batch struct {
	entries int
	rows    rowRange
	rep     parquet.RLEReader // at the first entry
}

func newPageReader(p *parquet.Page, parts parquet.PageParts, desc parquet.ColumnDescriptor, rows rowRange) pageReader {
	return pageReader{
		desc: desc, encoding: p.Encoding(), rows: rows, values: parts.Values,
		rep: parquet.NewRLEReader(parts.Rep, parquet.BitWidth(uint32(desc.MaxRep)), p.NumValues()),
		def: parquet.NewRLEReader(parts.Def, parquet.BitWidth(uint32(desc.MaxDef)), p.NumValues()),
	}
}

// hasNext reports whether entries are left.
func (r *pageReader) hasNext() bool { return r.rep.Len() > 0 }

// next moves past the repetition levels of the next batch. The caller must then read or skip its definition levels and
// its values. The last batch has all remaining rows, which its reader must confirm.
func (r *pageReader) next() (b batch, err error) {
	b = batch{entries: r.rep.Len(), rows: r.rows, rep: r.rep}
	if b.entries <= batchEntries {
		r.rep = parquet.RLEReader{}
		return b, nil
	}

	// The first entry belongs to the first row even if it does not start that row.
	var laterRows int
	if err = r.rep.Skip(1); err == nil {
		laterRows, err = r.rep.Count(batchEntries-1, 0)
	}
	if err == nil {
		err = r.rep.SkipUntil(0)
	}
	if err != nil {
		return b, fmt.Errorf("repetition levels: %w", err)
	}

	b.entries -= r.rep.Len()
	if err := limits.ParquetRowValues().Check(int64(b.entries - batchEntries)); err != nil {
		return b, &parquet.UnsupportedError{Rule: parquet.RulePageTooLarge, Detail: err.Error()}
	}
	if !r.hasNext() {
		return b, nil
	}
	b.rows.to = b.rows.from + 1 + int64(laterRows)
	if b.rows.to >= r.rows.to {
		return b, fmt.Errorf("%w: the pages have more rows than the row group", parquet.ErrCorrupt)
	}
	r.rows = rowRange{from: b.rows.to, to: r.rows.to}
	return b, nil
}

// start prepares the values for reading, unless it has before. present is the number of values in the current batch,
// whose definition levels must have been read. It must be positive, because some writers omit even the header of an empty
// stream.
func (r *pageReader) start(present int, codec *parquet.ValueCodec) error {
	if r.hasStarted {
		return nil
	}
	r.hasStarted = true

	ahead := r.def
	later, err := ahead.Count(ahead.Len(), uint32(r.desc.MaxDef))
	if err != nil {
		return fmt.Errorf("definition levels: %w", err)
	}
	present += later

	switch {
	case !r.encoding.IsDictionary():
		r.values, err = codec.Decode(r.values, r.encoding, r.desc, present)
		return err
	case len(r.values) == 0:
		return fmt.Errorf("%w: dictionary-encoded page with value count %d has no data", parquet.ErrCorrupt, present)
	default: // The first byte is the bit width.
		r.indices = parquet.NewRLEReader(r.values[1:], uint(r.values[0]), present)
		r.values = nil
		return nil
	}
}

// readPlain makes dst refer to the next n values, which must not be indices.
func (r *pageReader) readPlain(dst *pool, n int) (err error) {
	dst.reset(r.desc)
	if r.def.Len() > 0 {
		r.values, err = dst.parseLeading(r.values, n)
		return err
	}
	err = dst.parse(r.values, n)
	r.values = nil
	return err
}

// skip moves past the definition levels and the values of a batch. It overwrites scratch.
func (r *pageReader) skip(b batch, codec *parquet.ValueCodec, scratch *pool) error {
	present, err := r.def.Count(b.entries, uint32(r.desc.MaxDef))
	if err != nil {
		return fmt.Errorf("definition levels: %w", err)
	}
	if present == 0 {
		return nil
	}

	if err := r.start(present, codec); err != nil {
		return err
	}
	if r.encoding.IsDictionary() {
		return r.indices.Skip(present)
	}
	return r.readPlain(scratch, present)
}

// finish checks that the batches have used all values.
func (r *pageReader) finish() error {
	if r.hasStarted && len(r.values) > 0 {
		return fmt.Errorf("%w: %d bytes follow the last value of a page", parquet.ErrCorrupt, len(r.values))
	}
	return nil
}
