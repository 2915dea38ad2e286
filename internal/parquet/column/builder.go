package column

import (
	"math"

	"compactor/internal/parquet"
)

const (
	// pendingBytes is the size of decoded rows at which they are encoded.
	pendingBytes = 8 << 20
	// maxPendingBytes bounds decoded rows if no page ends at a row boundary.
	maxPendingBytes = 4 * parquet.MaxPageBytes
	// minMovedPercent is the part of the input bytes that must be movable for any page to be moved.
	// A moved page ends dictionary encoding, which is not worth it for a few pages.
	minMovedPercent = 25
	// maxMovedDictionaryPercent is the largest part of a chunk that its dictionary may take if it is
	// moved. A larger dictionary often costs more than it saves.
	maxMovedDictionaryPercent = 25
)

// Build concatenates the selected rows of the inputs into one chunk, without modifying the inputs.
// It moves the pages that are complete, large enough and have a suitable codec and encoding, unless a dictionary or a higher
// compression level makes them much smaller, and encodes the rest. The decisions are those of the column's previous chunks.
//
// Only if there are several inputs, the error may be ErrExpanded. A single input keeps a dictionary that it
// depends on, even if that exceeds Options.DictionaryBytes.
func Build(desc parquet.ColumnDescriptor, inputs []Input, decisions *Decisions, o Options) (*Output, error) {
	release := o.reservePages(decodingBytes(inputs...))
	defer release()

	var rows int64
	for _, in := range inputs {
		rows += in.Rows.Len()
	}
	limit := limitOfInputs(inputs, o)
	decisions.begin(rows, limit.compressed)
	if len(inputs) > 1 && !o.MayExpand {
		return build(desc, inputs, decisions, o, limit)
	}
	return encodeWithin(limit, decisions, o, func(limit expansionLimit, o Options) (*Output, error) {
		return build(desc, inputs, decisions, o, limit)
	})
}

func build(desc parquet.ColumnDescriptor, inputs []Input, decisions *Decisions, o Options, limit expansionLimit) (*Output, error) {
	movable := withUniquePages(inputs, o)
	plan := planMoves(movable, o)
	isWeak, err := plan.hasWeakCompression(movable, o)
	if err != nil {
		return nil, err
	}
	if isWeak || plan.movedBytes == 0 {
		plan = withoutMoves(inputs)
		return plan.execute(desc, inputs, decisions, o, limit)
	}

	if plan.movesValues {
		if out, err := tryEncoding(desc, movable, decisions, o); out != nil || err != nil {
			return out, err
		}
	}
	return plan.execute(desc, movable, decisions, o, limit)
}

// execute builds a chunk from the inputs that the plan was made for.
func (p *movePlan) execute(desc parquet.ColumnDescriptor, inputs []Input, decisions *Decisions, o Options, limit expansionLimit) (*Output, error) {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)
	scratch.pending.desc = desc
	scratch.pending.encoding = parquet.Plain
	scratch.pending.Reset()

	chunk := newChunkWriter(desc, decisions, o, scratch)
	chunk.limit = limit
	b := builder{desc: desc, scratch: scratch, chunk: chunk, encoder: newEncoder(chunk)}
	b.encoder.needsDictionary = p.isTrial
	if p.dictionary {
		if err := chunk.moveDictionary(inputs[0].Source.Chunk); err != nil {
			return nil, inputs[0].annotate(err)
		}
	}

	for i, in := range inputs {
		// Most trials fail at their first rows. The pages are then moved, and need not be decompressed for anyone.
		if p.isTrial && chunk.out.Rows == 0 {
			in.OpenContents = nil
		}
		if err := b.add(in, p.pages[i]); err != nil {
			return nil, in.annotate(err)
		}
	}
	if err := b.flush(); err != nil {
		return nil, err
	}
	return b.encoder.finish()
}

