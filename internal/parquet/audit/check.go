package audit

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
)

// Entry is what a table says about a file.
type Entry struct {
	// File is the manifest entry. It is nil for a file that no manifest lists.
	File iceberg.DataFile
	// Spec is the partition spec of a data file, and otherwise nil.
	Spec *iceberg.PartitionSpec
	// SortKeys is the order that the rows must have, if any.
	SortKeys []SortKey
	// FirstRowID and Sequence are inherited by rows without row lineage. FirstRowID may be nil.
	FirstRowID *int64
	Sequence   int64

	// Deleted, if not nil, has the rows that a Checksum omits.
	Deleted RowSet
	// Numbering, if not nil, makes a Checksum depend on the order of the rows.
	Numbering *Numbering
	// Unchanged, if not nil, has the pages and chunks that a Checksum omits. A Hasher adds to it, and Check looks them
	// up, for a file without deleted rows. It requires a Numbering without Translate.
	Unchanged *Unchanged
	// Copies lists the ranges that the object store has copied into the file, in order. A Checksum omits the chunks
	// that Unchanged and Copies show to be copied. Check still decodes them.
	Copies []Copy
}

// Subject is a kind of metadata.
type Subject int

// The subjects of a Mismatch.
const (
	RecordCount  Subject = iota // of the entry
	Bounds                      // of a column in the entry
	Counts                      // of a column's values, nulls and NaNs in the entry
	Partition                   // of the entry
	SplitOffsets                // of the entry
	SortOrder                   // of the entry or of a row group
	Index                       // statistics, page indexes and Bloom filters in the file, and the bounds of a geometry or a variant
	Format                      // violations of the Parquet format that readers tolerate
)

// Mismatch is metadata that the rows contradict.
type Mismatch struct {
	Subject Subject
	// Detail names the metadata, such as "bounds for column id".
	Detail string
	// Column is set for Bounds and Counts.
	Column *Column
	// HidesRows is set if a query can return wrong results because of it.
	HidesRows bool
}

// Column summarizes the values that a file has for a field.
type Column struct {
	Field               iceberg.NestedField // with its qualified name
	Values, Nulls, NaNs int64               // Values includes the others
	// Min and Max are normalized by package scalar. They are nil if there are only nulls and NaNs.
	Min, Max any
}

// Report is the result of a check.
type Report struct {
	Rows       int64
	Mismatches []Mismatch
	// Unchecked describes the parts of the entry that could not be compared.
	Unchecked []string
}

// fileCheck holds the state of File.Check.
type fileCheck struct {
	file     *File
	entry    Entry
	report   Report
	columns  []columnCheck // by leaf
	variants []projection
	promised []orderKey // the order that the entry promises
	orders   []rowOrder // by row group

	mu sync.Mutex // guards the mismatches and the summaries while row groups are checked
}

// columnCheck holds what is known about a leaf, across row groups.
type columnCheck struct {
	summary summary
	// field is the table's field. Its type is nil if the values cannot be compared with the entry.
	field      iceberg.NestedField
	partitions []*partitionValue
	envelope   *envelope
}

// Check decodes all pages, and compares the rows with the entry and with the file's own metadata. If sum is
// not nil, Check also adds the rows to it, as AddRows does.
func (f *File) Check(ctx context.Context, e Entry, sum *Checksum) (_ Report, err error) {
	defer recoverAsCorrupt(&err)
	c := &fileCheck{file: f, entry: e, report: Report{Rows: f.footer.Rows}, columns: make([]columnCheck, len(f.leaves))}
	if err := f.prefetchIndexes(); err != nil {
		return Report{}, err
	}
	c.resolveFields()
	c.promised = c.bindSortKeys()
	c.orders = make([]rowOrder, len(f.footer.RowGroups))

	if sum != nil {
		err = f.addRows(ctx, e, sum, c)
	} else {
		err = f.scan(ctx, nil, c)
	}
	if err != nil {
		return Report{}, err
	}

	c.compareOrders()
	if e.File != nil {
		c.compareEntry()
	}
	return c.report, nil
}

