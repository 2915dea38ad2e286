package planner

import (
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
)

// Coverage tracks a conversion of equality deletes across commits and batches. A data file is covered
// once position deletes remove every row that the equality deletes of the starting snapshot remove from
// it. Later equality deletes are out of scope, so that a stream cannot keep the conversion from ending.
//
// The zero value has not started, and has all equality deletes in scope.
type Coverage struct {
	sequence int64             // of the starting snapshot
	snapshot int64             // the coverage holds in this snapshot and its descendants
	files    map[pathHash]bool // false for a file that could not be converted
}

// Advance moves c to the current snapshot of tbl, which must have one. It starts over after a rollback.
func (c *Coverage) Advance(tbl *table.Table) {
	head := tbl.CurrentSnapshot()
	if !c.HoldsIn(tbl) {
		*c = Coverage{sequence: head.SequenceNumber, files: make(map[pathHash]bool)}
	}
	c.snapshot = head.SnapshotID
}

// HoldsIn reports whether the current snapshot of tbl is known to descend from c's latest snapshot.
func (c *Coverage) HoldsIn(tbl *table.Table) bool {
	if c.files == nil {
		return false
	}
	for s := range branchview.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		isChild := s.ParentSnapshotID != nil && *s.ParentSnapshotID == c.snapshot // The snapshot may have expired.
		if s.SnapshotID == c.snapshot || isChild {
			return true
		}
	}
	return false
}

// Add records that files are covered as of a snapshot that descends from c's latest snapshot.
func (c *Coverage) Add(snapshotID int64, files []File) {
	c.snapshot = snapshotID
	for _, f := range files {
		c.files[hashPath(f.Data.FilePath())] = true
	}
}

// Exclude records that files cannot be converted, so that they are not planned again.
func (c *Coverage) Exclude(files []File) {
	for _, f := range files {
		c.files[hashPath(f.Data.FilePath())] = false
	}
}

// includes reports whether a delete was live in the starting snapshot. Its data sequence number does
// not tell, because a rewrite can add a file with an old one.
func (c *Coverage) includes(d *Entry) bool {
	return c.files == nil || max(d.Sequence, d.fileSequence) <= c.sequence
}

// oldestData holds the lowest data sequence number of a set of data files, by partition and overall.
type oldestData map[partitionID]int64

// allSpecs is the spec ID under which oldestData holds the overall minimum.
const allSpecs = -1

func (o oldestData) add(partition partitionID, sequence int64) {
	for _, id := range []partitionID{partition, {spec: allSpecs}} {
		if oldest, found := o[id]; !found || sequence < oldest {
			o[id] = sequence
		}
	}
}

// needs reports whether the equality delete d applies to a file in the set.
func (o oldestData) needs(meta table.Metadata, d *Entry) bool {
	id := d.partitionID()
	if meta.PartitionSpecByID(d.Spec()).IsUnpartitioned() {
		id = partitionID{spec: allSpecs}
	}
	oldest, found := o[id]
	return found && oldest < d.Sequence
}

func (e *Entry) partitionID() partitionID { return partitionID{e.Spec(), e.key} }

// equalityDeletesIn returns the equality deletes in the scope of c whose manifests can be rewritten.
// It omits Unused, which needs no conversion.
func (p *Plan) equalityDeletesIn(meta table.Metadata, c *Coverage) (deletes []*Entry) {
	if p.Live.PrunedFiles > 0 { // Any of them may apply to a data file that was not surveyed.
		return nil
	}

	writable, unused := make(map[int]bool), make(map[iceberg.DataFile]bool)
	for _, spec := range meta.PartitionSpecs() {
		writable[spec.ID()] = manifest.UnwritableReason(meta, spec) == ""
	}
	for _, df := range p.Unused {
		unused[df] = true
	}

	for _, d := range p.Snapshot.Deletes.All {
		if d.File.ContentType() == iceberg.EntryContentEqDeletes && c.includes(d) && writable[d.Spec()] && !unused[d.File] {
			deletes = append(deletes, d)
		}
	}
	return deletes
}

// CoveredDeletes returns the equality deletes that apply only to data files in c or in pending, one
// element per manifest entry. It considers all data files of the table, even if p is a batch.
// p must be the most recent plan of its batch, and c must hold in its snapshot.
func (p *Plan) CoveredDeletes(tbl *table.Table, c *Coverage, pending []File) ([]iceberg.DataFile, error) {
	isPending := make(map[pathHash]bool, len(pending))
	for _, f := range pending {
		isPending[hashPath(f.Data.FilePath())] = true
	}
	uncovered := make(oldestData)
	visit := func(path pathHash, partition partitionID, sequence int64) {
		if !c.files[path] && !isPending[path] {
			uncovered.add(partition, sequence)
		}
	}
	isNeeded := func(d *Entry) bool { return uncovered.needs(tbl.Metadata(), d) }

	for _, e := range p.Snapshot.Data {
		visit(hashPath(e.Path()), e.partitionID(), e.Sequence)
	}
	deletes := slices.DeleteFunc(p.equalityDeletesIn(tbl.Metadata(), c), isNeeded)

	if slices.ContainsFunc(deletes, func(d *Entry) bool { return p.Snapshot.shared[d] }) {
		if err := p.visitIndexedData(visit); err != nil {
			return nil, err
		}
		deletes = slices.DeleteFunc(deletes, isNeeded)
	}

	// A commit removes all entries of a file or none.
	entriesLeft := make(map[string]int)
	for _, d := range p.Snapshot.Deletes.All {
		entriesLeft[d.Path()]++
	}
	for _, d := range deletes {
		entriesLeft[d.Path()]--
	}
	return Files(slices.DeleteFunc(deletes, func(d *Entry) bool { return entriesLeft[d.Path()] > 0 })), nil
}

// visitIndexedData calls visit for each live data file of a table that is planned in batches.
func (p *Plan) visitIndexedData(visit func(path pathHash, partition partitionID, sequence int64)) error {
	x := p.batch.index
	var blocks []*block
	for _, m := range p.manifests {
		blocks = append(blocks, x.manifests[cacheKey(m)].blocks...)
	}

	for h, err := range x.spill.headers(blocks...) {
		if err != nil {
			return err
		}
		if part := x.partitions[h.partition]; h.kind == kindData {
			visit(h.paths[0], partitionID{part.spec, part.key}, h.sequence)
		}
	}
	return nil
}
