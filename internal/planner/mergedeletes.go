package planner

import (
	"cmp"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
)

// Merges is the work of merging position delete files.
type Merges struct {
	// Partitions has the merges to execute. A partition can have two: one of its partition-scoped delete files, and one
	// of its file-scoped delete files.
	Partitions []*PartitionDeletes
	// TooLarge lists the merges that Options.EagerDeletes requests, but that do not fit in memory.
	TooLarge []Skip

	// memory is the limit in bytes for the merges, or 0 for no limit. reserved is the part of it that the caller needs
	// for itself.
	memory, reserved int64
}

// NewMerges plans the merging of position delete files in p's snapshot. Delete files that apply to the same data files
// are merged in tiers (see SplitByTier), once a partition has Options.MinInputFiles files to merge.
// Options.EagerDeletes lifts that minimum, and from format version 3 nothing is merged without that option. Merges that
// do not fit in memory are left out.
//
// rewritten is nil for merges that will be executed. Otherwise it has groups to treat as if they were committed. The
// result then only predicts the merges that follow their rewrite, and must not be executed.
func NewMerges(tbl *table.Table, p *Plan, rewritten []Group) Merges {
	m := Merges{memory: p.Request.Options.Memory, reserved: p.Request.Options.Reserved}
	if p.Snapshot == nil || len(p.Snapshot.Deletes.All) == 0 {
		return m
	}

	for _, s := range newMergeSelector(tbl, p, rewritten).positionMerges() {
		switch need := m.reserved + s.mergeMemory(); {
		case m.memory == 0 || need <= m.memory:
			m.Partitions = append(m.Partitions, s)
		case p.Request.Options.EagerDeletes:
			m.TooLarge = append(m.TooLarge, Skip{
				Subject: s.Name(tbl),
				Reason:  fmt.Sprintf("merging its position deletes needs %d bytes of memory, but the limit is %d; raise --memory", need, m.memory),
				Files:   len(s.Deletes), Bytes: s.Bytes(),
			})
		}
	}
	return m
}

// Files returns the number of delete files that the merges replace.
func (m Merges) Files() int { return countDeletes(m.Partitions) }

func countDeletes(merges []*PartitionDeletes) (n int) {
	for _, s := range merges {
		n += len(s.Deletes)
	}
	return n
}

// Concurrency returns how many of the merges to run at a time, which is at least one. Concurrent merges get half of the
// memory, because the plan and the garbage collector need the rest.
func (m Merges) Concurrency() int {
	if m.memory == 0 {
		return parallel.Requests
	}

	const readerMemory = 16 << 20 // decoding buffers of one partition
	var largest int64
	for _, s := range m.Partitions {
		largest = max(largest, s.mergeMemory()+s.Bytes())
	}
	available := (m.memory - m.reserved) / 2
	return int(max(1, min(parallel.Requests, available/(largest+readerMemory))))
}

// positionMemory is the memory in bytes that a merge of position delete files needs for each delete record.
const positionMemory = 32

// PartitionDeletes is a set of position delete files of one partition that are merged together.
type PartitionDeletes struct {
	Spec    iceberg.PartitionSpec
	Deletes []*snapshot.Entry
	// Data has all data files that Deletes can apply to, and may have others of the partition.
	Data []*snapshot.Entry
	// FileScoped reports whether each input counts against a single data file, and each output must reference only one.
	FileScoped bool
}

// Name returns a description of d for messages.
func (d *PartitionDeletes) Name(tbl *table.Table) string {
	return cmp.Or(partition.Name(d.Spec, tbl.Schema(), d.Deletes[0].File), "delete files")
}

// Bytes returns the total size of the delete files.
func (d *PartitionDeletes) Bytes() (sum int64) {
	for _, e := range d.Deletes {
		sum += entrySize(e)
	}
	return sum
}

func entrySize(e *snapshot.Entry) int64 { return e.File.FileSizeBytes() }

// minDeleteTier is the size in bytes that any smaller delete file counts as when tiers are formed, so that no tiny file
// is held back. Reading such a file costs no more than the request for it. Holding it back would save no work, and
// would add a file to every query.
const minDeleteTier = 32 << 10

// mergeableDeletes returns the delete files that are worth merging now. It holds back files that are much larger than
// the others; see SplitByTier.
func mergeableDeletes(deletes []*snapshot.Entry) []*snapshot.Entry {
	merge, _ := SplitByTier(deletes, func(e *snapshot.Entry) int64 { return max(minDeleteTier, entrySize(e)) })
	return merge
}

