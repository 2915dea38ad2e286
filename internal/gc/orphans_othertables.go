package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/textfmt"
)

// excludeOtherTables returns the directories within the listing that belong to other tables, so that the caller keeps
// their files. It also reports each directory as skipped. nested maps the directories of other Iceberg tables to a
// metadata file of each. The result also has the tables of other formats, such as Delta Lake, that the listing has
// found.
func (l *listing) excludeOtherTables(tbl *table.Table, nested map[string]*metadatafile.Header) (trees []string) {
	exclude := func(dir, reason string) {
		trees = append(trees, dir)
		l.rep.Skipped = append(l.rep.Skipped, planner.Skip{Subject: dir, Reason: reason})
	}
	for _, dir := range slices.Sorted(maps.Keys(nested)) {
		exclude(dir, fmt.Sprintf("it holds another table (uuid %s, metadata %s)", nested[dir].UUID, nested[dir].Path))
	}

	// The ownership check rejects another format in the table's own location.
	for _, dir := range slices.Sorted(maps.Keys(l.otherFormats)) {
		if !tablepath.IsUnderAny(tbl.Location(), []string{dir}) && !tablepath.IsUnderAny(dir, trees) {
			exclude(dir, "it holds a "+l.otherFormats[dir]+" table")
		}
	}
	return trees
}

// planPredecessors decides what happens to the files of predecessors, the dropped or renamed tables that had this
// location earlier. This table does not reference their data files and manifests, so they are already queued as
// orphans.
//
// A predecessor counts as dropped if the operator has declared it so. With TrashDroppedTables, it also counts as
// dropped if its newest metadata file has reached the minimum age of an orphan, and a complete search of the catalog
// does not find it. The metadata files of a dropped table are queued as orphans too. The files that any other
// predecessor still references are kept, and their size is reported.
func (o *Orphans) planPredecessors(ctx context.Context, l *listing, predecessors []*ownership.Predecessor) error {
	// Only a fresh search of the whole catalog shows that a table was dropped and not renamed. That search loads every
	// table, so the cheaper searches come first: they may already show that the files must stay.
	isIdle := func(p *ownership.Predecessor) bool { return l.isOld(p.Metadata[0]) }
	hasDeclared := slices.ContainsFunc(predecessors, func(p *ownership.Predecessor) bool { return p.IsDeclared })
	hasGaps := false
	if mayTrash := hasDeclared || (o.opts.TrashDroppedTables && slices.ContainsFunc(predecessors, isIdle)); mayTrash && !o.isEstimate() {
		for _, scope := range []ownership.Scope{ownership.Nearest, ownership.Complete, ownership.Fresh} {
			if scope == ownership.Fresh && hasGaps && !hasDeclared {
				break
			}
			neighbors, err := o.owner.Search(ctx, o.tbl, scope)
			if err == nil {
				err = o.rejectRenamed(neighbors, predecessors)
			}
			if err != nil {
				return err
			}
			hasGaps = len(neighbors.Gaps) > 0
		}
	}

	// Separate the tables that count as dropped from the tables whose files stay.
	var kept result.DroppedTables
	var versions []*metadatafile.Outline
	for _, p := range predecessors {
		isDropped := p.IsDeclared || (o.opts.TrashDroppedTables && isIdle(p) && !hasGaps)
		if p.IsEmpty && !isDropped {
			continue // Its metadata file stays, because a catalog may point at it.
		}
		if isDropped {
			o.addMetadataFiles(l, p.Metadata)
			continue
		}

		kept.UUIDs = append(kept.UUIDs, p.UUID)
		versions = append(versions, p.Versions...)
		for _, file := range p.Metadata {
			kept.Add(file.Size)
		}
	}
	if len(kept.UUIDs) == 0 {
		return nil
	}

	// Take the files of the kept tables out of the plan. A renamed table may still use them.
	command := ownership.DroppedTablesCommand(ctx, o.tbl, kept.UUIDs)
	protected, err := filesOfVersions(ctx, o.storage, versions, nil)
	if errors.Is(err, manifest.ErrCorrupt) {
		return outcome.WithLimitation(outcome.LimitationSharedLocation, fmt.Errorf("shared location: an earlier table in %s has a corrupt manifest, "+
			"so its files cannot be distinguished from orphans; if it was permanently dropped, run: %s: %w", o.tbl.Location(), command, outcome.ErrSkipped))
	}
	if err != nil {
		return err
	}
	keep := func(f result.OrphanFile) bool {
		isKept := protected.contains(f.Path)
		if isKept {
			kept.Add(f.Bytes)
		}
		return isKept
	}
	o.rep.Kept.OtherTables += o.orphans.removeFunc(keep)
	l.recent.removeFunc(keep)

	// Tell the operator how to free that space.
	advice := "to move the files of dropped tables to the trash, set orphans.trash_dropped_tables: true"
	if hasGaps {
		advice = "the catalog could not be searched completely; if they were dropped, run: " + command
	} else if o.opts.TrashDroppedTables {
		advice = "those of dropped tables go to the trash once they are older than orphans.older_than"
	}
	o.rep.DroppedTables = &kept
	o.notes = append(o.notes, fmt.Sprintf("kept %s (%s) of %s that had this location; %s",
		textfmt.Count(kept.Files, "file"), textfmt.Bytes(kept.Bytes), textfmt.Count(len(kept.UUIDs), "dropped or renamed table"), advice))
	return nil
}

