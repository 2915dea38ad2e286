package ownership

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"path"
	"regexp"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// commitRaceWindow is how much later than the winner of a commit race the loser is assumed to have written its metadata
// file at most, clock skew included. If the catalog has a commit that is up to this much older than an unexplained
// metadata file, that file may be a commit that lost against it.
const commitRaceWindow = 10 * time.Minute

// ErrUnknownCommits marks the ErrSkipped of a table whose storage has commits that the checked version lacks.
var ErrUnknownCommits = errors.New("storage has commits that the table lacks")

// hadoopMetadataName matches vN.metadata.json and its compressed forms.
var hadoopMetadataName = regexp.MustCompile(`^v(\d+)\.`)

// VersionKey returns a hash that identifies a metadata file, whichever way its location is spelled. It normally hashes
// only the file name, which contains a UUID. For a Hadoop-style name such as v12.metadata.json, which is unique only
// within its directory, it hashes the directory too.
func VersionKey(location string) uint64 {
	if base := path.Base(location); !hadoopMetadataName.MatchString(base) {
		return tablepath.LooseHash(base)
	}
	return tablepath.LooseHash(tablepath.Parse(location).Key)
}

// metadataLineage classifies the metadata files that are in storage but not in a table's metadata log. Such a file may
// be an old version, a failed commit, or a commit through another catalog entry, whose files must not be deleted.
// docs/adr/0013-shared-tables-are-detected-before-deleting.md has the reasons.
//
// For example, the catalog points to version 12, and each metadata log holds two versions. Storage has these files:
//
//	6 ── 7 ── 8 ── 9 ── 10 ── 11 ── 12
//	                           └─── 12b ── 13b
//
// The log of 12 names 10 and 11, so the other six files need classifying. traceAncestors reads 10, whose log names 8
// and 9, then 8, whose log names 6 and 7, and then 6. Versions 6 to 9 are therefore ancestors of the current version,
// and obsolete.
//
// 13b was built on 12b, which is not an ancestor. Writers build only on committed versions, so 12b was committed
// through another entry, and the step stops.
//
// Without 13b, nothing would show whether 12b was committed, because a commit that lost the race against 12 looks the
// same. 12b would be obsolete if compactor wrote it for this entry, if a writer has since changed rows through this
// entry, or if its manifest list is gone. Otherwise it would be unresolved, and its files would be kept.
type metadataLineage struct {
	tbl     *table.Table
	files   *store.FS
	entryID func() (string, error) // returns the ID of the table's catalog entry

	unlogged       []store.Object // the files to classify, newest first
	versionHints   versionHintSet
	ancestors      map[uint64]bool                  // versions committed through this catalog entry, by VersionKey
	oldestLinkedMs int64                            // time of the oldest version that logs link to the current one
	writes         map[string]metadatafile.Snapshot // cache of Outline.LastWrite, by location of the metadata file

	obsolete   []store.Object          // old versions and failed commits
	unresolved []*metadatafile.Outline // either a failed commit or the current version of another entry

	hasAbandonedOutputs bool // see Verdict.HasAbandonedOutputs
}

// newMetadataLineage prepares to classify, as old versions, failed commits or commits through another catalog entry,
// those metadata files in listed that are neither tbl's current file nor in its metadata log. listed may include files
// of other tables. Call resolve to do the work.
func newMetadataLineage(tbl *table.Table, files *store.FS, listed []store.Object, versionHints versionHintSet) *metadataLineage {
	logged := map[uint64]bool{}
	for _, location := range append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation()) {
		logged[VersionKey(location)] = true
	}

	unlogged := slices.DeleteFunc(slices.Clone(listed), func(c store.Object) bool { return logged[VersionKey(c.Path)] })
	slices.SortFunc(unlogged, newestFirst)

	return &metadataLineage{
		tbl: tbl, files: files, unlogged: unlogged, oldestLinkedMs: tbl.Metadata().LastUpdatedMillis(),
		versionHints: versionHints, ancestors: map[uint64]bool{}, writes: map[string]metadatafile.Snapshot{},
	}
}

// resolve classifies the metadata files that are in storage but not in the table's metadata log. Old versions and
// failed commits go to l.obsolete, and files that another catalog entry may be using go to l.unresolved. It ignores the
// files of other tables. It returns ErrSkipped if a file proves a commit through another catalog entry. If there are
// files to classify, it first replaces l.tbl with the result of reload.
func (l *metadataLineage) resolve(ctx context.Context, reload func(context.Context) (*table.Table, error)) error {
	if len(l.unlogged) == 0 {
		return nil
	}

	loggedSinceMs := l.oldestLinkedMs
	for entry := range l.tbl.Metadata().PreviousFiles() {
		loggedSinceMs = min(loggedSinceMs, entry.TimestampMs)
	}

	// The listing is newer than the table, so it may include ordinary concurrent commits. Reloading makes them
	// ancestors. The trace starts from the reloaded version alone: writers may have deleted the versions in between,
	// and classify relies on a history without gaps after oldestLinkedMs.
	current, err := reload(ctx)
	if err != nil {
		return err
	}
	l.tbl = current
	l.oldestLinkedMs = current.Metadata().LastUpdatedMillis()
	if err := l.traceAncestors(loggedSinceMs); err != nil {
		return err
	}

	// Classify from newest to oldest, so that one file's log accounts for many older files.
	otherTableVersions := map[uint64]bool{}
	for _, c := range l.unlogged {
		key := VersionKey(c.Path)
		if otherTableVersions[key] {
			continue
		}
		if l.ancestors[key] {
			if !l.versionHints.leadTo(c.Path) {
				l.obsolete = append(l.obsolete, c)
			}
			continue
		}

		v, err := metadatafile.ReadOutline(l.files, c.Path)
		switch {
		case err != nil:
			return err
		case v == nil:
		case !v.BelongsTo(l.tbl):
			for _, entry := range v.Log {
				otherTableVersions[VersionKey(entry.MetadataFile)] = true
			}
		default:
			if err := l.classify(c, v); err != nil {
				return err
			}
		}
	}
	return nil
}

