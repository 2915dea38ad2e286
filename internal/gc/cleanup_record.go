package gc

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// maxOutsideFiles limits how many paths _compactor/cleanup.json stores of expired files that could not be deleted
// because they are outside the table's directories. That many paths take about 4 MiB.
const maxOutsideFiles = 25_000

// pendingDelete is the intent to delete the files of the snapshots that one of compactor's commits expires. It is an
// entry of the cleanup record, _compactor/cleanup.json, from which a later run finishes an interrupted expiration.
//
// For example, metadata file v7 has the snapshots S1 to S6, and a run expires S1 and S2:
//
//  1. Cleanup.Record stores an entry with the Snapshots S1 and S2, and with UnconfirmedOn set to v7.
//  2. The commit creates v8, which has S3 to S6.
//  3. Cleanup.Confirm clears UnconfirmedOn, once CheckLostRefs has passed.
//  4. Cleanup.Sweep deletes the files that only S1 and S2 reference.
//  5. Cleanup.Close removes the entry.
//
// If the run is killed, the next run finds the entry:
//
//   - After 1, the table still has S1 and S2, so the entry is discarded.
//   - After 2, the entry is swept only if the metadata log shows that one commit since v7 has removed exactly S1 and
//     S2, and has lost no ref. Otherwise it is discarded, and the files are left to orphan removal.
//   - After 3, or during 4, the entry is swept. The files that are already gone are skipped.
//
// The record is untrusted. Cleanup.Sweep takes from it only where to start, and checks each file against the table.
type pendingDelete struct {
	ID string `json:"id"`
	// TableUUID identifies the table that the entry belongs to. Tables that share a location also share the record.
	TableUUID string `json:"table-uuid"`

	Snapshots []recordedSnapshot `json:"snapshots"` // the snapshots that the commit expires
	// Statistics has the paths of the statistics files of the expired snapshots.
	Statistics []string `json:"statistics,omitempty"`
	// Boundary holds the first and last snapshots of each stretch of history that the commit retains, such as S3 and S6
	// if S3 to S6 remain. A sweep keeps their files even if they are no longer in the table, because another expiration
	// may have removed them with the intent to keep their files.
	Boundary []recordedSnapshot `json:"boundary,omitempty"`
	// Outside lists files of expired snapshots that could not be deleted, because they are outside the table's
	// directories. They wait until the operator permits their location. An entry with such files has no snapshots.
	Outside []string `json:"outside,omitempty"`
	// LostRef is a branch or tag that an expiration has dropped by accident. An entry with such a ref deletes nothing.
	// It keeps the ref's files from all sweeps and from orphan removal, also once the metadata log has forgotten the loss.
	LostRef *namedRef `json:"lost-ref,omitempty"`

	// UnconfirmedOn is the location of the metadata file that the expiration's commit builds on. It is cleared once
	// that commit is known to have applied without losing a branch or tag. While it is set, none of the entry's files
	// may be deleted.
	UnconfirmedOn string `json:"unconfirmed-on,omitempty"`
	// GracePeriod is how long the files must stay in the trash, even if a later run removes them. Zero requires no time
	// in the trash.
	GracePeriod time.Duration `json:"grace-period-ns,omitempty"`
	// KeptFor lists the metadata files that another catalog may use, if the last Cleanup.Sweep has kept some of the
	// entry's files because those metadata files reference them. Otherwise it is empty.
	KeptFor []string `json:"kept-for,omitempty"`

	isResumed    bool       // the entry was read from the record, not created by this run
	lostByCommit []namedRef // the refs that isInMetadataLog has seen disappear with the entry's snapshots
}

// recordedSnapshot is a snapshot as _compactor/cleanup.json stores it, with only the fields that are needed to find its
// files.
type recordedSnapshot struct {
	ID           int64    `json:"snapshot-id"`
	ParentID     *int64   `json:"parent-snapshot-id,omitempty"`
	ManifestList string   `json:"manifest-list,omitempty"`
	Manifests    []string `json:"manifests,omitempty"` // Format version 1 allows this instead of a manifest list.
}

