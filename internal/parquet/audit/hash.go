package audit

import (
	"math"
	"math/big"

	"github.com/apache/iceberg-go"
	"github.com/zeebo/xxh3"

	"compactor/internal/scalar"
)

// mix is the finalizer of SplitMix64. It is a bijection.
func mix(x uint64) uint64 {
	x = (x ^ x>>30) * 0xbf58476d1ce4e5b9
	x = (x ^ x>>27) * 0x94d049bb133111eb
	return x ^ x>>31
}

// golden is an odd constant that spreads small numbers over all bits.
const golden = 0x9e3779b97f4a7c15

// columnHasher adds the hash of one field to each row.
type columnHasher struct {
	projection
	*lane // shared with the other columns

	laneIndex int
	salt      uint64 // differs for each field and lane
	isKey     bool
	// nulls has the hash of an entry without a stored value, by definition level.
	nulls []uint64
	// inherit, if not nil, replaces the null of a row lineage column.
	inherit func(pos int64) int64

	isCopied   bool     // the field is a variant that is decoded, but left out of the checksum
	window     *window  // nil unless the rows are hashed in windows
	firstRow   int64    // position of the row at index 0 of the lane
	row        int      // the last that has received an entry
	position   uint64   // of that entry within its row
	hashes     []uint64 // of the values of the current page or dictionary
	dictionary *values  // whose hashes are in hashes, or nil
}

func newColumnHasher(p projection, e Entry, lane int, isKey bool) (*columnHasher, error) {
	c := &columnHasher{projection: p, laneIndex: lane, isKey: isKey, salt: mix(uint64(2*p.field.ID+lane+1) * golden)}
	if p.stored != nil && p.stored.isLeaf() && !p.stored.isReadableAs(p.field.Type) {
		return nil, unsupportedf("column %s is not stored as %s", p.field.Name, p.field.Type)
	}

	fill, err := p.fillValue(e)
	if err != nil {
		return nil, err
	}
	for def := range maxDepth + 1 {
		depth := p.depth(uint8(def))
		switch {
		case fill != nil && depth == len(p.steps):
			c.nulls = append(c.nulls, c.hashScalar(fill))
		case isKey:
			c.nulls = append(c.nulls, mix(^c.salt*golden))
		default:
			c.nulls = append(c.nulls, mix((^c.salt+uint64(depth))*golden))
		}
		if depth == len(p.steps) {
			break // Higher levels belong to a sibling or have a value.
		}
	}

	switch p.field.ID {
	case iceberg.LastUpdatedSequenceNumberFieldID:
		c.inherit = func(int64) int64 { return e.Sequence }
	case iceberg.RowIDFieldID:
		if e.FirstRowID != nil {
			c.inherit = func(pos int64) int64 { return *e.FirstRowID + pos }
		}
	}
	return c, nil
}

// fillValue returns the normalized value of a field that the file lacks: that of an identity partition
// field, or else the initial default. Nil stands for null.
func (p *projection) fillValue(e Entry) (any, error) {
	if p.stored != nil || !p.takesDefault {
		return nil, nil
	}

	for _, partition := range e.partitionValues(p.field) {
		if _, identity := partition.Transform.(iceberg.IdentityTransform); identity {
			return partition.value, nil
		}
	}
	fill, isValid := scalar.FromJSON(p.field.Type, p.field.InitialDefault)
	if !isValid || (fill != nil && scalar.Normalize(fill) == nil) {
		return nil, unsupportedf("the initial default of column %s", p.field.Name)
	}
	return scalar.Normalize(fill), nil
}

// forChunk returns a copy of c for the row group of h.
func (c *columnHasher) forChunk(h *rowHasher) *columnHasher {
	out := *c
	out.lane = h.lanes[c.laneIndex]
	out.window = h.window
	out.firstRow = h.firstRow
	out.row = -1
	return &out
}

// add adds the hash of the next entry. Within a row, the order of the entries matters.
func (c *columnHasher) add(rep uint8, hash uint64) {
	if rep == 0 {
		c.row++
		c.position = 0
	} else {
		c.position++
		hash = hashLaterEntry(hash, c.position, rep)
	}
	c.rows[c.row] += hash
}

// hashLaterEntry ties the hash of an entry that continues a row to its place in that row. It does not depend on the earlier
// entries, so the CPU can work on several at once.
func hashLaterEntry(hash, position uint64, rep uint8) uint64 {
	return mix(hash + (position<<8|uint64(rep))*golden)
}

// addNull adds an entry for which the file stores no value.
func (c *columnHasher) addNull(rep, def uint8) {
	if c.inherit != nil {
		c.add(rep, c.hashNumber(c.inherit(c.firstRow+int64(c.row)+1)))
	} else {
		c.add(rep, c.nulls[min(int(def), len(c.nulls)-1)])
	}
}

// addPage adds a batch of the field's own column, or of a sibling if the file lacks the field.
func (c *columnHasher) addPage(leaf *node, p *page) {
	c.makeRoom(p.batchLen())
	if c.stored != nil {
		c.hashValues(p)
		if leaf.rep == 0 && p.present == p.batchLen() {
			c.addFlat(p)
			return
		}
		if leaf.rep == 0 && leaf.def == 1 && p.present > 0 && c.inherit == nil {
			c.addNullable(p)
			return
		}
		if leaf.rep > 0 && c.inherit == nil {
			c.addRepeated(leaf, p)
			return
		}
	}

	present := 0
	for i := range p.batchLen() {
		var rep, def uint8
		if leaf.rep > 0 {
			rep = p.rep[i]
		}
		if leaf.def > 0 {
			def = p.def[i]
		}

		switch {
		case c.stored == nil && rep > c.parent.rep: // A list within the sibling continues.
		case c.stored == nil || def < leaf.def:
			c.addNull(rep, def)
		default:
			c.add(rep, c.hashes[p.valueIndex(present)])
			present++
		}
	}
}