// mergeMemory returns the memory in bytes that merging d needs: for its delete records, and for two bits per data row.
func (d *PartitionDeletes) mergeMemory() int64 {
	var records int64
	for _, e := range d.Deletes {
		records += min(e.File.Count(), maxFileRows)
	}

	var dataRows int64 // every row of the partition has a bit in the old and in the new deletes
	for _, data := range d.Data {
		dataRows += data.File.Count()
	}
	return records*positionMemory + dataRows/4
}

// RefreshMerges checks whether merges that were planned earlier are still valid in the snapshot of head, a later plan.
// The result has one element for each merge, with the entries of that snapshot. An element is nil if one of the merge's
// delete files is no longer live, or if the files can no longer be merged.
func RefreshMerges(tbl *table.Table, head *Plan, merges []*PartitionDeletes) []*PartitionDeletes {
	selector := newMergeSelector(tbl, head, nil)
	out := make([]*PartitionDeletes, len(merges))
	for i, s := range merges {
		out[i] = selector.refresh(s)
	}
	return out
}

// mergeSelector decides which position delete files of a plan's snapshot are merged with each other, for NewMerges and
// RefreshMerges.
type mergeSelector struct {
	// eager is Options.EagerDeletes. With it, as few as two delete files are merged. Without it, a partition waits
	// until it has Options.MinInputFiles files to merge, and from format version 3 nothing is merged.
	eager     bool
	tbl       *table.Table
	plan      *Plan
	specs     manifest.Specs
	data      map[string][]*snapshot.Entry // data files by Entry.Scope, without the rewritten files
	deletes   map[string][]*snapshot.Entry // position delete files, by path
	positions map[string][]*snapshot.Entry // position delete files, by Entry.Scope
}

func newMergeSelector(tbl *table.Table, p *Plan, rewritten []Group) *mergeSelector {
	m := &mergeSelector{
		eager: p.Request.Options.EagerDeletes, tbl: tbl, plan: p, specs: p.files.specs,
		data: make(map[string][]*snapshot.Entry), deletes: make(map[string][]*snapshot.Entry), positions: make(map[string][]*snapshot.Entry),
	}
	isRewritten := entriesOf(rewritten)
	for _, e := range p.Snapshot.Data {
		if !isRewritten[e] {
			m.data[e.Scope()] = append(m.data[e.Scope()], e)
		}
	}
	for _, e := range p.Snapshot.Deletes.All {
		if e.File.ContentType() == iceberg.EntryContentPosDeletes && !table.IsDeletionVector(e.File) {
			m.deletes[e.Path()] = append(m.deletes[e.Path()], e)
			m.positions[e.Scope()] = append(m.positions[e.Scope()], e)
		}
	}
	return m
}

// entriesOf returns the manifest entries of all data files in groups, as a set.
func entriesOf(groups []Group) map[*snapshot.Entry]bool {
	set := make(map[*snapshot.Entry]bool)
	for _, g := range groups {
		for _, f := range g.Files {
			set[f.Entry] = true
		}
	}
	return set
}

// positionMerges returns the merges of position deletes, ordered by partition. Deletion vectors never need merging.
func (m *mergeSelector) positionMerges() (out []*PartitionDeletes) {
	for _, scope := range slices.Sorted(maps.Keys(m.positions)) {
		deletes := m.positions[scope]
		all := &PartitionDeletes{Spec: m.specs[deletes[0].Spec()].PartitionSpec, Deletes: deletes, Data: m.data[scope]}
		if len(all.Data) == 0 || !m.canMergePositions(all) {
			continue
		}
		if merges := m.selectPositions(all); m.isSelected(all.Data) && (m.eager || m.isWorthwhile(merges)) {
			out = append(out, merges...)
		}
	}
	return out
}

// canMergePositions reports whether the delete files of s can be replaced safely: a manifest can be written for their
// spec, and the merged files are known to delete the same rows.
func (m *mergeSelector) canMergePositions(s *PartitionDeletes) bool {
	return m.specs.UnwritableReason(s.Spec.ID()) == "" && m.plan.Snapshot.CanMerge(s.Deletes, s.Data)
}

