package expire

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// maxRemovals is the most updates of one commit request that remove a snapshot or its statistics. They take about 70
// bytes each, and proxies such as nginx reject a request of more than 1 MiB by default.
const maxRemovals = 10000

// firstCommit returns the part of the plan that fits into one request for a table with meta, and whether that is the
// whole plan. The oldest snapshots go first, as if earlier runs had expired them. Schemas and specs go with the last
// snapshots, which may use them.
func (p expirationPlan) firstCommit(meta table.Metadata) (_ expirationPlan, isWhole bool) {
	statistics := map[int64]int{}
	for s := range meta.Statistics() {
		statistics[s.SnapshotID]++
	}
	for s := range meta.PartitionStatistics() {
		statistics[s.SnapshotID]++
	}

	removals := 0
	for i, s := range p.snapshots {
		removals += 1 + statistics[s.SnapshotID]
		if removals > maxRemovals && i > 0 {
			p.snapshots = p.snapshots[:i]
			p.schemas = nil
			p.specs = nil
			return p, false
		}
	}
	return p, true
}

// removeSnapshotUpdates returns the updates that remove the snapshots with the given IDs. It returns one update per
// snapshot, because catalogs built on Iceberg Java before 1.9 reject an update that removes several.
func removeSnapshotUpdates(ids []int64) (updates []table.Update) {
	localIDs := ids
	for id := range slices.Chunk(ids, 1) {
		updates = append(updates, snapshotRemoval{table.NewRemoveSnapshotsUpdate(id, false), localIDs})
		localIDs = nil
	}
	return updates
}

// snapshotRemoval is an update that removes one snapshot when it is sent to a server, but behaves differently when
// compactor applies it to the metadata itself. There, the first update of a request removes all of the request's
// snapshots and the others do nothing, because separate removals take quadratic time.
type snapshotRemoval struct {
	table.Update

	// localIDs are the snapshots that this update removes when compactor applies it to the metadata itself. The first
	// update of a request has all of the request's snapshots, and the other updates have none.
	localIDs []int64
}

// Apply removes all snapshots of the request from b if r is the request's first removal, and otherwise does nothing.
func (r snapshotRemoval) Apply(b *table.MetadataBuilder) error {
	if len(r.localIDs) == 0 {
		return nil
	}
	return b.RemoveSnapshots(r.localIDs, false) //nolint:wrapcheck // The caller adds the context.
}

// MarshalJSON encodes r as it is sent to a server: as an update that removes one snapshot.
func (r snapshotRemoval) MarshalJSON() ([]byte, error) { return json.Marshal(r.Update) } //nolint:wrapcheck // A transparent decorator.

// newRequest builds the commit request for a plan. It asserts every known ref, so the commit
// fails if any of them has moved.
func newRequest(tbl *table.Table, p expirationPlan) table.TableCommit {
	meta := tbl.Metadata()
	reqs := []table.Requirement{table.AssertTableUUID(meta.TableUUID())}
	refs := maps.Collect(meta.Refs())
	for _, refName := range slices.Sorted(maps.Keys(refs)) {
		id := refs[refName].SnapshotID
		reqs = append(reqs, table.AssertRefSnapshotID(refName, &id))
	}
	if _, has := refs[table.MainBranch]; !has {
		reqs = append(reqs, table.AssertRefSnapshotID(table.MainBranch, nil))
	}

	var updates []table.Update
	for _, refName := range p.refs {
		updates = append(updates, table.NewRemoveSnapshotRefUpdate(refName))
	}
	expiring := history.IDSet(p.ids())
	for s := range meta.Statistics() {
		if expiring[s.SnapshotID] {
			updates = append(updates, table.NewRemoveStatisticsUpdate(s.SnapshotID))
		}
	}
	for s := range meta.PartitionStatistics() {
		if expiring[s.SnapshotID] {
			updates = append(updates, table.NewRemovePartitionStatisticsUpdate(s.SnapshotID))
		}
	}
	updates = append(updates, removeSnapshotUpdates(p.ids())...)

	if len(p.specs) > 0 {
		reqs = append(reqs, table.AssertDefaultSpecID(meta.DefaultPartitionSpec()))
		updates = append(updates, table.NewRemoveSpecUpdate(p.specs))
	}
	if len(p.schemas) > 0 {
		reqs = append(reqs, table.AssertCurrentSchemaID(meta.CurrentSchema().ID))
		updates = append(updates, table.NewRemoveSchemasUpdate(p.schemas))
	}
	return table.TableCommit{Identifier: tbl.Identifier(), Requirements: reqs, Updates: updates}
}

