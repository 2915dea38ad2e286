// Package branchview presents a branch of a table as its current state, so that code which reads or
// extends the current snapshot works on any branch.
//
// A view changes only the current snapshot. The refs, the snapshot log, the sequence numbers and the
// schema remain those of the table: as in Iceberg Java, every branch uses the table's current schema.
package branchview

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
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

type pastView struct {
	table.Metadata

	head *table.Snapshot
}

func (v pastView) CurrentSnapshot() *table.Snapshot { return v.head }

// AsOf returns a view whose current snapshot is head. It presents no branch, so it is only for reading.
func AsOf(tbl *table.Table, head *table.Snapshot) *table.Table {
	return table.New(tbl.Identifier(), pastView{tbl.Metadata(), head}, tbl.MetadataLocation(), tbl.FS, nil)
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

// Check returns ErrSkipped unless view presents a branch. Main is a branch even without a snapshot.
func Check(view *table.Table) error {
	name := Name(view)
	meta := view.Metadata()
	switch kind := meta.Ref().SnapshotRefType; {
	case name == table.MainBranch || kind == table.BranchRef:
		return nil
	case kind == table.TagRef:
		return fmt.Errorf("%q is a tag, not a branch (branches: %s): %w", name, listBranches(meta), outcome.ErrSkipped)
	default:
		return outcome.WithLimitation(outcome.LimitationNoBranch, fmt.Errorf("the table has no branch %q (branches: %s): %w", name, listBranches(meta), outcome.ErrSkipped))
	}
}

const maxListedBranches = 20

func listBranches(meta table.Metadata) string {
	names := []string{table.MainBranch}
	refs := maps.Collect(meta.Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		if name != table.MainBranch && refs[name].SnapshotRefType == table.BranchRef {
			names = append(names, name)
		}
	}

	if more := len(names) - maxListedBranches; more > 0 {
		names = append(names[:maxListedBranches], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// Select is like Table, but returns the error of Check if name is not a branch.
func Select(tbl *table.Table, name string) (*table.Table, error) {
	view := Table(tbl, name)
	if err := Check(view); err != nil {
		return nil, err
	}
	return view, nil
}