// selectPositions decides which position delete files of one partition are merged with each other. all has every such
// file of the partition. The result has at most two merges, because partition-scoped and file-scoped delete files are
// usually merged separately.
func (m *mergeSelector) selectPositions(all *PartitionDeletes) (out []*PartitionDeletes) {
	byFile := make(map[string][]*snapshot.Entry) // "" has the files that count against the whole partition
	for _, e := range all.Deletes {
		ref := m.plan.Snapshot.AttributedFile(e)
		byFile[ref] = append(byFile[ref], e)
	}

	// All files take part in one merge if they change their form: to deletion vectors, or to the file granularity that
	// the table asks for.
	switch hasVectors, wantsFileScope := m.tbl.Metadata().Version() >= 3, property.HasFileGranularity(m.tbl); {
	case hasVectors && !m.eager: // No writer can add more, and not every reader knows deletion vectors.
		return nil
	case hasVectors, wantsFileScope && len(byFile[""]) > 0:
		return []*PartitionDeletes{all}
	case m.eager && !wantsFileScope:
		byFile = map[string][]*snapshot.Entry{"": all.Deletes}
	}

	wide := *all
	narrow := PartitionDeletes{Spec: all.Spec, FileScoped: true}
	wide.Deletes = mergeableDeletes(byFile[""])
	if len(wide.Deletes) > 1 {
		out = append(out, &wide)
	}

	// Writers replace file-scoped deletes, and planners compute delete ratios from them, so they stay file-scoped.
	// A file that is only attributed to its data file is replaced even if it is alone, because readers open it for
	// every data file of the partition.
	for _, data := range all.Data {
		deletes := mergeableDeletes(byFile[data.Path()])
		if len(deletes) < 2 {
			deletes = slices.DeleteFunc(byFile[data.Path()], m.isFileScoped)
		}
		if len(deletes) > 0 {
			narrow.Deletes = append(narrow.Deletes, deletes...)
			narrow.Data = append(narrow.Data, data)
		}
	}
	if !m.areFileScoped(narrow.Deletes) { // An attribution may be wrong, and the merge must keep every delete.
		narrow.Data = all.Data
	}
	if len(narrow.Deletes) > 0 {
		out = append(out, &narrow)
	}
	return out
}

// isFileScoped reports whether a position delete file can apply to only one data file.
func (m *mergeSelector) isFileScoped(d *snapshot.Entry) bool {
	return !d.PartitionWide(m.plan.Snapshot.ByPath)
}

func (m *mergeSelector) areFileScoped(deletes []*snapshot.Entry) bool {
	return !slices.ContainsFunc(deletes, func(d *snapshot.Entry) bool { return !m.isFileScoped(d) })
}

// isSelected reports whether the delete files of a partition may be merged, given its data files. At least one data
// file must match Options.Where, and not be loaded only for reference (snapshot.Entry.Borrowed). The partition must
// also have been idle for Options.MinPartitionIdle.
func (m *mergeSelector) isSelected(data []*snapshot.Entry) bool {
	isOwned := func(e *snapshot.Entry) bool { return !e.Borrowed && m.plan.Snapshot.Matches(e) }
	return slices.ContainsFunc(data, isOwned) && !m.plan.files.wasWrittenRecently(m.tbl, data)
}

func (m *mergeSelector) isWorthwhile(merges []*PartitionDeletes) bool {
	return countDeletes(merges) >= max(2, m.plan.Request.Options.MinInputFiles)
}

// refresh updates a merge that was planned on an earlier snapshot: it returns the same merge with the manifest entries
// of m's snapshot. It returns nil if one of the delete files is no longer live, or if the files can no longer be
// merged.
func (m *mergeSelector) refresh(planned *PartitionDeletes) *PartitionDeletes {
	s := &PartitionDeletes{Spec: planned.Spec, FileScoped: planned.FileScoped, Data: m.data[planned.Deletes[0].Scope()]}
	seen := make(map[string]bool)
	for _, d := range planned.Deletes {
		if len(m.deletes[d.Path()]) == 0 {
			return nil
		}
		if !seen[d.Path()] {
			seen[d.Path()] = true
			s.Deletes = append(s.Deletes, m.deletes[d.Path()]...)
		}
	}

	switch {
	case !m.canMergePositions(s):
		return nil
	case m.tbl.Metadata().Version() >= 3 && len(m.positions[s.Deletes[0].Scope()]) != len(s.Deletes):
		return nil // Position delete files add up, but a deletion vector supersedes those that it does not include.
	case s.FileScoped && m.areFileScoped(s.Deletes):
		for _, e := range planned.Data {
			seen[e.Path()] = true
		}
		s.Data = slices.DeleteFunc(slices.Clone(s.Data), func(e *snapshot.Entry) bool { return !seen[e.Path()] })
	}
	return s
}
