package column

import (
	"fmt"

	"compactor/internal/parquet"
)

// VisitValues calls visit for each non-null value of a column chunk. Values are PLAIN-encoded, without
// the length prefix of byte arrays, and valid only during the call. An error is a
// parquet.UnsupportedError or wraps parquet.ErrCorrupt.
func VisitValues(open Opener, rowGroup, column int, visit func(value []byte)) error {
	return decode(open, rowGroup, column, func(e *batch) error {
		for i := range e.values {
			visit(e.value(i))
		}
		return nil
	})
}

// VisitDictionaryValues is like VisitValues but visits the entries of the chunk's dictionary page.
func VisitDictionaryValues(c *parquet.Chunk, desc parquet.ColumnDescriptor, codecs *parquet.CodecPool, visit func(value []byte)) error {
	var d decoder
	d.start(desc, Input{Source: &Source{Chunk: c, desc: desc}}, codecs)
	if err := d.loadDictionary(); err != nil {
		return fmt.Errorf("read dictionary: %w", err)
	}

	for i := range uint32(d.dictionary.len()) {
		visit(d.dictionary.value(i))
	}
	return nil
}
