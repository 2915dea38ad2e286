package planner

import (
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/support"
)

// Plan lists the files to rewrite in one snapshot. Create it with New or Refresh, and treat its fields
// as read-only. It is not safe for concurrent use.
type Plan struct {
	// SnapshotID identifies the planned snapshot. It is 0 if the table has none.
	SnapshotID int64
	// SequenceNumber is the snapshot's sequence number. Outputs use it as their data sequence
	// number, so that later deletes still apply to them.
	SequenceNumber int64
	// Groups are the units of work, in execution order.
	Groups []Group
	// Skipped lists the files that cannot be rewritten, with reasons.
	Skipped []Skip
	// Reason explains why Groups is empty. It has no meaning if there are groups.
	Reason string
	// Advice is the part of Reason that recommends a command because files are unsorted, or "".
	Advice string
	// HeldBack counts the small files that are not merged yet, because they are much larger than the other small files
	// of their partitions. Refresh does not set it.
	HeldBack HeldBack
	// ActiveFiles counts the small files that would be merged, but for Options.MinPartitionIdle. Refresh does not set it.
	ActiveFiles int
	// Notes are messages for the user. They explain why files stay in a previous partition spec, or why files with few
	// deletes are rewritten. Refresh does not set them.
	Notes []string
	// Unused lists delete files that apply to no data file. The next commit removes them.
	Unused []iceberg.DataFile
	// Malformed maps manifests that readers reject to the reason. The next commit rewrites them.
	Malformed map[string]string
	// Live counts the live files, bytes and rows of the whole table, even if the plan covers only a part. Files in
	// manifests that were not read because of Options.Where count only in its PrunedFiles.
	Live snapshot.Totals
	// SplitSort counts the partitions that are too large to be sorted as one group. Refresh does not set it.
	SplitSort SplitSort
	// NeedsFullPlan reports whether the plan skipped some manifests, and found work that it cannot decide without them.
	// The caller should then plan again from all manifests.
	NeedsFullPlan bool

	// Snapshot has the live files that were loaded: all of them, unless the plan covers one batch of a large table or
	// skipped some manifests. It is nil if the table has no snapshot or is skipped.
	Snapshot *snapshot.Snapshot
	// Loader has read Snapshot, and can read its successors. Package tableplan sets and uses it.
	Loader *snapshot.Loader
	// Request has the options and the sort order that the plan was made with.
	Request Request

	specID int // the table's current partition spec when the plan was made
	// files decides whether a data file of Snapshot should and can be rewritten. It is nil if Snapshot is nil.
	files *evaluator
}

// New decides what to rewrite in s, the current snapshot of tbl, which is nil if there is none. New reads nothing.
// Unless r has a SkipReason, the caller must have called s.ReadRanges for the orders in r.Sorting and r.Observed, and
// s.Select for r.Where.
//
// The plan is deterministic. By default, groups are ordered by descending small file count, descending size, then
// partition. A file is never split across groups. A group never mixes partition specs, partitions of the current spec,
// files with and without row IDs, or Airbyte's newest generation with other files.
//
// The files of a partition are ordered by sort key if they are merged for their overlap, or are sorted with
// Options.RewriteAll. Otherwise they are in the partition's observed order if it has one, or else in the order of their
// commits.
//
// An unsupported table yields a plan with a Reason and no groups. New fails only if the deletes of a data file
// contradict each other.
func New(tbl *table.Table, r Request, s *snapshot.Snapshot) (*Plan, error) {
	p := newEmptyPlan(tbl, r, s)
	if p.Snapshot == nil {
		return p, nil
	}
	if err := newGrouper(tbl, p).run(); err != nil {
		return nil, err
	}

	// The groups were formed as if s were complete. Keep only those that the skipped manifests cannot affect.
	if s.IsPartial() {
		p.limitToPartial()
	}
	return p, nil
}

// newEmptyPlan returns a plan of s without groups, for New or Refresh to fill in. If the table cannot be rewritten, it
// has a Reason and no Snapshot.
func newEmptyPlan(tbl *table.Table, r Request, s *snapshot.Snapshot) *Plan {
	p := &Plan{Request: r, specID: tbl.Metadata().DefaultPartitionSpec()}
	if s == nil {
		p.Reason = "the table has no snapshot"
		p.Request.Sorting = sortorder.Sorting{}
		return p
	}
	p.SnapshotID = s.ID
	p.SequenceNumber = s.SequenceNumber
	p.Live = s.Live

	if r.SkipReason != "" { // Delete files and manifests are skipped too.
		limitation, _ := support.TableLimitation(tbl)
		p.Reason = r.SkipReason
		p.Skipped = []Skip{{Subject: wholeTable, Reason: p.Reason, Limitation: limitation, Files: p.Live.Files, Bytes: p.Live.Bytes, SortKey: r.sortKeySkip}}
		return p
	}

	p.Snapshot = s
	p.Unused = s.Unused
	p.Malformed = s.Malformed
	p.files = &evaluator{
		snapshot: s, options: r.Options, sorting: r.Sorting, specs: manifest.NewSpecs(tbl.Metadata()), schema: tbl.Schema(), properties: tbl.Properties(),
		addedAt: snapshot.AddedAt(tbl), commits: history.ByID(tbl.Metadata().Snapshots()), foreign: r.Foreign,
		ages: &fileAges{now: r.Options.Now, addedBy: snapshot.AddedBy(tbl), modified: r.Modified, undated: make(map[*snapshot.Entry]bool)},
	}
	return p
}

