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

// maxSingleRemovals is the largest number of snapshots that are removed with one update each.
// Servers limit the size of a request.
const maxSingleRemovals = 10000

// removeSnapshotUpdates returns one update per snapshot, up to maxSingleRemovals. Catalogs built on
// Iceberg Java before 1.9 reject an update that removes several snapshots.
func removeSnapshotUpdates(ids []int64) (updates []table.Update) {
	if len(ids) > maxSingleRemovals {
		return []table.Update{table.NewRemoveSnapshotsUpdate(ids, false)}
	}
	localIDs := ids
	for id := range slices.Chunk(ids, 1) {
		updates = append(updates, snapshotRemoval{table.NewRemoveSnapshotsUpdate(id, false), localIDs})
		localIDs = nil
	}
	return updates
}

// snapshotRemoval is an update that removes one snapshot when sent to a server. When the updates
// are applied locally, the first removes all snapshots, because separate removals take quadratic time.
type snapshotRemoval struct {
	table.Update

	localIDs []int64
}

func (r snapshotRemoval) Apply(b *table.MetadataBuilder) error {
	if len(r.localIDs) == 0 {
		return nil
	}
	return b.RemoveSnapshots(r.localIDs, false) //nolint:wrapcheck // The caller adds the context.
}

// MarshalJSON encodes the single-snapshot update.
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

// describeRefChange describes a ref that differs between base and current, or returns "".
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

// expirationChange is the commit.Change that removes snapshots, refs, schemas and specs. It adds no snapshot, so only their
// absence shows that the commit was applied.
type expirationChange struct{ plan expirationPlan }

func (expirationChange) Allows(action string) bool {
	return slices.Contains([]string{
		table.UpdateRemoveSnapshots, table.UpdateRemoveSnapshotRef, table.UpdateRemoveStatistics,
		table.UpdateRemovePartitionStatistics, table.UpdateRemoveSchemas, table.UpdateRemoveSpec,
	}, action)
}

func (expirationChange) KeptFiles() string { return "no file was deleted" }

// IsApplied reports whether everything that the plan removes is absent from the table.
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

// Precheck verifies that the refs have not changed since planning. The request asserts every known
// ref, but it cannot assert that no ref was added, and a catalog drops a ref with its snapshot.
func (expirationChange) Precheck(base, current *table.Table) error {
	if difference := describeRefChange(base.Metadata(), current.Metadata()); difference != "" {
		return fmt.Errorf("%s, although the claim is held; nothing was expired: %w", difference, outcome.ErrConflict)
	}
	return nil
}
