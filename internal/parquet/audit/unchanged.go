package audit

import (
	"encoding/binary"
	"sync"

	"github.com/parquet-go/parquet-go/format"
	"github.com/zeebo/xxh3"
)

// Unchanged records the pages and column chunks that a rewrite claims to have taken from its inputs as they are.
//
// Their values need not be hashed. A [Hasher] leaves them out of the checksum of the inputs, and records what they look
// like and at which row number they start. [File.Check] leaves a page or a chunk out of the checksum of the outputs
// only if it is the same as the recorded one, in the same column and at the same row number. If a claim is wrong, only
// the outputs have those values in their checksum, so the checksums differ.
//
// The zero value is empty. An Unchanged is safe for concurrent use.
type Unchanged struct {
	mu     sync.Mutex
	pages  map[place]uint64 // digests
	chunks map[place]*copiedChunk
}

// place is where a page or a column chunk starts among the numbered rows of several files.
type place struct {
	field, leaf int32 // leaf counts the columns of a variant, and is otherwise 0
	row         int64
}

func (u *Unchanged) addPage(at place, digest uint64) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.pages == nil {
		u.pages = make(map[place]uint64)
	}
	u.pages[at] = digest
}

func (u *Unchanged) page(at place) (digest uint64, found bool) {
	u.mu.Lock()
	defer u.mu.Unlock()
	digest, found = u.pages[at]
	return digest, found
}

func (u *Unchanged) addChunk(at place, c *copiedChunk) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.chunks == nil {
		u.chunks = make(map[place]*copiedChunk)
	}
	u.chunks[at] = c
}

func (u *Unchanged) chunk(at place) *copiedChunk {
	u.mu.Lock()
	defer u.mu.Unlock()
	return u.chunks[at]
}

// ownHasher returns the hasher of the field that a column stores. It returns nil if there is none, or if the column
// also tells where a missing sibling exists, so that its pages must be decoded.
func (h *rowHasher) ownHasher(leaf *node) *columnHasher {
	if columns := h.columns[leaf.leaf]; len(columns) == 1 && columns[0].stored == leaf {
		return columns[0]
	}
	return nil
}

// pageHasher returns the hasher of a column whose pages can be left out of a checksum, and otherwise nil. The nulls of
// row lineage stand for other values in each file.
func (h *rowHasher) pageHasher(leaf *node) *columnHasher {
	if c := h.ownHasher(leaf); c != nil && h.entry.Unchanged != nil && c.inherit == nil {
		return c
	}
	return nil
}

// recordMoved records a page of an input as unchanged if the rewrite claims to have moved it. It returns the number of
// pages from p on that it has recorded, which need not be decoded.
func (h *rowHasher) recordMoved(p *page, claims RowGroup) (pages int) {
	c := h.pageHasher(p.chunk.leaf)
	rows := p.chunk.rowsOf(p.storedPage)
	if c == nil || rows == 0 {
		return 0
	}
	if !claims.IsMoved(p.body) {
		if d := p.chunk.dictionaryPage; d != nil && p.chunk.leaf.rep == 0 && p.chunk.decoded == 0 && claims.BecamePage != nil && claims.BecamePage(d.body) {
			return h.recordUnique(p)
		}
		return 0
	}
	from := h.firstRow + p.firstRow
	if h.entry.deletedIn(from, from+rows) > 0 {
		return 0
	}

	row := h.firstNumber + p.firstRow - h.entry.deletedIn(h.firstRow, from)
	h.entry.Unchanged.addPage(place{field: int32(c.field.ID), row: row}, p.digest(c))
	c.row += int(rows)
	return 1
}

// skipMoved leaves a batch of an output out of the checksum if recordMoved has recorded the same page at the same place,
// and reports whether it did.
func (h *rowHasher) skipMoved(p *page) bool {
	c := h.pageHasher(p.chunk.leaf)
	if c == nil {
		return false
	}
	if p.isFirstBatch() {
		digest, found := h.entry.Unchanged.page(place{field: int32(c.field.ID), row: h.firstNumber + p.firstRow})
		p.isUnchanged = p.startsRow && found && (digest == p.digest(c) || p.hasUniqueDigest(c, digest))
	}
	if p.isUnchanged {
		c.row += p.batchRows()
	}
	return p.isUnchanged
}

// digest hashes everything that determines the values of a page, without decoding it.
func (p *page) digest(c *columnHasher) uint64 {
	r := p.chunk
	encoding := p.encoding()
	var dictionary uint64
	if isDictionaryEncoding(encoding) {
		encoding = format.RLEDictionary
		dictionary = r.dictionaryDigest()
	}

	v1, v2 := &p.DataPageHeader.V, &p.DataPageHeaderV2.V
	isCompressed := p.Type != format.DataPageV2 || r.isCompressed(v2)
	return hashIntegers(
		int64(xxh3.Hash(p.body)), int64(dictionary), int64(c.layout(r.leaf)), int64(r.codec), int64(p.Type), int64(encoding),
		int64(p.entries()), int64(p.UncompressedPageSize), int64(v1.DefinitionLevelEncoding), int64(v1.RepetitionLevelEncoding),
		int64(v2.RepetitionLevelsByteLength), int64(v2.DefinitionLevelsByteLength), integerOf(isCompressed),
	)
}

// dictionaryDigest hashes the chunk's dictionary page, once. It returns 0 if there is none.
func (r *chunkReader) dictionaryDigest() uint64 {
	if d := r.dictionaryPage; d != nil && r.dictionaryHash == 0 {
		r.dictionaryHash = hashIntegers(int64(xxh3.Hash(d.body)), int64(d.entries()), int64(d.UncompressedPageSize))
	}
	return r.dictionaryHash
}

// layout hashes the parts of a file's schema that give a meaning to the levels and values of leaf, which is the field's
// column or a column of its variant.
func (c *columnHasher) layout(leaf *node) uint64 {
	parts := []int64{int64(leaf.Type.V), int64(leaf.width()), int64(leaf.kind), int64(leaf.def), int64(leaf.rep), int64(xxh3.Hash(c.steps))}
	if leaf != c.stored {
		parts = append(parts, int64(c.stored.shape()))
	} else if leaf.needsRescaling(c.field.Type) {
		parts = append(parts, int64(leaf.timeUnit()))
	}
	return hashIntegers(parts...)
}

// shape hashes the names, levels and variant types of the descendants of n.
func (n *node) shape() uint64 {
	parts := []int64{int64(n.def), int64(n.rep), integerOf(n.isList())}
	if n.isLeaf() {
		id, _ := shreddedType(n)
		scale, _ := n.decimalScale()
		parts = append(parts, int64(id), int64(scale))
	}
	for _, child := range n.children {
		parts = append(parts, int64(xxh3.HashString(child.Name)), int64(child.shape()))
	}
	return hashIntegers(parts...)
}

func hashIntegers(numbers ...int64) uint64 {
	raw := make([]byte, 0, 128)
	for _, n := range numbers {
		raw = binary.LittleEndian.AppendUint64(raw, uint64(n))
	}
	return xxh3.Hash(raw)
}

func integerOf(b bool) int64 {
	if b {
		return 1
	}
	return 0
}