// newPendingDelete returns the entry of _compactor/cleanup.json for a commit that will remove the expiring snapshots
// from base. The entry is marked as unconfirmed, because the commit may yet fail. gracePeriod is how long their files
// must stay in the trash.
func newPendingDelete(base *table.Table, expiring []table.Snapshot, gracePeriod time.Duration) *pendingDelete {
	meta := base.Metadata()
	r := &pendingDelete{ID: rand.Text(), TableUUID: catalog.IdentityOf(base).UUID(), UnconfirmedOn: base.MetadataLocation(), GracePeriod: gracePeriod}

	// A retained snapshot is on the boundary if it lacks a retained parent or a retained child, or if a child expires.
	expires := history.IDSet(history.IDs(expiring))
	present := history.IDSet(history.IDs(meta.Snapshots()))
	hasRetainedChild := map[int64]bool{}
	hasExpiringChild := map[int64]bool{}
	for _, s := range meta.Snapshots() {
		if s.ParentSnapshotID != nil && expires[s.SnapshotID] {
			hasExpiringChild[*s.ParentSnapshotID] = true
		} else if s.ParentSnapshotID != nil {
			hasRetainedChild[*s.ParentSnapshotID] = true
		}
	}
	for _, s := range meta.Snapshots() {
		recorded := recordedSnapshot{ID: s.SnapshotID, ParentID: s.ParentSnapshotID, ManifestList: s.ManifestList, Manifests: s.ManifestLocations}
		hasRetainedParent := s.ParentSnapshotID != nil && present[*s.ParentSnapshotID] && !expires[*s.ParentSnapshotID]
		switch {
		case expires[s.SnapshotID]:
			r.Snapshots = append(r.Snapshots, recorded)
		case !hasRetainedParent || !hasRetainedChild[s.SnapshotID] || hasExpiringChild[s.SnapshotID]:
			r.Boundary = append(r.Boundary, recorded)
		}
	}

	for _, f := range history.StatisticsFiles(meta) {
		if expires[f.SnapshotID] {
			r.Statistics = append(r.Statistics, f.Path)
		}
	}
	return r
}

// tableSnapshots converts snapshots that were stored in _compactor/cleanup.json to the type that manifest readers
// accept. Only the ID, the parent's ID and the locations of the manifest list or manifests are set.
func tableSnapshots(recorded []recordedSnapshot) []table.Snapshot {
	snapshots := make([]table.Snapshot, len(recorded))
	for i, s := range recorded {
		snapshots[i] = table.Snapshot{SnapshotID: s.ID, ParentSnapshotID: s.ParentID, ManifestList: s.ManifestList, ManifestLocations: s.Manifests}
	}
	return snapshots
}

// hasAny reports whether one of the snapshots that d expires has one of the given IDs.
func (d *pendingDelete) hasAny(ids []int64) bool {
	set := history.IDSet(ids)
	return slices.ContainsFunc(d.Snapshots, func(s recordedSnapshot) bool { return set[s.ID] })
}

// readPendingDeletes reads _compactor/cleanup.json, the record of the deletes that expirations have not finished. It
// returns a handle to that record, and its entries. They can include the entries of other tables in tbl's location. A
// record that is missing or cannot be decoded has no entries, and is not an error.
func readPendingDeletes(ctx context.Context, tbl *table.Table) (records.Record, []*pendingDelete, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return records.Record{}, nil, err
	}

	var pending []*pendingDelete
	record := records.Open(files, tbl.Location(), records.Cleanup)
	if err = record.Read(ctx, &pending); errors.Is(err, records.ErrInvalid) {
		return record, nil, nil
	}
	return record, slices.DeleteFunc(pending, func(r *pendingDelete) bool { return r == nil }), err
}

// updatePendingDeletes rewrites tbl's _compactor/cleanup.json: it adds or replaces the entries in stored, and drops the
// entries in removed. It reads the file again first, to keep the entries that other runs have added until then. It
// deletes the file once no entry is left.
func updatePendingDeletes(ctx context.Context, tbl *table.Table, stored, removed []*pendingDelete) error {
	changed := slices.Concat(stored, removed)
	if len(changed) == 0 {
		return nil
	}
	record, before, err := readPendingDeletes(ctx, tbl)
	if err != nil {
		return err
	}

	isChanged := make(map[string]bool)
	for _, d := range changed {
		isChanged[d.ID] = true
	}
	after := slices.DeleteFunc(slices.Clone(before), func(d *pendingDelete) bool { return isChanged[d.ID] })
	switch {
	case len(stored) == 0 && len(after) == len(before):
		return nil
	case len(stored)+len(after) == 0:
		return record.Remove(ctx)
	default:
		return record.Write(ctx, append(after, stored...))
	}
}

// confirmDead filters recorded, the paths that _compactor/cleanup.json lists as waiting to be deleted, and returns the
// rest. Anyone who can write to the table can forge that list. confirmDead therefore drops the files that current
// references, and the files in the table's location that lack the extension of an Iceberg file. It modifies recorded.
func confirmDead(ctx context.Context, current *table.Table, recorded []string) ([]string, error) {
	if len(recorded) == 0 {
		return nil, nil
	}
	refs := newReferences(nil)
	if err := refs.load(ctx, current); err != nil {
		return nil, err
	}
	return slices.DeleteFunc(recorded, func(path string) bool {
		return refs.contains(path) || (tablepath.IsUnderAny(path, []string{current.Location()}) && !hasIcebergExtension(path))
	}), nil
}

