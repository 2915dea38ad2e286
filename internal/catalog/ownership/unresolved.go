package ownership

import (
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/backoff"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// A writer that dies after storing its metadata file leaves exactly what a writer without a catalog leaves
// after a successful commit. Only the table's next write, or the operator, can tell them apart.

// DiscardCommand returns the command with which the operator declares metadata files to be failed commits.
func DiscardCommand(commands textfmt.Commands, tableName string, files ...string) string {
	command := commands.On("repair", tableName)
	for _, file := range files {
		command += textfmt.Flag("discard-commit", path.Base(file))
	}
	return command
}

// UnresolvedReason returns the text for the report when a step keeps files because of metadata files that may be in use
// by another catalog. files has the locations of those metadata files. The text includes the command that discards them
// as failed commits.
func UnresolvedReason(ctx context.Context, tbl *table.Table, files []string) string {
	return "this metadata file is either a failed commit or in use by another catalog, so its files are kept until a writer commits to this table; " +
		"if the commit failed, run: " + DiscardCommand(textfmt.CommandsOf(ctx), tablename.Of(tbl), files...)
}

// UnresolvedFiles returns the locations of the metadata files in v.Unresolved, which are either failed commits or in
// use by another catalog entry.
func (v Verdict) UnresolvedFiles() (files []string) {
	for _, version := range v.Unresolved {
		files = append(files, version.Path)
	}
	return files
}

// findMissedCommit looks for a metadata file that could not be shown to be obsolete (l.unresolved), that was built
// directly on the table's current version, and that holds a change by another engine. It returns nil if there is none.
// The catalog does not know that commit, so it is still in flight, has failed, or has bypassed this catalog entry.
func (l *metadataLineage) findMissedCommit() (*metadatafile.Outline, error) {
	for _, v := range l.unresolved {
		base := v.Base()
		followsCurrent := VersionKey(base.MetadataFile) == VersionKey(l.tbl.MetadataLocation())
		if base.MetadataFile == "" { // Some writers keep no metadata log.
			followsCurrent = v.UpdatedMs > l.tbl.Metadata().LastUpdatedMillis()
		}
		if !followsCurrent {
			continue
		}

		current, err := l.readAncestor(l.tbl.MetadataLocation())
		if err != nil || current == nil || v.HasForeignChange(current) {
			return v, err
		}
	}
	return nil, nil
}

// rejectMissedCommit returns ErrSkipped if storage has another engine's commit on top of the table's current version,
// and the catalog does not know about it. If that commit may still be in flight, rejectMissedCommit first waits for it,
// and returns nil if the catalog then points to another version or the file is gone.
//
// Even an old commit stops the step. Writers without a catalog open the highest-numbered metadata file, so they would
// lose that commit once the step has written a newer file.
func (c *Checker) rejectMissedCommit(ctx context.Context, l *metadataLineage) error {
	newer, err := l.findMissedCommit()
	if err != nil || newer == nil {
		return err
	}
	if hasMoved, err := c.awaitCommit(ctx, l.tbl, newer); err != nil || hasMoved {
		return err
	}
	if stillStored, err := l.files.Exists(newer.Path); err != nil || !stillStored {
		return err
	}

	// A second name turns the doubt into evidence. Report that name instead of suggesting that the commit be discarded.
	if _, err := c.Search(ctx, l.tbl, Nearest); err != nil {
		return err
	}
	name := tablename.Of(l.tbl)
	err = fmt.Errorf("the catalog entry of %s may be stale: storage has the newer "+
		"metadata file %s, so nothing is committed before the table's next write; if writers use another catalog or none, maintain the table there; "+
		"if the catalog reads from a replica, wait for it; if the commit failed, run: %s: %w", name, newer.Path, DiscardCommand(textfmt.CommandsOf(ctx), name, Verdict{Unresolved: l.unresolved}.UnresolvedFiles()...), outcome.ErrSkipped)
	return outcome.WithLimitation(outcome.LimitationUnregisteredCommit, outcome.Mark(ErrUnknownCommits, err))
}

// awaitCommit gives the writer of the metadata file v time to update the catalog. It polls until the catalog points to
// another metadata file than tbl's, and then returns true. It returns false if that has not happened by the time that v
// is Options.CommitWait old. It polls at least once.
func (c *Checker) awaitCommit(ctx context.Context, tbl *table.Table, v *metadatafile.Outline) (hasMoved bool, _ error) {
	age := max(0, time.Since(time.UnixMilli(v.UpdatedMs)))
	deadline := time.Now().Add(c.opts.CommitWait - age)
	for delay := 100 * time.Millisecond; ; delay = min(2*delay, time.Second) {
		if err := backoff.Wait(ctx, delay); err != nil {
			return false, err
		}
		current, err := c.reload(ctx)
		if err != nil {
			return false, err
		}
		hasMoved = current.MetadataLocation() != tbl.MetadataLocation()
		if hasMoved || time.Now().After(deadline) {
			return hasMoved, nil
		}
	}
}

// FindDiscardable checks that the named metadata files, which the operator has declared to be failed commits, may be
// removed. It returns their full locations. A name may omit the directory. The result is valid only while tbl is the
// table's current version.
//
// The error wraps ErrSkipped if another catalog entry may use a file. It wraps ErrUsage if a file is missing, is tbl's
// current file or in its metadata log, or is not a version of tbl.
func (c *Checker) FindDiscardable(ctx context.Context, tbl *table.Table, names []string) (found []string, _ error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	if err := rejectCopy(tbl, files, true); err != nil {
		return nil, err
	}
	lineage, err := c.traceLineage(ctx, tbl, files, Request{Deletes: true})
	if err != nil {
		return nil, err
	}

	// A commit that is still in flight is not a failed commit, so give it time to reach the catalog.
	for _, v := range lineage.unresolved {
		if _, err := c.awaitCommit(ctx, tbl, v); err != nil {
			return nil, err
		}
	}

	// Only a version outside the table's metadata log can be discarded.
	candidates := Verdict{Unresolved: lineage.unresolved}.UnresolvedFiles()
	for _, object := range lineage.obsolete {
		candidates = append(candidates, object.Path)
	}
	for _, name := range names {
		i := slices.IndexFunc(candidates, func(file string) bool {
			return name == path.Base(file) || tablepath.Parse(name) == tablepath.Parse(file)
		})
		if i < 0 {
			return nil, outcome.Usagef("%s is not a failed commit of %s: the file is missing, is in the table's history or belongs to another table; "+
				"copy the name from the report of the latest run", name, tablename.Of(tbl))
		}
		if !slices.Contains(found, candidates[i]) {
			found = append(found, candidates[i])
		}
	}

	// Another entry that points to a discarded file would no longer load, so search the whole catalog. A doubt does not
	// stop the operator's request: the files go to the trash, which is not purged while an entry points to one of them.
	if _, err := c.Search(ctx, tbl, Complete); err != nil {
		return nil, err
	}
	return found, nil
}
