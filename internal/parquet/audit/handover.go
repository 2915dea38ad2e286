package audit

import (
	"slices"
	"sync"

	"github.com/parquet-go/parquet-go/format"
)

// Handover hashes the chunks of a row group as a rewrite decodes them, and passes on each page that it has decompressed for
// that. The page is then decompressed once instead of twice.
//
// Only the codec's output is shared, and only in one direction. A page is hashed before the rewrite gets it, and the rewrite
// can only ask for the next page, so none of its bugs can reach the checksum. A Handover is safe for concurrent use.
type Handover struct {
	file  File
	group *rowGroup

	mu   sync.Mutex // guards the remaining fields, including the hashes in rows
	rows *rowHasher // without the hashers of the chunks that were opened
	// unfinished counts the opened chunks that were not hashed to their end. Unless it is 0, the hashes are useless.
	unfinished int
}

// NewHandover returns a Handover for a row group that is in memory, or nil if the row group is not hashed at once. It holds
// eight bytes for each row until it is passed to Sum. It uses Index, Loaded and Reserve of rg. A chunk for which Reserve
// fails is left to Sum.
func (h *Hasher) NewHandover(rg RowGroup) *Handover {
	group, found := slices.BinarySearch(h.file.storedIndexes, rg.Index)
	if !found {
		return nil
	}
	o := &Handover{file: *h.file, group: &h.file.footer.RowGroups[group]}
	if o.file.windowRows(o.group) < o.group.Rows {
		return nil
	}
	o.file.loaded = rg.Loaded
	o.file.opts.ReservePages = rg.Reserve
	o.file.opts.ReserveRows = nil

	var err error
	if o.rows, _, err = h.rows.forRowGroup(&o.file, group); err != nil {
		return nil // Sum reports it.
	}
	return o
}

// Open starts to hash the chunk of a leaf column. The caller must close the result. It is nil if the chunk was opened
// before, or if it cannot be passed on.
func (o *Handover) Open(column int) *HandedChunk {
	if column >= len(o.file.leaves) || !o.needs(column) {
		return nil
	}
	reader, err := o.openChunk(o.file.leaves[column])
	if err != nil {
		return nil // Sum reads the chunk again, and reports the error if it recurs.
	}

	o.mu.Lock()
	defer o.mu.Unlock()
	if o.rows == nil || !o.rows.needs(reader.leaf) { // Another caller was faster.
		reader.close()
		return nil
	}
	c := &HandedChunk{handover: o, reader: reader, hashers: o.rows.columns[column]}
	o.rows.columns[column] = nil
	o.unfinished++

	// Other columns are hashed concurrently, so this one needs its own memory for the hashes of its values.
	c.lane = lane{rows: o.rows.lanes[0].rows, spare: reader.spareHashes}
	for _, hasher := range c.hashers {
		hasher.lane = &c.lane
	}
	return c
}

func (o *Handover) needs(column int) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.rows != nil && o.rows.needs(o.file.leaves[column])
}

func (o *Handover) openChunk(leaf *node) (_ *chunkReader, err error) {
	defer recoverAsCorrupt(&err)
	meta := &o.group.Columns[leaf.leaf].Meta
	if _, isLoaded := o.file.inMemory(meta.start(), meta.Size); !isLoaded || meta.Codec == format.Uncompressed {
		return nil, unsupportedf("the chunk has nothing to pass on")
	}

	reader, err := o.file.openChunk(o.group, leaf)
	if err != nil {
		return nil, err
	}
	if err := reader.decodeDictionary(); err != nil {
		reader.close()
		return nil, err
	}
	return reader, nil
}

// take ends the use of o, which may be nil. It returns a rowHasher that needs only the chunks that were not opened, or nil
// if the row group must be hashed from the start.
func (o *Handover) take() *rowHasher {
	if o == nil {
		return nil
	}
	o.mu.Lock()
	defer o.mu.Unlock()

	rows := o.rows
	o.rows = nil
	if o.unfinished > 0 {
		return nil
	}
	return rows
}

// HandedChunk is a column chunk that is being hashed. It is not safe for concurrent use.
type HandedChunk struct {
	handover *Handover
	reader   *chunkReader
	hashers  []*columnHasher
	lane     lane

	isAtEnd bool
	err     error // Sum meets it again, and reports it
}

// AppendDictionary appends the content of the dictionary page to dst, and also returns that page's stored bytes. It passes
// on a copy, because later pages are hashed by the original.
func (c *HandedChunk) AppendDictionary(dst []byte) (stored, content []byte) {
	page := c.reader.dictionaryPage
	if page == nil {
		return nil, nil
	}
	return page.body, append(dst, c.reader.dictionaryData[:page.UncompressedPageSize]...)
}

// Next hashes the next data page. It returns the page's stored bytes and the output of the codec, which is valid until the
// next call. Both are nil after the last page, and after an error.
func (c *HandedChunk) Next() (stored, content []byte) {
	if c.isAtEnd || c.err != nil {
		return nil, nil
	}

	c.reader.content = nil
	p, err := c.hashPage()
	c.err = err
	c.isAtEnd = p == nil && err == nil
	if p == nil {
		return nil, nil
	}
	return p.body, slices.Clip(c.reader.content)
}

// hashPage hashes all batches of the next page, and returns the last. It returns nil at the end of the chunk.
func (c *HandedChunk) hashPage() (_ *page, err error) {
	defer recoverAsCorrupt(&err)
	for {
		p, err := c.reader.next()
		if p == nil {
			return nil, err
		}
		c.addBatch(p)
		if p.isLastBatch() {
			return p, nil
		}
	}
}

func (c *HandedChunk) addBatch(p *page) {
	c.handover.mu.Lock()
	defer c.handover.mu.Unlock()
	for _, hasher := range c.hashers {
		hasher.addPage(c.reader.leaf, p)
	}
}

// Close hashes the remaining pages, and releases the chunk's memory.
func (c *HandedChunk) Close() {
	for !c.isAtEnd && c.err == nil {
		c.Next()
	}

	c.reader.spareHashes = c.lane.spare
	c.reader.close()

	c.handover.mu.Lock()
	defer c.handover.mu.Unlock()
	if c.isAtEnd {
		c.handover.unfinished--
	}
}
