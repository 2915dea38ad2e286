package snapshot

import (
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
)

// Coverage tracks a conversion of equality deletes across commits and batches. A data file is covered
// once position deletes remove every row that the equality deletes of the starting snapshot remove from
// it. Later equality deletes are out of scope, so that a stream cannot keep the conversion from ending.
//
// The zero value has not started, and has all equality deletes in scope.
type Coverage struct {
	sequence int64                      // of the starting snapshot
	snapshot int64                      // the coverage holds in this snapshot and its descendants
	files    map[manifest.PathHash]bool // false for a file that could not be converted
}

// Advance moves c to the current snapshot of tbl, which must have one. It starts over after a rollback.
func (c *Coverage) Advance(tbl *table.Table) {
	head := tbl.CurrentSnapshot()
	if !c.HoldsIn(tbl) {
		*c = Coverage{sequence: head.SequenceNumber, files: make(map[manifest.PathHash]bool)}
	}
	c.snapshot = head.SnapshotID
}

// HoldsIn reports whether the current snapshot of tbl is known to descend from c's latest snapshot.
func (c *Coverage) HoldsIn(tbl *table.Table) bool {
	if c.files == nil {
		return false
	}
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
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
		c.files[manifest.HashPath(f.Data.FilePath())] = true
	}
}

// Exclude records that files cannot be converted, so that they are not planned again.
func (c *Coverage) Exclude(files []File) {
	for _, f := range files {
		c.files[manifest.HashPath(f.Data.FilePath())] = false
	}
}

// Status reports whether a data file is covered, and whether its conversion was attempted.
func (c *Coverage) Status(e *Entry) (covered, attempted bool) {
	covered, attempted = c.files[manifest.HashPath(e.Path())]
	return covered, attempted
}

// includes reports whether a delete was live in the starting snapshot. Its data sequence number does
// not tell, because a rewrite can add a file with an old one.
func (c *Coverage) includes(d *Entry) bool {
	return c.files == nil || max(d.Sequence, d.fileSequence) <= c.sequence
}

// DeletesIn returns the equality deletes of s in the scope of c whose manifests can be rewritten.
// It omits Unused, which needs no conversion.
func (c *Coverage) DeletesIn(meta table.Metadata, s *Snapshot) (deletes []*Entry) {
	if s.Live.PrunedFiles > 0 || s.IsPartial() { // Any of them may apply to a data file that was not read.
		return nil
	}

	specs := manifest.NewSpecs(meta)
	unused := make(map[iceberg.DataFile]bool)
	for _, df := range s.Unused {
		unused[df] = true
	}

	for _, d := range s.Deletes.All {
		if d.File.ContentType() == iceberg.EntryContentEqDeletes && c.includes(d) && specs.UnwritableReason(d.Spec()) == "" && !unused[d.File] {
			deletes = append(deletes, d)
		}
	}
	return deletes
}

// CoveredDeletes returns the equality deletes that apply only to data files in c or in pending, one
// element per manifest entry. It considers all data files of the table, even if s is a batch.
// s must be the most recent snapshot of its loader, and c must hold in it.
func (c *Coverage) CoveredDeletes(tbl *table.Table, s *Snapshot, pending []File) ([]iceberg.DataFile, error) {
	isPending := make(map[manifest.PathHash]bool, len(pending))
	for _, f := range pending {
		isPending[manifest.HashPath(f.Data.FilePath())] = true
	}
	uncovered := make(OldestData)
	visit := func(path manifest.PathHash, partition partitionID, sequence int64) {
		if !c.files[path] && !isPending[path] {
			uncovered.add(partition, sequence)
		}
	}
	isNeeded := func(d *Entry) bool { return uncovered.Needs(tbl.Metadata(), d) }

	for _, e := range s.Data {
		visit(manifest.HashPath(e.Path()), e.partitionID(), e.Sequence)
	}
	deletes := slices.DeleteFunc(c.DeletesIn(tbl.Metadata(), s), isNeeded)

	if slices.ContainsFunc(deletes, func(d *Entry) bool { return s.shared[d] }) {
		if err := s.visitIndexedData(visit); err != nil {
			return nil, err
		}
		deletes = slices.DeleteFunc(deletes, isNeeded)
	}

	// A commit removes all entries of a file or none.
	entriesLeft := make(map[string]int)
	for _, d := range s.Deletes.All {
		entriesLeft[d.Path()]++
	}
	for _, d := range deletes {
		entriesLeft[d.Path()]--
	}
	return Files(slices.DeleteFunc(deletes, func(d *Entry) bool { return entriesLeft[d.Path()] > 0 })), nil
}

// OldestData holds the lowest data sequence number of a set of data files, by partition and overall.
type OldestData map[partitionID]int64

// allSpecs is the spec ID under which OldestData holds the overall minimum.
const allSpecs = -1

// Add adds a data file to the set.
func (o OldestData) Add(e *Entry) { o.add(e.partitionID(), e.Sequence) }

func (o OldestData) add(partition partitionID, sequence int64) {
	for _, id := range []partitionID{partition, {spec: allSpecs}} {
		if oldest, found := o[id]; !found || sequence < oldest {
			o[id] = sequence
		}
	}
}

// Needs reports whether the equality delete d applies to a file in the set.
func (o OldestData) Needs(meta table.Metadata, d *Entry) bool {
	id := d.partitionID()
	if meta.PartitionSpecByID(d.Spec()).IsUnpartitioned() {
		id = partitionID{spec: allSpecs}
	}
	oldest, found := o[id]
	return found && oldest < d.Sequence
}