// checkRowGroup decodes the chunks of a row group, compares them with their metadata, and passes their pages to hasher,
// which may be nil.
func (c *fileCheck) checkRowGroup(ctx context.Context, f *File, group int, hasher *rowHasher) error {
	g := &f.footer.RowGroups[group]
	hasher.matchCopied(f, g)
	if err := f.loadVariants(g, hasher); err != nil {
		return err
	}
	order, release, err := c.newOrderScan(f, g)
	if err != nil {
		return err
	}
	defer release()

	err = hasher.scanChunks(ctx, f, group, f.leaves, func(leaf *node) error {
		return c.checkChunk(ctx, f, g, leaf, func(p *page) {
			order.addPage(leaf, p)
			if hasher != nil && !hasher.skipMoved(p) {
				hasher.addPage(leaf, p)
			}
		})
	})
	if err == nil {
		c.finishOrderScan(group, order)
	}
	return err
}

// checkChunk decodes a chunk, compares it with its metadata, and calls visit for each batch of its pages.
func (c *fileCheck) checkChunk(ctx context.Context, f *File, g *rowGroup, leaf *node, visit func(*page)) error {
	chunk := f.newChunkCheck(g, leaf, func(structure string) {
		c.add(Mismatch{Subject: Index, Detail: fmt.Sprintf("%s of column %s", structure, leaf.path), HidesRows: true})
	})
	if err := chunk.readIndexes(f); err != nil {
		return leaf.annotate(err)
	}

	column := &c.columns[leaf.leaf]
	err := f.forEachPage(ctx, g, leaf, nil, func(p *page) {
		z := &p.chunk.summarizer
		chunk.addBatch(p, z.summarize(leaf.kind, p), z.used)
		if p.isLastBatch() && !p.hasValidHeader() {
			c.add(Mismatch{Subject: Format, Detail: "page header in column " + leaf.path})
		}
		for _, partition := range column.partitions {
			partition.addValues(leaf, p.values, z.used)
		}
		if e := column.envelope; e != nil && slices.ContainsFunc(z.used, func(i int32) bool { return e.excludes(p.values.plain(int(i))) }) {
			c.add(Mismatch{Subject: Index, Detail: "bounds for column " + e.name, HidesRows: true})
		}
		visit(p)
	})
	if err == nil {
		c.finishChunk(chunk)
	}
	return err
}

// finishChunk compares the summary of a chunk with the footer, and adds it to that of its column.
func (c *fileCheck) finishChunk(chunk *chunkCheck) {
	chunk.finish()
	c.mu.Lock()
	defer c.mu.Unlock()
	c.columns[chunk.leaf.leaf].summary.add(chunk.leaf.kind, chunk.summary)
}

// add records a mismatch, unless another row group or page has shown it already.
func (c *fileCheck) add(m Mismatch) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !slices.Contains(c.report.Mismatches, m) {
		c.report.Mismatches = append(c.report.Mismatches, m)
	}
}

// resolveFields finds the leaves whose values can be compared with the entry.
func (c *fileCheck) resolveFields() {
	f := c.file
	if f.opts.Schema == nil || c.entry.File == nil {
		return
	}

	var resolved int
	for _, field := range f.opts.Schema.Fields() {
		projections, _ := project([]iceberg.NestedField{field}, f.root, "", nil) // The columns count as unchecked.
		for _, p := range projections {
			leaf := p.stored
			if leaf == nil {
				continue
			}
			if !leaf.isLeaf() {
				c.variants = append(c.variants, p)
				continue
			}
			resolved++
			c.columns[leaf.leaf].envelope = envelopeOf(c.entry.File, p.field)
			if !leaf.isReadableAs(p.field.Type) || leaf.needsRescaling(p.field.Type) || !leaf.hasKindOrder() || isGeospatial(p.field.Type) {
				c.report.Unchecked = append(c.report.Unchecked,
					fmt.Sprintf("the metrics and partition values of column %s where its stored type needs a conversion", p.field.Name))
				continue
			}
			c.columns[leaf.leaf] = columnCheck{field: p.field, partitions: c.entry.partitionValues(p.field)}
		}
	}
	if resolved < len(f.leaves) {
		c.report.Unchecked = append(c.report.Unchecked, "the counts of variants, the bounds of their unshredded values, and the metrics of columns outside the current schema")
	}
}

func isGeospatial(t iceberg.Type) bool {
	switch t.(type) {
	case iceberg.GeometryType, iceberg.GeographyType:
		return true
	}
	return false
}
