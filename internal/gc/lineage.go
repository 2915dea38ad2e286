package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// commitRaceWindow is how much later than the winner of a commit race the loser may have written
// its metadata file, clock skew included.
const commitRaceWindow = 10 * time.Minute

// hadoopMetadataName matches vN.metadata.json and its compressed forms.
var hadoopMetadataName = regexp.MustCompile(`^v(\d+)\.`)

// metadataVersion is the part of a metadata file that places it in a table's history. It is decoded
// without validation, because a file that iceberg-go rejects may still be in use by another engine.
type metadataVersion struct {
	tableIdentity

	UpdatedMs           int64                    `json:"last-updated-ms"`
	CurrentSnapshotID   int64                    `json:"current-snapshot-id"`
	SchemaID            int                      `json:"current-schema-id"`
	SpecID              int                      `json:"default-spec-id"`
	SortOrderID         int                      `json:"default-sort-order-id"`
	Heads               map[string]versionRef    `json:"refs"`
	Log                 []table.MetadataLogEntry `json:"metadata-log"`
	Snapshots           []versionSnapshot        `json:"snapshots"`
	Statistics          []versionStatistics      `json:"statistics"`
	PartitionStatistics []versionStatistics      `json:"partition-statistics"`
}

type versionSnapshot struct {
	ID           int64    `json:"snapshot-id"`
	ParentID     *int64   `json:"parent-snapshot-id"`
	TimestampMs  int64    `json:"timestamp-ms"`
	ManifestList string   `json:"manifest-list"`
	Manifests    []string `json:"manifests"` // format v1 allows this instead of a manifest list
	Summary      struct {
		Operation string `json:"operation"`
		RunID     string `json:"compactor.run-id"` // history.KeyRunID
	} `json:"summary"`
}

type versionRef struct {
	SnapshotID int64 `json:"snapshot-id"`
}

type versionStatistics struct {
	SnapshotID int64  `json:"snapshot-id"`
	Path       string `json:"statistics-path"`
}

// readMetadataVersion returns nil if the file does not exist or is not table metadata.
func readMetadataVersion(files *store.FS, location string) (*metadataVersion, error) {
	raw, err := metadatafile.Read(files, location)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	v := &metadataVersion{tableIdentity: tableIdentity{path: location}}
	if metadatajson.Decode(raw, v) != nil || v.Location == "" {
		return nil, nil
	}
	return v, nil
}

// base returns the version that v was derived from. Without a metadata log, it has no file name
// and v's own timestamp.
func (v *metadataVersion) base() table.MetadataLogEntry {
	if len(v.Log) == 0 {
		return table.MetadataLogEntry{TimestampMs: v.UpdatedMs}
	}
	return v.Log[len(v.Log)-1]
}

// lastWrite returns the newest snapshot in which another writer changed rows, or the zero value.
func (v *metadataVersion) lastWrite() versionSnapshot {
	var last versionSnapshot
	for _, s := range v.Snapshots {
		if s.Summary.Operation != string(table.OpReplace) && s.Summary.RunID == "" && s.TimestampMs >= last.TimestampMs {
			last = s
		}
	}
	return last
}

// hasForeignChange reports whether v differs from an earlier version in a way that compactor never
// causes: by another engine's snapshot, a tag, a rollback, or a change of schema, layout or properties.
func (v *metadataVersion) hasForeignChange(earlier *metadataVersion) bool {
	existed := make(map[int64]bool, len(earlier.Snapshots))
	for _, s := range earlier.Snapshots {
		existed[s.ID] = true
	}
	if slices.ContainsFunc(v.Snapshots, func(s versionSnapshot) bool { return !existed[s.ID] && s.Summary.RunID == "" }) {
		return true
	}

	// Old writers record main only as the current snapshot.
	for name, ref := range v.Heads {
		if name != table.MainBranch && existed[ref.SnapshotID] && ref.SnapshotID != earlier.Heads[name].SnapshotID {
			return true
		}
	}
	rolledBack := existed[v.CurrentSnapshotID] && v.CurrentSnapshotID != earlier.CurrentSnapshotID
	sameLayout := v.SchemaID == earlier.SchemaID && v.SpecID == earlier.SpecID && v.SortOrderID == earlier.SortOrderID
	return rolledBack || !sameLayout || !maps.Equal(v.Properties, earlier.Properties)
}

func (v *metadataVersion) snapshot(id int64) *versionSnapshot {
	if i := slices.IndexFunc(v.Snapshots, func(s versionSnapshot) bool { return s.ID == id }); i >= 0 {
		return &v.Snapshots[i]
	}
	return nil
}

