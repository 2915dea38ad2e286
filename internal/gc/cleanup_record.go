package gc

import (
	"context"
	"crypto/rand"
	"errors"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// maxOutsideFiles limits the files out of scope that the record lists, to about 4 MiB.
const maxOutsideFiles = 25_000

// pendingDelete is an entry of the cleanup record: the snapshots that one of compactor's commits removes, with the
// intent to delete their files. It is written before the commit, confirmed after it, and removed after the sweep.
//
// The record is untrusted. It names the manifest lists from which a sweep starts, and Sweep decides what is dead.
type pendingDelete struct {
	ID        string `json:"id"`
	TableUUID string `json:"table-uuid"` // Tables can share a location.

	Snapshots  []recordedSnapshot `json:"snapshots"`
	Statistics []string           `json:"statistics,omitempty"`
	// Boundary holds the first and last snapshots of each stretch of history that the commit retains. It does not
	// give up their files, even if an expiration that keeps its files removes them before the sweep.
	Boundary []recordedSnapshot `json:"boundary,omitempty"`
	// Outside takes the place of the snapshots after a sweep. It lists their dead files that were out of scope.
	Outside []string `json:"outside,omitempty"`

	// UnconfirmedOn is the metadata file that the commit builds on, until it is known to have applied and lost no ref.
	UnconfirmedOn string `json:"unconfirmed-on,omitempty"`
	// GracePeriod is how long the files must remain restorable.
	GracePeriod time.Duration `json:"grace-period-ns,omitempty"`
	// KeptFor names the unresolved metadata files for which the last sweep has kept files.
	KeptFor []string `json:"kept-for,omitempty"`

	isResumed bool // an earlier run has written it
}

// recordedSnapshot is as much of a snapshot as a sweep needs.
type recordedSnapshot struct {
	ID           int64    `json:"snapshot-id"`
	ParentID     *int64   `json:"parent-snapshot-id,omitempty"`
	ManifestList string   `json:"manifest-list,omitempty"`
	Manifests    []string `json:"manifests,omitempty"` // Format version 1 allows this instead of a manifest list.
}

// newPendingDelete describes a commit that removes the expiring snapshots from base.
func newPendingDelete(base *table.Table, expiring []table.Snapshot, gracePeriod time.Duration) *pendingDelete {
	meta := base.Metadata()
	r := &pendingDelete{ID: rand.Text(), TableUUID: catalog.IdentityOf(base).UUID(), UnconfirmedOn: base.MetadataLocation(), GracePeriod: gracePeriod}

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

func tableSnapshots(recorded []recordedSnapshot) []table.Snapshot {
	snapshots := make([]table.Snapshot, len(recorded))
	for i, s := range recorded {
		snapshots[i] = table.Snapshot{SnapshotID: s.ID, ParentSnapshotID: s.ParentID, ManifestList: s.ManifestList, ManifestLocations: s.Manifests}
	}
	return snapshots
}

// hasAny reports whether d has one of the snapshots with the given IDs.
func (d *pendingDelete) hasAny(ids []int64) bool {
	set := history.IDSet(ids)
	return slices.ContainsFunc(d.Snapshots, func(s recordedSnapshot) bool { return set[s.ID] })
}

// readPendingDeletes returns the entries of the cleanup record in tbl's location. An invalid record has none.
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

// updatePendingDeletes stores and removes entries. It reads the record again, so that it keeps those of concurrent runs.
func updatePendingDeletes(ctx context.Context, tbl *table.Table, stored, removed []*pendingDelete) error {
	changed := slices.Concat(stored, removed)
	if len(changed) == 0 {
		return nil
	}
	record, before, err := readPendingDeletes(ctx, tbl)
	if err != nil {
		return err
	}

	after := slices.DeleteFunc(slices.Clone(before), func(r *pendingDelete) bool {
		return slices.ContainsFunc(changed, func(other *pendingDelete) bool { return other.ID == r.ID })
	})
	switch {
	case len(stored) == 0 && len(after) == len(before):
		return nil
	case len(stored)+len(after) == 0:
		return record.Remove(ctx)
	default:
		return record.Write(ctx, append(after, stored...))
	}
}

// confirmDead returns the recorded files that the table does not reference. In the table's location, they must also be
// of a kind that Iceberg writes.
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

// isValid reports whether a recorded pending delete can be swept. It is false for good if the commit did not apply, has
// lost a ref, or if the pending delete names corrupt manifests or live files. retained are all snapshots of current.
func (d *pendingDelete) isValid(ctx context.Context, current *table.Table, retained []table.Snapshot) (bool, error) {
	if len(d.Snapshots)+len(d.Statistics) == 0 {
		return len(d.Outside) > 0, nil
	}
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

	// A sweep compares these files only with the table's metadata, so none of them may be a live data or delete file.
	var isForged atomic.Bool
	err = visitEntries(ctx, manifest.Reader{Storage: files}.PathsOnly(), retained, func(e iceberg.ManifestEntry) {
		if named.visited[tablepath.Parse(e.DataFile().FilePath()).Hash()] {
			isForged.Store(true)
		}
	})
	return err == nil && !isForged.Load(), err
}

// isInMetadataLog reports whether the log shows one commit that has removed exactly d's snapshots and lost no ref.
// It settles a pending delete whose run ended between sending the commit and confirming it.
func (d *pendingDelete) isInMetadataLog(ctx context.Context, current *table.Table) (bool, error) {
	log := append(history.MetadataLog(current.Metadata()), current.MetadataLocation())
	base := slices.IndexFunc(log, func(file string) bool { return tablepath.Parse(file) == tablepath.Parse(d.UnconfirmedOn) })
	if base < 0 {
		return false, nil
	}

	var before *refState
	for _, file := range log[base:] {
		states, err := newRefHistory(1).states(ctx, current, []string{file})
		if err != nil || states[0] == nil {
			return false, err
		}
		after := states[0]
		if before != nil && !d.hasAny(after.snapshots) {
			removed := history.IDSet(before.snapshots)
			for _, id := range after.snapshots {
				delete(removed, id)
			}
			isSameCommit := maps.Equal(removed, history.IDSet(history.IDs(tableSnapshots(d.Snapshots))))
			return isSameCommit && len(lostRefs(before, after)) == 0, nil
		}
		before = after
	}
	return false, nil
}
