package audit

import (
	"cmp"
	"context"

	"github.com/apache/iceberg-go"
)

// cursor reads the entries of a column one at a time. At the end, its levels are zero.
type cursor struct {
	reader         *chunkReader
	page           *page // nil at the end
	entry, present int
	rep, def       uint8
}

// value returns the current entry's value in PLAIN encoding, or false if it has none.
func (c *cursor) value() ([]byte, bool) {
	if c.page == nil || c.def < c.reader.leaf.def {
		return nil, false
	}
	return c.page.values.plain(c.page.valueIndex(c.present)), true
}

func (c *cursor) advance() error {
	if c.page == nil {
		return corruptf("the columns have different lengths")
	}
	c.entry++
	if c.def == c.reader.leaf.def {
		c.present++
	}
	return c.settle()
}

// settle moves to the next page if necessary, and sets the levels.
func (c *cursor) settle() (err error) {
	for c.rep, c.def = 0, 0; c.page == nil || c.entry == c.page.batchLen(); c.entry, c.present = 0, 0 {
		if c.page, err = c.reader.next(); c.page == nil {
			return err
		}
	}
	if len(c.page.rep) > 0 {
		c.rep = c.page.rep[c.entry]
	}
	if len(c.page.def) > 0 {
		c.def = c.page.def[c.entry]
	}
	return nil
}

// openCursors returns a cursor at the first entry of each leaf. Unless it fails, the caller must call closeAll.
func (f *File) openCursors(g *rowGroup, leaves []*node) (cursors []cursor, closeAll func(), err error) {
	closeAll = func() {
		for _, c := range cursors {
			c.reader.close()
		}
	}

	for _, leaf := range leaves {
		var reader *chunkReader
		if reader, err = f.openChunk(g, leaf); err == nil {
			cursors = append(cursors, cursor{reader: reader})
			err = cursors[len(cursors)-1].settle()
		}
		if err != nil {
			closeAll()
			return nil, nil, leaf.annotate(err)
		}
	}
	return cursors, closeAll, nil
}

// Pairs calls visit for every row with the values of a top-level string column and a top-level long column,
// such as those of position deletes. A null is an error.
func (f *File) Pairs(ctx context.Context, stringID, longID int, visit func(string, int64)) (err error) {
	defer recoverAsCorrupt(&err)
	leaves := []*node{f.root.childWithID(stringID), f.root.childWithID(longID)}
	for i, t := range []iceberg.Type{iceberg.PrimitiveTypes.String, iceberg.PrimitiveTypes.Int64} {
		if n := leaves[i]; n == nil || !n.isLeaf() || n.rep > 0 || !n.isReadableAs(t) {
			return corruptf("missing column of type %s", t)
		}
	}

	for i := range f.footer.RowGroups {
		g := &f.footer.RowGroups[i]
		if err := cmp.Or(context.Cause(ctx), f.prefetchChunks(g, leaves)); err != nil {
			return err
		}
		if err := f.visitPairs(g, leaves, visit); err != nil {
			return err
		}
	}
	return nil
}

func (f *File) visitPairs(g *rowGroup, leaves []*node, visit func(string, int64)) error {
	cursors, closeAll, err := f.openCursors(g, leaves)
	if err != nil {
		return err
	}
	defer closeAll()

	var text string
	for texts, numbers := &cursors[0], &cursors[1]; texts.page != nil || numbers.page != nil; {
		plain, hasText := texts.value()
		if _, hasNumber := numbers.value(); !hasText || !hasNumber {
			return corruptf("null or missing values")
		}
		if string(plain) != text { // Strings usually repeat, so avoid allocating.
			text = string(plain)
		}

		visit(text, numbers.page.values.numbers[numbers.page.valueIndex(numbers.present)])
		if err := cmp.Or(texts.advance(), numbers.advance()); err != nil {
			return err
		}
	}
	return nil
}