// tableSnapshots returns the snapshots with only their IDs, parents, timestamps and manifest locations.
func (v *metadataVersion) tableSnapshots() []table.Snapshot {
	snapshots := make([]table.Snapshot, len(v.Snapshots))
	for i, s := range v.Snapshots {
		snapshots[i] = table.Snapshot{
			SnapshotID: s.ID, ParentSnapshotID: s.ParentID, TimestampMs: s.TimestampMs, ManifestList: s.ManifestList, ManifestLocations: s.Manifests,
		}
	}
	return snapshots
}

// versionKey identifies a metadata file however its location is spelled. File names contain a UUID,
// except for Hadoop-style names, which are unique only within their directory.
func versionKey(location string) uint64 {
	if base := path.Base(location); !hadoopMetadataName.MatchString(base) {
		return looseHash(base)
	}
	return looseHash(parsePath(location).key)
}

// metadataLineage classifies the metadata files that are in storage but not in a table's metadata
// log. docs/adr/0013-shared-tables-are-detected-before-deleting.md explains the rules.
type metadataLineage struct {
	tbl   *table.Table
	files *store.FS

	unlogged       []candidate // newest first
	hints          versionHints
	ancestors      map[uint64]bool            // versions that were committed through this catalog entry
	oldestLinkedMs int64                      // timestamp of the oldest version linked to the current one
	writes         map[string]versionSnapshot // lastWrite by metadata file

	obsolete   []candidate        // old versions and failed commits
	unresolved []*metadataVersion // either a failed commit or the current version of another entry
}

// newMetadataLineage starts from a listing, which may include files of other tables.
func newMetadataLineage(tbl *table.Table, files *store.FS, listed []candidate, hints versionHints) *metadataLineage {
	logged := map[uint64]bool{}
	for _, location := range append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation()) {
		logged[versionKey(location)] = true
	}

	unlogged := slices.DeleteFunc(slices.Clone(listed), func(c candidate) bool { return logged[versionKey(c.Path)] })
	slices.SortFunc(unlogged, func(a, b candidate) int {
		return cmp.Or(b.Modified.Compare(a.Modified), strings.Compare(b.Path, a.Path))
	})

	return &metadataLineage{
		tbl: tbl, files: files, unlogged: unlogged, oldestLinkedMs: tbl.Metadata().LastUpdatedMillis(),
		hints: hints, ancestors: map[uint64]bool{}, writes: map[string]versionSnapshot{},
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
	l.tbl, l.oldestLinkedMs = current, current.Metadata().LastUpdatedMillis()
	if err := l.traceAncestors(loggedSinceMs); err != nil {
		return err
	}

	return l.classifyAll()
}