// RemoveGroups removes finished groups by ID, so that Refresh does not look for their inputs.
func (p *Plan) RemoveGroups(done []Group) {
	finished := make(map[string]bool, len(done))
	for _, g := range done {
		finished[g.ID] = true
	}
	p.Groups = slices.DeleteFunc(slices.Clone(p.Groups), func(g Group) bool { return finished[g.ID] })
	if len(p.Groups) == 0 && p.Reason == "" {
		p.Reason = "every planned group is done"
	}
}

// SkipReason returns why e, a live data file of p.Snapshot, cannot be rewritten, or "" if it can. It does not consider
// memory. It fails if the deletes of the file contradict each other.
func (p *Plan) SkipReason(e *snapshot.Entry) (string, error) {
	f, _, err := p.files.evaluate(e)
	if err != nil {
		return "", err
	}
	_, reason := p.files.skipReason(f)
	return reason, nil
}

// IsSmall reports whether a file of the given size is below the plan's Options.MinFileSize.
func (p *Plan) IsSmall(bytes int64) bool { return bytes < p.Request.Options.MinFileSize }

// IsBatch reports whether the plan covers only one batch: a part of a table that has too many files to be planned in
// memory at once.
func (p *Plan) IsBatch() bool { return p.Loader != nil && p.Loader.IsBatch() }

// StreamMaxAge returns the plan's Options.StreamMaxAge.
func (p *Plan) StreamMaxAge() time.Duration { return p.Request.Options.StreamMaxAge }

// SortedBy describes the order in which the outputs are sorted, for reports. If partitions are sorted in different
// observed orders, it joins them with "or". It returns "" if rows keep their input order.
func (p *Plan) SortedBy() string {
	orders := map[string]bool{p.Request.Sorting.String(): true}
	for _, g := range p.Groups {
		orders[g.SortedBy()] = true
	}
	delete(orders, "")
	return strings.Join(slices.Sorted(maps.Keys(orders)), " or ")
}

// CountSortedPartitions returns the number of partitions in which the groups rewrite all data files in a declared
// order. It is 0 if the plan skipped manifests.
func (p *Plan) CountSortedPartitions() (n int) {
	if len(p.Groups) == 0 || len(p.Request.Sorting.Keys) == 0 || p.Snapshot.IsPartial() {
		return 0
	}

	isRewritten := entriesOf(p.Groups)
	for _, data := range p.Snapshot.ByPartition() {
		isLoaded := !p.Snapshot.IsBatch() || len(data) >= p.Snapshot.CountInPartition(data[0])
		keepsFile := slices.ContainsFunc(data, func(e *snapshot.Entry) bool { return !isRewritten[e] })
		if isLoaded && !keepsFile {
			n++
		}
	}
	return n
}

// Overlap measures how much the key ranges of the snapshot's data files overlap, in the declared sort or clustering
// order. It returns nil if there is no such order, or if only a part of the table was loaded.
func (p *Plan) Overlap(tbl *table.Table) *sortorder.Overlap {
	out := sortorder.NewOverlap(tbl.Metadata(), p.Request.Sorting)
	if out == nil || p.Snapshot == nil || p.Snapshot.IsBatch() || p.Snapshot.IsPartial() {
		return nil
	}
	for _, e := range p.Snapshot.Data {
		out.AddRanges(e.File, e.PartitionKey, e.Ranges)
	}
	return out
}

// SplitSort describes the partitions that are too large to be sorted as one group. Each of their groups is sorted
// separately, so the outputs of different groups may overlap.
type SplitSort struct {
	Partitions  int
	MaxGroups   int  // the most groups in one partition
	MemoryBound bool // Options.Memory made some groups smaller than Options.MaxSortBytes
}

// add records one partition that is sorted in the given number of groups.
func (s *SplitSort) add(groups int, memoryBound bool) {
	s.Partitions++
	s.MaxGroups = max(s.MaxGroups, groups)
	s.MemoryBound = s.MemoryBound || memoryBound
}
