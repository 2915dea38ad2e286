package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// overwriteSearchTimeout limits the search for an overwritten commit, which a signal does not interrupt.
const overwriteSearchTimeout = time.Minute

// overwriteWatch finds a commit that repointing has overwritten. A REST catalog replaces an entry without comparing it,
// so a writer that does not take the claim can commit just before. That commit leaves a new metadata file that descends
// from the replaced version, but not from the target.
type overwriteWatch struct {
	from    string // the replaced metadata file
	target  *table.Table
	known   map[uint64]bool // the metadata files that were stored before, by ownership.VersionKey
	listErr error           // why storage can never be listed
}

// watchOverwrite notes the metadata files of a table whose entry is about to move from the file from to target. It
// returns nil for a catalog that swaps atomically.
func watchOverwrite(ctx context.Context, cat commit.Repointer, from string, target *table.Table) (*overwriteWatch, error) {
	if catalog.RepointsAtomically(cat) {
		return nil, nil //nolint:nilnil // A nil watch reports nothing.
	}

	w := &overwriteWatch{from: from, target: target, known: map[uint64]bool{}}
	_, stored, err := w.listUnknown(ctx)
	if store.CannotList(err) {
		w.listErr = err
		return w, nil
	}
	for _, location := range stored {
		w.known[ownership.VersionKey(location)] = true
	}
	return w, err
}

// listUnknown returns the table's storage, and those of its metadata files that are not in w.known.
func (w *overwriteWatch) listUnknown(ctx context.Context) (_ *store.FS, found []string, _ error) {
	files, err := tableio.Open(ctx, w.target)
	if err != nil {
		return nil, nil, err
	}
	for _, dir := range tablepath.Outermost(append(tablepath.MetadataDirs(w.target), tablepath.Parent(w.from))...) {
		for object, err := range files.List(ctx, dir) {
			if err != nil {
				return nil, nil, fmt.Errorf("list the metadata files: %w", err)
			}
			if metadatafile.IsName(object.Path) && !w.known[ownership.VersionKey(object.Path)] {
				found = append(found, object.Path)
			}
		}
	}
	return files, found, nil
}

// findNewest returns the newest version that repointing has overwritten, or nil.
func (w *overwriteWatch) findNewest(ctx context.Context) (newest *metadatafile.Outline, _ error) {
	files, added, err := w.listUnknown(ctx)
	if err != nil {
		return nil, err
	}

	// If the target descends from the replaced version, so do the commits that follow the repair.
	target := w.target.MetadataLocation()
	outline, err := metadatafile.OutlineOf(w.target)
	if err != nil {
		return nil, err
	}
	goesForward := outline.Follows(w.from)

	base := w.from
	slices.SortFunc(added, func(a, b string) int { return cmp.Compare(metadatafile.Version(a), metadatafile.Version(b)) })
	for _, location := range added {
		v, err := metadatafile.ReadOutline(files, location)
		if err != nil {
			return nil, err
		}
		if v != nil && v.Follows(base) && (!goesForward || !v.Follows(target)) {
			newest, base = v, v.Path
		}
	}
	return newest, nil
}

// report adds an overwritten commit to the problems of rep, or else the reason why it could not be ruled out.
func (w *overwriteWatch) report(ctx context.Context, committer *commit.Committer, rep *result.Repair) {
	const compare = "compare the table with the last commits of its writers"
	switch {
	case w == nil:
		return
	case w.listErr != nil:
		rep.Notes = append(rep.Notes, "storage cannot be listed, so a commit during the repair would go unnoticed; unless the writers were stopped, "+compare)
		return
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), overwriteSearchTimeout)
	defer cancel()
	switch v, err := w.findNewest(ctx); {
	case err != nil:
		rep.Remaining = append(rep.Remaining, newProblem(check.Finding{
			Kind: check.Unchecked, Severity: check.Warning, FileType: check.MetadataFile, File: w.from,
			Message: "a commit may have followed it during the repair: " + outcome.OneLine(err),
		}, compare))
	case v != nil:
		rep.Remaining = append(rep.Remaining, newProblem(check.Finding{
			Kind: check.StalePointer, Severity: check.Error, FileType: check.MetadataFile, File: v.Path,
			Message: "a writer committed it during the repair, and the table now lacks that commit",
		}, "stop the writers, and skip the other commands of an undo; unless that writer reported a failure, "+
			check.RepointToFork(committer.Command("repair"), v.Path)))
	}
}