// traceAncestors follows metadata logs back from the current version. It reads only the oldest
// available file of each log. Files older than sinceMs are requested only if they were listed.
func (l *metadataLineage) traceAncestors(sinceMs int64) error {
	unlinked := make(map[uint64]bool, len(l.unlogged))
	for _, c := range l.unlogged {
		unlinked[versionKey(c.Path)] = true
	}

	l.ancestors[versionKey(l.tbl.MetadataLocation())] = true
	delete(unlinked, versionKey(l.tbl.MetadataLocation()))
	entries := slices.Collect(l.tbl.Metadata().PreviousFiles())
	for len(entries) > 0 {
		var next []string
		for _, entry := range entries {
			key := versionKey(entry.MetadataFile)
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
func (l *metadataLineage) readAncestor(location string) (*metadataVersion, error) {
	v, err := readMetadataVersion(l.files, location)
	if err != nil && !errors.Is(err, fs.ErrPermission) {
		return nil, err
	}
	if v == nil || !v.belongsTo(l.tbl) {
		return nil, nil
	}
	return v, nil
}

// classifyAll goes from newest to oldest, so that one file's log accounts for many older files.
func (l *metadataLineage) classifyAll() error {
	otherTableVersions := map[uint64]bool{}
	for _, c := range l.unlogged {
		key := versionKey(c.Path)
		if otherTableVersions[key] {
			continue
		}
		if l.ancestors[key] {
			if !l.hints.leadTo(c.Path) {
				l.obsolete = append(l.obsolete, c)
			}
			continue
		}

		v, err := readMetadataVersion(l.files, c.Path)
		switch {
		case err != nil:
			return err
		case v == nil:
		case !v.belongsTo(l.tbl):
			for _, entry := range v.Log {
				otherTableVersions[versionKey(entry.MetadataFile)] = true
			}
		default:
			if err := l.classify(c, v); err != nil {
				return err
			}
		}
	}
	return nil
}

// WasCommittedElsewhere reports whether base, the version from which some metadata file was derived, was
// committed through another catalog entry. Writers build only on committed versions, so that is true of a
// base that is missing from the table's own history. That history is known without gaps from knownSinceMs on.
func WasCommittedElsewhere(base table.MetadataLogEntry, isInHistory bool, knownSinceMs int64) bool {
	return base.MetadataFile != "" && !isInHistory && base.TimestampMs > knownSinceMs
}

// classify handles a version of this table that no metadata log links to the current version.
func (l *metadataLineage) classify(c candidate, v *metadataVersion) error {
	// A version hint points only to a committed version.
	base := v.base()
	predatesHistory := v.UpdatedMs <= l.oldestLinkedMs
	if WasCommittedElsewhere(base, l.ancestors[versionKey(base.MetadataFile)], l.oldestLinkedMs) || l.hints.leadTo(v.path) && !predatesHistory {
		return l.divergedError(v)
	}

	obsolete, err := l.isSuperseded(v, predatesHistory)
	if err != nil {
		return err
	}
	if !obsolete {
		// A writer that learns that its commit failed deletes the manifest list.
		readable, err := l.isReadable(v)
		if err != nil {
			return err
		}
		obsolete = !readable
	}
	if !obsolete {
		l.unresolved = append(l.unresolved, v)
		return nil
	}

	if predatesHistory {
		for _, entry := range v.Log {
			l.ancestors[versionKey(entry.MetadataFile)] = true
		}
	}
	if !l.hints.leadTo(c.Path) {
		l.obsolete = append(l.obsolete, c)
	}
	return nil
}

// isReadable reports whether the manifest list of v's current snapshot, if it has one, still exists.
func (l *metadataLineage) isReadable(v *metadataVersion) (bool, error) {
	head := v.snapshot(v.CurrentSnapshotID)
	if head == nil || head.ManifestList == "" {
		return true, nil
	}
	found, err := exists(l.files, head.ManifestList)
	if err != nil {
		return false, fmt.Errorf("check the current snapshot of %s: %w", v.path, err)
	}
	return found, nil
}

// findMissedCommit returns an unresolved version that directly follows the current version and holds
// another engine's change, or nil. That commit is in flight, has failed, or has bypassed the catalog entry.
func (l *metadataLineage) findMissedCommit() (*metadataVersion, error) {
	for _, v := range l.unresolved {
		base := v.base()
		followsCurrent := versionKey(base.MetadataFile) == versionKey(l.tbl.MetadataLocation())
		if base.MetadataFile == "" { // Some writers keep no metadata log.
			followsCurrent = v.UpdatedMs > l.tbl.Metadata().LastUpdatedMillis()
		}
		if !followsCurrent {
			continue
		}

		current, err := l.readAncestor(l.tbl.MetadataLocation())
		if err != nil || current == nil || v.hasForeignChange(current) {
			return v, err
		}
	}
	return nil, nil
}

// isSuperseded reports whether the table's writers continued through this catalog entry after v.
// Maintenance commits do not count, because they also succeed on a stale entry. Logged versions are
// searched too, because the writer's snapshot may have expired.
func (l *metadataLineage) isSuperseded(v *metadataVersion, predatesHistory bool) (bool, error) {
	for _, location := range slices.Backward(append(history.MetadataLog(l.tbl.Metadata()), l.tbl.MetadataLocation())) {
		if !predatesHistory && versionKey(location) == versionKey(v.base().MetadataFile) {
			break // No write in v's base, or before it, is later than v.
		}
		write, cached := l.writes[location]
		if !cached {
			ancestor, err := l.readAncestor(location)
			if err != nil {
				return false, err
			}
			if ancestor != nil {
				write = ancestor.lastWrite()
			}
			l.writes[location] = write
		}

		oldVersion := predatesHistory && write.TimestampMs >= v.lastWrite().TimestampMs
		laterWrite := v.snapshot(write.ID) == nil && write.TimestampMs > max(v.base().TimestampMs, v.UpdatedMs-commitRaceWindow.Milliseconds())
		if oldVersion || laterWrite {
			return true, nil
		}
	}
	return false, nil
}

func (l *metadataLineage) divergedError(v *metadataVersion) error {
	diverged := []string{v.path}
	for _, entry := range slices.Backward(v.Log) {
		if l.ancestors[versionKey(entry.MetadataFile)] || entry.TimestampMs <= l.oldestLinkedMs {
			break
		}
		diverged = append(diverged, path.Base(entry.MetadataFile))
	}

	return fmt.Errorf("the catalog entry of %s is stale or shares its files with another table: it points to %s, but storage has commits "+
		"that were made through another name or catalog (%s); maintain the table through the entry that its writers use, or, "+
		"to discard those commits, move their metadata files out of the table's location: %w",
		tablename.Of(l.tbl), l.tbl.MetadataLocation(), textfmt.JoinTruncated(diverged), outcome.ErrSkipped)
}