// addFlat is the fast path for a page with exactly one value per row.
func (c *columnHasher) addFlat(p *page) {
	rows := c.rows[c.row+1:][:p.present]
	c.row += p.present
	hashes := c.hashes
	if p.isIndexed {
		for i, index := range p.indices[:len(rows)] {
			rows[i] += hashes[index]
		}
		return
	}
	for i, hash := range hashes[:len(rows)] {
		rows[i] += hash
	}
}

// addNullable is the fast path for a page whose rows have a value at level 1, or a null at level 0. It has no branch
// that depends on the levels, because nulls are hard to predict.
func (c *columnHasher) addNullable(p *page) {
	rows := c.rows[c.row+1:][:len(p.def)]
	c.row += len(rows)
	null, hashes := c.nulls[0], c.hashes
	next, last := 0, p.present-1
	for i, def := range p.def {
		hash := hashes[p.valueIndex(min(next, last))]
		rows[i] += null + (hash-null)*uint64(def)
		next += int(def)
	}
}

// addRepeated is the fast path for a column in a list or a map.
func (c *columnHasher) addRepeated(leaf *node, p *page) {
	present := 0
	hashOf := func(def uint8) uint64 {
		if def < leaf.def {
			return c.nulls[min(int(def), len(c.nulls)-1)]
		}
		present++
		return c.hashes[p.valueIndex(present-1)]
	}

	for i := 0; i < len(p.rep); {
		c.add(p.rep[i], hashOf(p.def[i]))

		var sum uint64
		position := c.position
		for i++; i < len(p.rep) && p.rep[i] != 0; i++ {
			position++
			sum += hashLaterEntry(hashOf(p.def[i]), position, p.rep[i])
		}
		c.position = position
		c.rows[c.row] += sum
	}
}

// hashValues sets hashes for the values of a page. It hashes a dictionary only once.
func (c *columnHasher) hashValues(p *page) {
	if p.isIndexed && c.dictionary == p.values {
		return
	}
	c.dictionary = nil
	if p.isIndexed {
		c.dictionary = p.values
	}

	v, leaf := p.values, c.stored
	if c.window == nil {
		c.spare = resize(c.spare, v.count)
		c.hashes = c.spare
	} else {
		c.hashes = resize(c.hashes, v.count)
	}

	switch {
	case leaf.needsRescaling(c.field.Type):
		for i := range c.hashes {
			// A dictionary can have unused entries, so an inexact value is not an error. It matches no other.
			number, isExact := leaf.rescale(v, i, unitOf(c.field.Type))
			c.hashes[i] = c.hashNumber(number)
			if !isExact {
				c.hashes[i] = c.hashBytes(v.plain(i))
			}
		}
	case leaf.kind == byteStrings:
		for i := range c.hashes {
			c.hashes[i] = c.hashBytes(v.plain(i))
		}
	case leaf.kind == wideDecimals:
		for i := range c.hashes {
			c.hashes[i] = c.hashInt128(toInt128(v.plain(i)))
		}
	case leaf.kind == floats && c.isKey:
		for i := range c.hashes {
			c.hashes[i] = c.hashFloatKey(v.numbers[i])
		}
	default:
		hashes, salt := c.hashes, c.salt
		for i, n := range v.numbers[:len(hashes)] {
			hashes[i] = hashNumber(n, salt)
		}
	}
}

func hashNumber(n int64, salt uint64) uint64      { return mix(uint64(n) ^ salt) }
func (c *columnHasher) hashNumber(n int64) uint64 { return hashNumber(n, c.salt) }

// hashBytes uses a seed only in further lanes, which must be independent of the first. A seed makes the hash slower.
func (c *columnHasher) hashBytes(b []byte) uint64 {
	if c.laneIndex > 0 {
		return xxh3.HashSeed(b, c.salt)
	}
	return mix(xxh3.Hash(b) ^ c.salt)
}

func (c *columnHasher) hashFloatKey(key int64) uint64 {
	if c.isKey && isNaNKey(key) {
		key = math.MaxInt64
	}
	return c.hashNumber(key)
}

// hashInt128 equals hashNumber for a value that fits in 64 bits.
func (c *columnHasher) hashInt128(high int64, low uint64) uint64 {
	if high == int64(low)>>63 {
		return c.hashNumber(int64(low))
	}
	return mix(c.hashNumber(high)*golden + low)
}

// hashScalar returns the hash that a normalized value would have if it were stored.
func (c *columnHasher) hashScalar(v any) uint64 {
	switch v := v.(type) {
	case bool:
		if v {
			return c.hashNumber(1)
		}
		return c.hashNumber(0)
	case float64:
		if c.field.Type.Equals(iceberg.PrimitiveTypes.Float32) {
			v = float64(float32(v))
		}
		return c.hashFloatKey(floatKey(v))
	case string:
		return c.hashBytes([]byte(v))
	case *big.Int:
		return c.hashInt128(toInt128(scalar.EncodeBound(iceberg.DecimalType{}, v)))
	default:
		return c.hashNumber(v.(int64))
	}
}