// Encode encodes all rows of a vector as one chunk. The decisions are as for Build.
func Encode(v *Vector, decisions *Decisions, o Options) (*Output, error) {
	scratch := o.Buffers.get()
	defer o.Buffers.put(scratch)

	decisions.begin(int64(len(v.slots)), int64(len(v.values.data)))
	return encodeWithin(limitOfVector(v, o), decisions, o, func(limit expansionLimit, o Options) (*Output, error) {
		e := newEncoder(newChunkWriter(v.desc, decisions, o, scratch))
		e.chunk.limit = limit
		if err := e.encode(v); err != nil {
			return nil, err
		}
		return e.finish()
	})
}

// movePlan lists the pages that bypass decoding and encoding.
type movePlan struct {
	pages      [][]bool // by input and page; nil if none of an input's pages is moved
	dictionary bool     // the only input is moved entirely, with its dictionary

	movedBytes  int64
	movesValues bool // a moved page does not use a dictionary
	isTrial     bool // see tryEncoding
}

func withoutMoves(inputs []Input) movePlan {
	return movePlan{pages: make([][]bool, len(inputs))}
}

func planMoves(inputs []Input, o Options) movePlan {
	plan := withoutMoves(inputs)
	plan.dictionary = len(inputs) == 1 && canMoveWithDictionary(inputs[0], o)

	var selectedBytes int64
	for i, in := range inputs {
		if in.Source == nil || in.Transform != nil || in.Source.splitsRows() {
			continue
		}

		chunk := in.Source.Chunk
		for n, rows := range in.Source.pageRows {
			if in.Rows.count(rows.from, rows.to) == 0 {
				continue
			}
			p := &chunk.Pages[n]
			selectedBytes += int64(len(p.Raw))
			selfContained := in.Rows.includesAll(rows) && !p.Encoding().IsDictionary()
			isMovable := selfContained && !isSmall(p, o) && in.Source.suitsOutput(p, o)
			if !plan.dictionary && !isMovable {
				continue
			}

			if plan.pages[i] == nil {
				plan.pages[i] = make([]bool, len(chunk.Pages))
			}
			plan.pages[i][n] = true
			plan.movesValues = plan.movesValues || selfContained
			plan.movedBytes += int64(len(p.Raw))
		}
	}

	if 100*plan.movedBytes < minMovedPercent*selectedBytes {
		return withoutMoves(inputs)
	}
	return plan
}

// suitsOutput reports whether a page of the source has the form that the output's pages must have.
func (s *Source) suitsOutput(p *parquet.Page, o Options) bool {
	// DuckDB packs deltas in miniblocks of 256 values, and arrow-rs fails to skip rows in such a page. The output's
	// page index makes DataFusion skip rows, even if it read every row of the input.
	if p.Encoding() == parquet.DeltaBinaryPacked {
		return false
	}
	return s.Chunk.Codec == o.Codec && o.allowsPage(s.desc, p.Header.Type, p.Encoding())
}

// isSmall reports whether a page should be merged with its neighbors.
func isSmall(p *parquet.Page, o Options) bool {
	return len(p.Raw) < o.SmallPageBytes && p.NumValues() < o.PageRows && int(p.Header.Uncompressed) < o.PageBytes
}

// canMoveWithDictionary reports whether an input has a dictionary and is a good chunk on its own.
// A chunk with deleted rows never qualifies, because its dictionary would retain their values.
func canMoveWithDictionary(in Input, o Options) bool {
	if !in.isUnchanged() || in.Source.Chunk.Dictionary == nil || in.Source.splitsRows() {
		return false
	}

	chunk := in.Source.Chunk
	size := len(chunk.Dictionary.Raw)
	smallPages := 0
	fellBack := false
	for n := range chunk.Pages {
		p := &chunk.Pages[n]
		if !in.Source.suitsOutput(p, o) {
			return false
		}
		if p.Encoding().IsDictionary() && fellBack {
			return false // See encoder.closeDictionary.
		}
		fellBack = !p.Encoding().IsDictionary()
		size += len(p.Raw)
		if isSmall(p, o) {
			smallPages++
		}
	}
	return 2*smallPages <= len(chunk.Pages)+1 && 100*len(chunk.Dictionary.Raw) <= maxMovedDictionaryPercent*size
}

