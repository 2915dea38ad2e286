package writer

import (
	"errors"
	"fmt"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
)

// Some programs keep their own list of a table's files, and only publish a copy of it as Iceberg metadata. They do not
// notice a compaction, and lose data once the replaced files are removed. This file recognizes their tables.

// keyMarkedBy names, in compactor's snapshots, the program whose mark the parent snapshot had or passed on.
const keyMarkedBy = "compactor.marked-by"

// Mark shows that a table is written by a program that keeps its own list of files.
type Mark struct {
	Program  string // such as "Paimon"
	Evidence string // such as "the property ..."
}

// ReadStart returns up to limit bytes from the start of a file. It returns no bytes and no error if the file is missing,
// or if the job may not read it.
type ReadStart func(location string, limit int64) ([]byte, error)

// markRule recognizes one mark of a program. Exactly one of its functions is set.
type markRule struct {
	evidence string

	// inTable finds a mark that lasts until it is removed from the table's metadata.
	inTable func(table.Metadata) bool
	// inSnapshot finds a mark that lasts until another writer changes the table's rows. It returns errUnreadable if it
	// cannot tell.
	inSnapshot func(table.Metadata, *table.Snapshot, ReadStart) (bool, error)
}

// errUnreadable means that a file that would show a mark is missing or corrupt.
var errUnreadable = errors.New("the file that identifies the writer is unreadable")

// FindMark returns the mark of the table's main branch, or nil if it has none. It calls read only if a snapshot's
// summary suggests a writer that leaves its mark in a file.
func FindMark(tbl *table.Table, read ReadStart) (*Mark, error) {
	return findMark(branchview.Main(tbl).Metadata(), read, func(markRule) bool { return true })
}

// PassOnMark adds the mark that the snapshots of tbl show to the summary for a new snapshot of compactor. The mark then
// outlasts the expiration of those snapshots. PassOnMark reads no files, so it misses a mark that only a file shows.
func PassOnMark(summary iceberg.Properties, tbl *table.Table) {
	readNothing := func(string, int64) ([]byte, error) { return nil, nil }
	mark, _ := findMark(tbl.Metadata(), readNothing, func(r markRule) bool { return r.inSnapshot != nil }) // Only a read can fail.
	if mark != nil {
		summary[keyMarkedBy] = mark.Program
	}
}

func findMark(meta table.Metadata, read ReadStart, selects func(markRule) bool) (*Mark, error) {
	for _, p := range programs {
		for _, rule := range p.marks {
			if !selects(rule) {
				continue
			}
			found, err := rule.find(p.name, meta, read)
			if err != nil {
				return nil, err
			}
			if found {
				return &Mark{Program: p.name, Evidence: rule.evidence}, nil
			}
		}
	}
	return nil, nil
}

// find reports whether the table has this mark of the named program.
//
// Maintenance does not hide the mark of a snapshot, because the program still needs the replaced files. Another writer's
// change of rows does, because the table has then left the program.
func (r markRule) find(program string, meta table.Metadata, read ReadStart) (bool, error) {
	if r.inTable != nil {
		return r.inTable(meta), nil
	}

	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		found, err := r.inSnapshot(meta, s, read)
		summary := history.Summary(s)
		isOwn := history.StepOf(s) != ""
		switch {
		case errors.Is(err, errUnreadable): // That must not prevent a repair, so the parent decides instead.
		case err != nil:
			return false, fmt.Errorf("identify the writer of snapshot %d: %w", s.SnapshotID, err)
		case found || (isOwn && summary.Properties[keyMarkedBy] == program):
			return true, nil
		case !isOwn && !history.PreservesRows(&summary):
			return false, nil
		}
	}
	return false, nil
}

// Format is a table format that can publish Iceberg metadata for its own data files. Its paths are relative to the
// table's location.
type Format struct {
	Name    string
	LogDir  string   // a directory that only this format uses, if there is one
	Markers []string // files with fixed names, of which a table has at least one
}

// Formats returns the table formats other than Iceberg that compactor recognizes in a table's location.
func Formats() (formats []Format) {
	for i := range programs {
		if f := programs[i].format; f != nil {
			formats = append(formats, Format{Name: programs[i].name, LogDir: f.LogDir, Markers: f.Markers})
		}
	}
	return formats
}
