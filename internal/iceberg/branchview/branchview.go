// Package branchview presents a branch of a table as its current state, so that code which reads or
// extends the current snapshot works on any branch.
//
// A view changes only the current snapshot. The refs, the snapshot log, the sequence numbers and the
// schema remain those of the table: as in Iceberg Java, every branch uses the table's current schema.
package branchview

import (
	"cmp"
	"iter"
	"maps"

	"github.com/apache/iceberg-go/table"
)

type view struct {
	table.Metadata

	name string
}

func (v view) CurrentSnapshot() *table.Snapshot { return v.SnapshotByName(v.name) }
func (v view) Ref() table.SnapshotRef           { return maps.Collect(v.Refs())[v.name] }

// Metadata returns a view whose current snapshot is that of the named ref, or nil if there is no such
// ref. meta may itself be a view. For main or an empty name, it returns the table's own metadata.
func Metadata(meta table.Metadata, name string) table.Metadata {
	if v, isView := meta.(view); isView {
		meta = v.Metadata
	}
	if name == "" || name == table.MainBranch {
		return meta
	}
	return view{meta, name}
}

// Table is like Metadata for a table. The result does not support iceberg-go's transactions.
func Table(tbl *table.Table, name string) *table.Table {
	if Name(tbl) == cmp.Or(name, table.MainBranch) {
		return tbl
	}
	return table.New(tbl.Identifier(), Metadata(tbl.Metadata(), name), tbl.MetadataLocation(), tbl.FS, nil)
}

// Main undoes Table.
func Main(tbl *table.Table) *table.Table { return Table(tbl, table.MainBranch) }

// Name returns the name of the branch that tbl presents.
func Name(tbl *table.Table) string { return cmp.Or(Label(tbl), table.MainBranch) }

// Label is like Name, but returns "" for main, which reports and tasks omit.
func Label(tbl *table.Table) string {
	v, _ := tbl.Metadata().(view)
	return v.name
}

// History returns the current snapshot and its retained ancestors, newest first.
func History(meta table.Metadata) (history []table.Snapshot) {
	for s := range Ancestry(meta, meta.CurrentSnapshot()) {
		history = append(history, *s)
	}
	return history
}

// Ancestry yields start and its retained ancestors, newest first. start may be nil, or a snapshot that
// is not committed yet. Each snapshot is yielded once, even if the parents of corrupt metadata form a
// cycle. Unlike with table.AncestorsOf, a caller that stops early does not pay for the whole history.
func Ancestry(meta table.Metadata, start *table.Snapshot) iter.Seq[*table.Snapshot] {
	return func(yield func(*table.Snapshot) bool) {
		seen := map[int64]bool{}
		for s := start; s != nil && !seen[s.SnapshotID]; s = meta.SnapshotByID(*s.ParentSnapshotID) {
			seen[s.SnapshotID] = true
			if !yield(s) || s.ParentSnapshotID == nil {
				return
			}
		}
	}
}