// isValid reports whether the deletes that d describes may be carried out. d was read from _compactor/cleanup.json,
// which can be outdated or forged. retained are all snapshots of current. It also drops from d any statistics file that
// lacks the extension of an Iceberg file.
//
// If d lists snapshots, the result is false unless their commit is known to have applied without losing a branch or
// tag. It is also false if d names corrupt manifests, or presents a live data or delete file as metadata. The caller
// then discards d. An error means that the check could not be completed, and can be repeated later.
func (d *pendingDelete) isValid(ctx context.Context, current *table.Table, retained []table.Snapshot) (bool, error) {
	// An entry that only lists files by name is checked later, by confirmDead.
	if len(d.Snapshots)+len(d.Statistics) == 0 {
		return len(d.Outside) > 0, nil
	}

	// The commit must have applied: its snapshots are gone, and either its run or the metadata log confirms it.
	if len(d.Snapshots) == 0 || d.hasAny(history.IDs(retained)) {
		return false, nil
	}
	if d.UnconfirmedOn != "" {
		if isConfirmed, err := d.isInMetadataLog(ctx, current); !isConfirmed {
			return false, err
		}
	}

	files, err := tableio.Open(ctx, current)
	if err != nil {
		return false, err
	}

	// Collect what the record presents as statistics files, manifest lists and manifests.
	d.Statistics = slices.DeleteFunc(d.Statistics, func(path string) bool { return !hasIcebergExtension(path) })
	named := newReferences(nil)
	reader := manifest.Reader{Storage: files, IgnoreMissing: true, IgnoreCounts: true}
	snapshots := history.Without(tableSnapshots(slices.Concat(d.Snapshots, d.Boundary)), history.IDs(retained))
	switch err := visitFiles(ctx, reader, snapshots, named.markVisited, func(string, bool) {}); {
	case errors.Is(err, manifest.ErrCorrupt):
		return false, nil
	case err != nil:
		return false, err
	}
	for _, path := range d.Statistics {
		named.markVisited(path)
	}

	// A sweep compares these files only with the table's metadata, not with its manifest entries. A forged record could
	// therefore have a live data or delete file deleted by presenting it as, say, a statistics file.
	var isForged atomic.Bool
	err = visitEntries(ctx, manifest.Reader{Storage: files}.PathsOnly(), retained, func(e iceberg.ManifestEntry) {
		if named.visited[tablepath.Parse(e.DataFile().FilePath()).Hash()] {
			isForged.Store(true)
		}
	})
	return err == nil && !isForged.Load(), err
}

// isInMetadataLog reports whether the metadata log of current proves that d's commit has applied. That requires a
// single commit, after the version d.UnconfirmedOn, that has removed exactly d's snapshots and has lost no ref. It is
// needed if a run ended between sending its commit and confirming it. The result is false if the log no longer reaches
// back far enough, or if one of its files is missing. An error wraps errIncompleteHistory, unless a file is corrupt or
// the job may not read it. Waiting would not reveal a lost ref in those cases.
func (d *pendingDelete) isInMetadataLog(ctx context.Context, current *table.Table) (bool, error) {
	log := append(history.MetadataLog(current.Metadata()), current.MetadataLocation())
	base := slices.IndexFunc(log, func(file string) bool { return tablepath.Parse(file) == tablepath.Parse(d.UnconfirmedOn) })
	if base < 0 {
		return false, nil
	}

	// Find the first version that has none of d's snapshots, and compare it with the version before it.
	var before *refState
	for _, file := range log[base:] {
		states, err := newRefHistory(1).states(ctx, current, []string{file})
		switch {
		case errors.Is(err, table.ErrInvalidMetadata) || store.IsDenied(err):
			return false, err
		case err != nil:
			return false, fmt.Errorf("%w: %w", errIncompleteHistory, err)
		case states[0] == nil:
			return false, nil
		}
		after := states[0]
		if before != nil && !d.hasAny(after.snapshots) {
			removed := history.IDSet(before.snapshots)
			for _, id := range after.snapshots {
				delete(removed, id)
			}
			isSameCommit := maps.Equal(removed, history.IDSet(history.IDs(tableSnapshots(d.Snapshots))))
			d.lostByCommit = lostRefs(before, after)
			return isSameCommit && len(d.lostByCommit) == 0, nil
		}
		before = after
	}
	return false, nil
}