// describeRefChange returns a phrase for an error message about one branch or tag that was added, changed or removed
// between base and current. It returns "" if the refs are the same.
func describeRefChange(base, current table.Metadata) string {
	before, after := maps.Collect(base.Refs()), maps.Collect(current.Refs())
	for n, r := range after {
		if old, had := before[n]; !had {
			return fmt.Sprintf("%s %s is new and points at snapshot %d", r.SnapshotRefType, n, r.SnapshotID)
		} else if !old.Equals(r) {
			return fmt.Sprintf("%s %s has changed and points at snapshot %d", r.SnapshotRefType, n, r.SnapshotID)
		}
	}
	for n := range before {
		if _, ok := after[n]; !ok {
			return "ref " + n + " was removed"
		}
	}
	return ""
}

// simulateExpiration returns an in-memory copy of tbl with plan applied.
func simulateExpiration(tbl *table.Table, plan expirationPlan) (*table.Table, error) {
	meta, err := manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		for _, u := range newRequest(tbl, plan).Updates {
			if err := u.Apply(b); err != nil {
				return fmt.Errorf("%s: %w", u.Action(), err)
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("simulate expiration of %s: %w", tablename.Of(tbl), err)
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), nil
}

// expirationChange tells the committer what an expiration's request may contain, and how to find out whether the
// request was applied. An expiration adds no snapshot, so only the absence of the removed snapshots, refs, schemas and
// specs shows that. It implements commit.Change.
type expirationChange struct{ plan expirationPlan }

// Allows reports whether an expiration's request may contain an update with the given action. Only removals are
// allowed.
func (expirationChange) Allows(action string) bool {
	return slices.Contains([]string{
		table.UpdateRemoveSnapshots, table.UpdateRemoveSnapshotRef, table.UpdateRemoveStatistics,
		table.UpdateRemovePartitionStatistics, table.UpdateRemoveSchemas, table.UpdateRemoveSpec,
	}, action)
}

// KeptFiles tells the operator what has happened to the files if the outcome of the commit is unknown.
func (expirationChange) KeptFiles() string { return "the files of the snapshots are kept" }

// IsApplied reports whether everything that the plan removes is absent from current. The snapshot ID that it returns is
// always 0, because an expiration creates no snapshot.
func (c expirationChange) IsApplied(_ context.Context, _ commit.Request, current *table.Table) (bool, int64, error) {
	meta := current.Metadata()
	present := slices.ContainsFunc(c.plan.ids(), func(id int64) bool { return meta.SnapshotByID(id) != nil }) ||
		slices.ContainsFunc(meta.Schemas(), func(s *iceberg.Schema) bool { return slices.Contains(c.plan.schemas, s.ID) }) ||
		slices.ContainsFunc(meta.PartitionSpecs(), func(s iceberg.PartitionSpec) bool { return slices.Contains(c.plan.specs, s.ID()) })
	for refName := range meta.Refs() {
		present = present || slices.Contains(c.plan.refs, refName)
	}
	return !present, 0, nil
}

// CheckBeforeSend returns ErrConflict if a branch or tag differs between base, on which the plan was made, and current,
// which was loaded just before the request is sent. The request asserts every known ref, but it cannot assert that no
// ref was added. A catalog would silently drop a new ref together with its expiring snapshot.
func (expirationChange) CheckBeforeSend(base, current *table.Table) error {
	if difference := describeRefChange(base.Metadata(), current.Metadata()); difference != "" {
		return fmt.Errorf("%s, although the claim is held; nothing was expired: %w", difference, outcome.ErrConflict)
	}
	return nil
}
