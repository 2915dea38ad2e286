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

// commitRaceWindow is how much later than the winner of a commit race the loser may have written
// its metadata file, clock skew included.
const commitRaceWindow = 10 * time.Minute

// hadoopMetadataName matches vN.metadata.json and its compressed forms.
var hadoopMetadataName = regexp.MustCompile(`^v(\d+)\.`)

// VersionKey identifies a metadata file however its location is spelled. File names contain a UUID,
// except for Hadoop-style names, which are unique only within their directory.
func VersionKey(location string) uint64 {
	if base := path.Base(location); !hadoopMetadataName.MatchString(base) {
		return tablepath.LooseHash(base)
	}
	return tablepath.LooseHash(tablepath.Parse(location).Key)
}

// metadataLineage classifies the metadata files that are in storage but not in a table's metadata
// log. docs/adr/0013-shared-tables-are-detected-before-deleting.md explains the rules.
type metadataLineage struct {
	tbl     *table.Table
	files   *store.FS
	entryID func() (string, error) // of the table's catalog entry

	unlogged       []store.Object // newest first
	versionHints   versionHintSet
	ancestors      map[uint64]bool                  // versions that were committed through this catalog entry
	oldestLinkedMs int64                            // timestamp of the oldest version linked to the current one
	writes         map[string]metadatafile.Snapshot // lastWrite by metadata file

	obsolete   []store.Object          // old versions and failed commits
	unresolved []*metadatafile.Outline // either a failed commit or the current version of another entry

	hasAbandonedOutputs bool
}

// newMetadataLineage starts from a listing, which may include files of other tables.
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

// resolve fills in obsolete and unresolved. It returns ErrSkipped if a file was certainly committed
// through another catalog entry.
func (l *metadataLineage) resolve(ctx context.Context, reload func(context.Context) (*table.Table, error)) error {
	if len(l.unlogged) == 0 {
		return nil
	}

	loggedSinceMs := l.oldestLinkedMs
	for entry := range l.tbl.Metadata().PreviousFiles() {
		loggedSinceMs = min(loggedSinceMs, entry.TimestampMs)
	}

	// The listing is newer than the table, so it may include ordinary concurrent commits. The trace
	// starts from the reloaded version alone: writers may have deleted the versions in between, and
	// classify relies on a history without gaps after the horizon.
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

// traceAncestors follows metadata logs back from the current version. It reads only the oldest
// available file of each log. Files older than sinceMs are requested only if they were listed.
func (l *metadataLineage) traceAncestors(sinceMs int64) error {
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

// readAncestor returns nil for a logged file that is unavailable. The log of a table that was moved
// may point to a location that the table's credentials no longer cover.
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

// WasCommittedElsewhere reports whether base, the version from which some metadata file was derived, was
// committed through another catalog entry. Writers build only on committed versions, so that is true of a
// Base that is missing from the table's own history. That history is known without gaps from knownSinceMs on.
func WasCommittedElsewhere(base table.MetadataLogEntry, isInHistory bool, knownSinceMs int64) bool {
	return base.MetadataFile != "" && !isInHistory && base.TimestampMs > knownSinceMs
}

// classify handles a version of this table that no metadata log links to the current version.
func (l *metadataLineage) classify(c store.Object, v *metadatafile.Outline) error {
	// A version hint points only to a committed version.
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

// isObsolete reports whether v is an old version or a failed commit.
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

// isReadable reports whether the manifest list of v's current snapshot, if it has one, still exists.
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

// isSuperseded reports whether the table's writers continued through this catalog entry after v.
// Maintenance commits do not count, because they also succeed on a stale entry. Logged versions are
// searched too, because the writer's snapshot may have expired.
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

		oldVersion := predatesHistory && write.TimestampMs >= v.LastWrite().TimestampMs
		laterWrite := v.Snapshot(write.ID) == nil && write.TimestampMs > max(v.Base().TimestampMs, v.UpdatedMs-commitRaceWindow.Milliseconds())
		if oldVersion || laterWrite {
			return true, nil
		}
	}
	return false, nil
}

func (l *metadataLineage) divergedError(v *metadatafile.Outline) error {
	diverged := []string{v.Path}
	for _, entry := range slices.Backward(v.Log) {
		if l.ancestors[VersionKey(entry.MetadataFile)] || entry.TimestampMs <= l.oldestLinkedMs {
			break
		}
		diverged = append(diverged, path.Base(entry.MetadataFile))
	}

	return fmt.Errorf("the catalog entry of %s is stale or shares its files with another table: it points to %s, but storage has commits "+
		"that were made through another name or catalog (%s); maintain the table through the entry that its writers use, or, "+
		"to discard those commits, move their metadata files out of the table's location: %w",
		tablename.Of(l.tbl), l.tbl.MetadataLocation(), textfmt.JoinTruncated(diverged), outcome.ErrSkipped)
}