// addMetadataFiles queues metadata files for deletion as orphans. The caller must know that nothing uses them. It omits
// the files that are too young, hidden, or outside the listed directories.
func (o *Orphans) addMetadataFiles(l *listing, files []store.Object) {
	for _, file := range files {
		if l.isOld(file) && tablepath.IsUnderAny(file.Path, l.roots) && !l.isHidden(path.Base(file.Path)) {
			o.orphans.add(orphanFile(file))
			o.rep.Kept.Metadata--
		}
	}
}

// planVersions decides what happens to the table's metadata files that were listed but are not in its metadata log. It
// returns ErrSkipped if they show that another catalog entry controls the table. If one of them may be the current
// version of another entry, the files that it references are kept. Otherwise, the metadata files of old versions and
// failed commits are queued as orphans. otherTrees are the directories of other tables. It deletes nothing there, and
// examines only those that are also a metadata directory of this table.
func (o *Orphans) planVersions(ctx context.Context, l *listing, otherTrees []string) error {
	var versions []store.Object
	for dir, inDir := range l.metadata {
		if !tablepath.IsUnderAny(dir, otherTrees) || tablepath.InMetadataDir(o.tbl, inDir[0].Path) {
			versions = append(versions, inDir...)
		}
	}
	if o.orphans.count == 0 && !slices.ContainsFunc(versions, l.isOld) {
		return nil
	}
	request := ownership.Request{Deletes: true, ListedRoots: l.roots, Versions: versions, VersionHintDirs: l.versionHintDirs}
	others, err := findOtherUsers(ctx, o.owner, o.tbl, request, o.opts.DryRun)
	if err != nil {
		return err
	}
	others.acceptedRefs = o.opts.AcceptLostRefs
	o.others = others
	verdict := others.verdict

	// Old versions stay while a version is unresolved: the next run needs them to classify it.
	if len(verdict.Unresolved) == 0 {
		o.addMetadataFiles(l, slices.DeleteFunc(verdict.Obsolete, func(file store.Object) bool {
			return !tablepath.InMetadataDir(o.tbl, file.Path) || tablepath.IsUnderAny(file.Path, otherTrees)
		}))
		return nil
	}

	unresolved := verdict.UnresolvedFiles()
	o.rep.Skipped = append(o.rep.Skipped, planner.Skip{Subject: unresolved[0], Reason: ownership.UnresolvedReason(ctx, o.tbl, unresolved)})
	return nil
}

// rejectRenamed returns ErrSkipped if a search has found one of predecessors, the earlier tables in this location, in
// the catalog.
func (o *Orphans) rejectRenamed(neighbors *ownership.Neighbors, predecessors []*ownership.Predecessor) error {
	for _, p := range predecessors {
		if name := neighbors.NameOf(p.UUID); name != "" {
			return ownership.SharedLocationError(name, o.tbl.Location())
		}
	}
	return nil
}

// keepUsed takes the files that someone else needs out of the plan and its counts. userOf is a method of o.others.
func (o *Orphans) keepUsed(ctx context.Context, userOf func(context.Context, string) (user, error)) (err error) {
	o.rep.Kept.OtherTables += o.orphans.removeFunc(func(f result.OrphanFile) bool {
		if err != nil {
			return false
		}
		var who user
		if who, err = userOf(ctx, f.Path); err != nil || who == nobody {
			return false
		}

		o.uncount(f)
		if o.usage != nil {
			o.usage.OrphanFiles--
			o.usage.Orphans -= f.Bytes
		}
		return true
	})
	return err
}
