package ttl

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
)

// A writer that does not take the claim can append more often than a large table can be planned. Appends remove no file
// and delete no row, so a plan stays valid if it takes in the added files.

// appendsSince returns the IDs of the snapshots of main after the given one. onlyAppends is false if any of them is no
// append, or if the given snapshot is no ancestor.
func appendsSince(meta table.Metadata, snapshotID int64) (ids map[int64]bool, onlyAppends bool) {
	ids = map[int64]bool{}
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		if s.SnapshotID == snapshotID {
			return ids, true
		}
		if history.Summary(s).Operation != table.OpAppend {
			break
		}
		ids[s.SnapshotID] = true
	}
	return nil, false
}

// followAppends makes p the plan of the current snapshot of tbl, which has the given manifests. It reads only the new
// manifests. If the table has had other commits than appends, it changes nothing and returns false.
func (p *plan) followAppends(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) (hasFollowed bool, _ error) {
	appends, onlyAppends := appendsSince(tbl.Metadata(), p.snapshotID)
	if !onlyAppends {
		return false, nil
	}

	isKnown := map[string]bool{}
	for _, m := range p.manifests {
		isKnown[m.FilePath()] = true
	}
	added := p.classify(slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return isKnown[m.FilePath()] }))

	// An append may merge delete manifests. It should add no deletes, but not every writer names its operation correctly.
	addsDeletes := slices.ContainsFunc(added.deletes, iceberg.ManifestFile.HasAddedFiles)
	if addsDeletes || len(p.next) == 0 {
		return false, nil
	}

	p.snapshotID = tbl.CurrentSnapshot().SnapshotID
	p.meta = tbl.Metadata()
	p.manifests = manifests
	p.unread = slices.Concat(p.unread, added.undated, added.unwritable)

	// Late rows go with the rest of their partition.
	takesAll := len(p.next) == p.old.files
	isAdded := func(e iceberg.ManifestEntry) bool { return appends[e.SnapshotID()] }
	return true, p.scan(ctx, added.dated, isAdded, func(f oldFile) {
		if takesAll || slices.ContainsFunc(p.next, func(planned oldFile) bool { return planned.partition == f.partition }) {
			p.next = append(p.next, f)
		}
	})
}