// traceAncestors finds the versions from which the current version descends, and records them in l.ancestors and the
// time of the oldest in l.oldestLinkedMs. A metadata log holds only the latest versions, so it reads the oldest
// available file of the log, then the oldest file of that file's log, and so on. It stops once every file to classify
// is an ancestor, or no older log is available.
//
// traceAncestors does not try to read a version that is older than sinceMs, in Unix milliseconds, unless the listing
// has shown that its file exists.
func (l *metadataLineage) traceAncestors(sinceMs int64) error {
	// unlinked holds the files to classify that no log has named so far.
	unlinked := make(map[uint64]bool, len(l.unlogged))
	for _, c := range l.unlogged {
		unlinked[VersionKey(c.Path)] = true
	}

	l.ancestors[VersionKey(l.tbl.MetadataLocation())] = true
	delete(unlinked, VersionKey(l.tbl.MetadataLocation()))
	entries := slices.Collect(l.tbl.Metadata().PreviousFiles())
	for len(entries) > 0 {
		var next []string
		for _, entry := range entries {
			key := VersionKey(entry.MetadataFile)
			if !l.ancestors[key] && (unlinked[key] || entry.TimestampMs >= sinceMs) {
				next = append(next, entry.MetadataFile)
			}
			l.ancestors[key] = true
			delete(unlinked, key)
			l.oldestLinkedMs = min(l.oldestLinkedMs, entry.TimestampMs)
		}
		if len(unlinked) == 0 {
			break
		}

		entries = nil
		for _, location := range next {
			v, err := l.readAncestor(location)
			if err != nil {
				return err
			}
			if v != nil {
				entries = v.Log
				break
			}
		}
	}
	return nil
}

// readAncestor reads an earlier or the current metadata file of the table. It returns nil without an error if the file
// is missing, is archived, may not be read, or is not metadata of this table. For example, the log of a table that was
// moved may point to a location that the table's credentials no longer cover.
func (l *metadataLineage) readAncestor(location string) (*metadatafile.Outline, error) {
	v, err := metadatafile.ReadOutline(l.files, location)
	if err != nil && !errors.Is(err, fs.ErrPermission) && !errors.Is(err, store.ErrArchived) {
		return nil, err
	}
	if v == nil || !v.BelongsTo(l.tbl) {
		return nil, nil
	}
	return v, nil
}

// WasCommittedElsewhere reports whether base was committed through another catalog entry. base is the version on which
// some metadata file in storage was built. Writers build only on committed versions, so base was committed somewhere.
// If it is missing from this entry's history, which isInHistory tells, another entry has committed it.
//
// That history is known without gaps only after knownSinceMs, in Unix milliseconds. For an older base, or a base
// without a file name, the result is false.
func WasCommittedElsewhere(base table.MetadataLogEntry, isInHistory bool, knownSinceMs int64) bool {
	return base.MetadataFile != "" && !isInHistory && base.TimestampMs > knownSinceMs
}

// classify decides about one metadata file of this table that is not a known ancestor of the current version. c is the
// file as listed, and v is its content. It returns ErrSkipped if the file proves a commit through another catalog
// entry.
//
// Otherwise it adds an old version or a failed commit to l.obsolete, and a file that another entry may be using to
// l.unresolved. An obsolete file that readers may open through version-hint.text is added to neither, so that it is not
// deleted.
func (l *metadataLineage) classify(c store.Object, v *metadatafile.Outline) error {
	// There are two proofs of a commit elsewhere: v was built on a version that this entry never had, or a version hint
	// leads to v. A version hint points only to a committed version. It proves nothing if v is older than the known
	// history, where v may be an ancestor.
	base := v.Base()
	predatesHistory := v.UpdatedMs <= l.oldestLinkedMs
	if WasCommittedElsewhere(base, l.ancestors[VersionKey(base.MetadataFile)], l.oldestLinkedMs) || (l.versionHints.leadTo(v.Path) && !predatesHistory) {
		return l.divergedError(v)
	}

	obsolete, err := l.isObsolete(v, predatesHistory)
	if err != nil {
		return err
	}
	if !obsolete {
		l.unresolved = append(l.unresolved, v)
		return nil
	}

	// v is obsolete. If it is a failed commit of compactor, find out whether the files of its snapshot are still in
	// storage.
	head := v.Snapshot(v.CurrentSnapshotID)
	addsOwnSnapshot := head != nil && head.Summary.RunID != "" && head.TimestampMs > base.TimestampMs
	if addsOwnSnapshot && !predatesHistory {
		// A run that survives a conflict deletes the manifest list.
		isReadable, err := l.isReadable(v)
		if err != nil {
			return err
		}
		l.hasAbandonedOutputs = l.hasAbandonedOutputs || isReadable
	}

	// The versions in the log of an old version are older still, so they need not be read.
	if predatesHistory {
		for _, entry := range v.Log {
			l.ancestors[VersionKey(entry.MetadataFile)] = true
		}
	}
	if !l.versionHints.leadTo(c.Path) {
		l.obsolete = append(l.obsolete, c)
	}
	return nil
}