// builder routes each input page either to the chunk writer or through the decoder and encoder.
type builder struct {
	desc    parquet.ColumnDescriptor
	scratch *buffers
	encoder *encoder
	chunk   *chunkWriter

	splitsRows bool // a row of the current input spans pages
}

// add appends the selected rows of an input. moved marks the pages to move.
func (b *builder) add(in Input, moved []bool) error {
	if in.Transform != nil {
		b.chunk.out.Counts.ChunksConverted++
	}
	b.splitsRows = in.Source != nil && in.Source.splitsRows()
	b.scratch.pending.dictionary = nil // Another part of the same chunk may have copied only some values.
	decoder := &b.scratch.decoder
	if moved == nil {
		return decoder.decodeAll(b.desc, in, b.chunk.opts, b.addDecoded)
	}

	// Stored statistics include deleted rows, and writers disagree on whether an empty list counts
	// as a null. In those cases a moved page is decoded too, to compute its statistics.
	trusted := in.isUnchanged() && !in.Summary.Unknown && b.desc.MaxRep == 0
	unread := in.Summary

	decoder.start(b.desc, in, b.chunk.opts)
	for n, rows := range in.Source.pageRows {
		if in.Rows.count(rows.from, rows.to) == 0 {
			continue
		}
		if moved[n] && trusted {
			if err := b.move(in, n, in.pageSummary(b.desc, n)); err != nil {
				return err
			}
			continue
		}

		var summary parquet.Summary
		err := decoder.decodePage(in.Source.Chunk.Pages[n], rows, func(page *Vector) error {
			if moved[n] {
				summary = parquet.MergeSummaries(b.desc, summary, b.encoder.summarize(page))
				return nil
			}
			unread.Nulls -= int64(len(page.slots) - len(b.scratch.page.withoutNulls(page.slots, page.hasNulls)))
			return b.addDecoded(page)
		})
		if err == nil && moved[n] {
			err = b.move(in, n, summary)
		}
		if err != nil {
			return err
		}
	}

	if trusted {
		return b.chunk.recordUnread(unread)
	}
	return nil
}

// move appends page n of an input after all pending rows.
func (b *builder) move(in Input, n int, summary parquet.Summary) error {
	// A dictionary would serve only the pending rows, which may be too few to judge the column by.
	if b.scratch.pending.Entries() < int64(b.chunk.opts.PageRows) {
		b.encoder.closeDictionary()
	}
	if err := b.flush(); err != nil {
		return err
	}
	b.encoder.closeDictionary()

	rows := in.Source.pageRows[n]
	return b.chunk.movePage(&in.Source.Chunk.Pages[n], rows.to-rows.from, summary)
}

// addDecoded adds a decoded page to the pending rows. It encodes a large page without copying it.
func (b *builder) addDecoded(page *Vector) error {
	switch size := b.scratch.pending.Size(); {
	case len(page.slots) == 0:
		return nil
	case len(page.values.data) >= pendingBytes && !b.splitsRows:
		if err := b.flush(); err != nil {
			return err
		}
		return b.encoder.encode(page)
	case size >= pendingBytes && page.startsRow(0):
		if err := b.flush(); err != nil {
			return err
		}
	case size > maxPendingBytes:
		return ErrTooLarge
	}

	return b.scratch.pending.append(page, &b.scratch.used, math.MaxInt64)
}

// flush encodes the pending rows.
func (b *builder) flush() error {
	defer b.scratch.pending.Reset()
	return b.encoder.encode(b.scratch.pending)
}
