package column

import (
	"fmt"

	"compactor/internal/parquet"
)

// ValueVisitor decodes the values of one column chunk, a page at a time.
type ValueVisitor struct {
	decoder decoder
	source  Source
	opts    Options
}

// NewValueVisitor returns a ValueVisitor that converts values from the type stored to the type desc.
func NewValueVisitor(desc, stored parquet.ColumnDescriptor, codec parquet.Codec, c parquet.Conversion, o Options) *ValueVisitor {
	v := &ValueVisitor{source: Source{Chunk: &parquet.Chunk{Codec: codec}, desc: stored}, opts: o}
	v.decoder.start(desc, Input{Source: &v.source, Transform: &Transform{Conversion: c}}, o)
	return v
}

// AddPage calls visit at least once for each non-null value of the chunk's next page. If onlyDictionary
// is set, it instead visits the entries of a dictionary page, whether they are used or not. Values are
// PLAIN-encoded, without a length prefix, and valid only during the call.
func (v *ValueVisitor) AddPage(p parquet.Page, onlyDictionary bool, visit func(plain []byte)) error {
	chunk := v.source.Chunk
	d := &v.decoder
	chunk.Pages = chunk.Pages[:0]
	if err := chunk.Add(p, v.source.desc); err != nil {
		return err
	}
	if err := v.source.checkPageSizes(v.opts); err != nil {
		return err
	}

	if onlyDictionary {
		if chunk.Dictionary == nil {
			return fmt.Errorf("%w: no dictionary page at the offset given in the footer", parquet.ErrCorrupt)
		}
		if err := d.loadDictionary(); err != nil {
			return fmt.Errorf("read dictionary: %w", err)
		}
		for i := range uint32(d.dictionary.len()) {
			visit(d.dictionary.value(i))
		}
	}
	if len(chunk.Pages) == 0 || p.NumValues() == 0 {
		return nil
	}

	if err := d.openPage(&p, rowRange{}); err != nil {
		return err
	}
	return v.visitPage(visit)
}

// visitPage visits the values of the open page. Its rows do not matter, so a batch may end anywhere.
func (v *ValueVisitor) visitPage(visit func(plain []byte)) error {
	d := &v.decoder
	for d.reader.def.Len() > 0 {
		page := d.newPage()
		if err := d.decodeSlots(min(d.reader.def.Len(), batchEntries)); err != nil {
			return err
		}
		for _, slot := range page.slots {
			if slot < nullSlot {
				visit(page.values.value(slot))
			}
		}
	}
	return d.reader.finish()
}