// isObsolete reports whether v, a metadata file that is not a known ancestor of the current version, can be taken for
// an old version or a failed commit. If not, v may be the current version of another catalog entry. predatesHistory
// means that v is no newer than the oldest known ancestor.
func (l *metadataLineage) isObsolete(v *metadatafile.Outline, predatesHistory bool) (bool, error) {
	// compactor wrote the file for this entry, so no other entry can have committed it.
	if id, err := l.entryID(); err != nil || metadatafile.IsMarked(v.Path, id) {
		return err == nil, err
	}
	if isSuperseded, err := l.isSuperseded(v, predatesHistory); err != nil || isSuperseded {
		return isSuperseded, err
	}

	// A writer that learns that its commit failed deletes the manifest list.
	isReadable, err := l.isReadable(v)
	return !isReadable, err
}

// isReadable reports whether the manifest list of v's current snapshot still exists. If it does not, nobody can query
// the table through v. A version without a snapshot or without a manifest list counts as readable.
func (l *metadataLineage) isReadable(v *metadatafile.Outline) (bool, error) {
	head := v.Snapshot(v.CurrentSnapshotID)
	if head == nil || head.ManifestList == "" {
		return true, nil
	}
	found, err := l.files.Exists(head.ManifestList)
	if err != nil {
		return false, fmt.Errorf("check the current snapshot of %s: %w", v.Path, err)
	}
	return found, nil
}

// isSuperseded reports whether the table's writers have continued through this catalog entry after the metadata file v
// was written. That shows that v is not the version that they use. A write shortly before v counts too, because v may
// have lost the commit race against it. predatesHistory means that v is no newer than the oldest known ancestor of the
// current version.
//
// Only snapshots in which another writer changed rows count, because maintenance commits also succeed on a stale entry.
// The versions in the metadata log are searched too, because the writer's snapshot may have expired.
func (l *metadataLineage) isSuperseded(v *metadatafile.Outline, predatesHistory bool) (bool, error) {
	for _, location := range slices.Backward(append(history.MetadataLog(l.tbl.Metadata()), l.tbl.MetadataLocation())) {
		if !predatesHistory && VersionKey(location) == VersionKey(v.Base().MetadataFile) {
			break // No write in v's base, or before it, is later than v.
		}
		write, cached := l.writes[location]
		if !cached {
			ancestor, err := l.readAncestor(location)
			if err != nil {
				return false, err
			}
			if ancestor != nil {
				write = ancestor.LastWrite()
			}
			l.writes[location] = write
		}

		// v is an old version if this entry has a write that is at least as new as v's last one. It is a failed commit
		// if this entry has a write that v lacks, and that either came after v or may have won the race against v.
		oldVersion := predatesHistory && write.TimestampMs >= v.LastWrite().TimestampMs
		laterWrite := v.Snapshot(write.ID) == nil && write.TimestampMs > max(v.Base().TimestampMs, v.UpdatedMs-commitRaceWindow.Milliseconds())
		if oldVersion || laterWrite {
			return true, nil
		}
	}
	return false, nil
}

// divergedError returns the ErrSkipped for a metadata file, v, that proves commits through another catalog entry. The
// message names v and those of its predecessors that this entry never had.
func (l *metadataLineage) divergedError(v *metadatafile.Outline) error {
	diverged := []string{v.Path}
	for _, entry := range slices.Backward(v.Log) {
		if l.ancestors[VersionKey(entry.MetadataFile)] || entry.TimestampMs <= l.oldestLinkedMs {
			break
		}
		diverged = append(diverged, path.Base(entry.MetadataFile))
	}

	return outcome.Mark(ErrUnknownCommits, fmt.Errorf("the catalog entry of %s is stale or shares its files with another table: it points to %s, but storage has commits "+
		"that were made through another name or catalog (%s); maintain the table through the entry that its writers use, or, "+
		"to discard those commits, move their metadata files out of the table's location: %w",
		tablename.Of(l.tbl), l.tbl.MetadataLocation(), textfmt.JoinTruncated(diverged), outcome.ErrSkipped))
}
