package planner

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"compactor/internal/iceberg/snapshot"
)

// This file implements tiers: small files are merged with files of a similar size, so that frequent runs do not rewrite
// the same rows again and again. docs/adr/0030-cost-follows-new-data.md has the alternatives to these rules, and their
// costs.

const (
	// tierRatio limits the largest input of a merge to this multiple of the other inputs' total size. A larger file is
	// held back.
	tierRatio = 2
	// quietPeriod is how long a partition must go without writes to count as quiet. Its small files then get one final
	// merge, regardless of tiers. The value is far from the period of any common job, such as 24 hours. Otherwise the
	// files of one job would be rewritten just while the next job reads them.
	quietPeriod = 31 * time.Hour
	// trickleDivisor keeps a few late rows from causing the final merge of a quiet partition, which ignores tiers.
	// Being quiet is no reason for that merge if the largest small file has more than this many times the rows of all
	// the others together.
	trickleDivisor = 100
	// neglectedFiles is the number of small files from which a partition is merged completely, regardless of tiers, if
	// compactor has written none of them.
	neglectedFiles = 20
)

// holdBackLargeFiles removes from g.Files the files that are much larger than the others, and so are held back. g must
// have all files of one partition that have a reason to be rewritten. addedAt estimates when a file was added to the
// table. The result counts the files that were held back, but is zero if g would not have been rewritten even with
// them.
//
// Merging all small files in every run would rewrite the previous output for the sake of a few new rows. Files are
// therefore merged with files of a similar size, their tier, and a larger file waits for the others to catch up. For
// example, a partition has an output of 200 MiB, and receives five files of 10 MiB before each run:
//
//	run  candidates (MiB)  held back  output  because
//	1    200, 5 × 10       200        50      200 > 2 × 50
//	2    200, 50, 5 × 10   nothing    300     200 ≤ 2 × 100
//	3    300, 5 × 10       300        50      300 > 2 × 50
//
// These runs write 400 MiB. Merging everything each time would write 250 + 300 + 350 = 900 MiB.
//
// Only files that are rewritten for being small are held back. Nothing is held back in the final merge of a quiet
// partition, for which g.settles is set, or in the first merge of a partition with many small files.
func (g *Group) holdBackLargeFiles(addedAt func(*snapshot.Entry) time.Time) HeldBack {
	// These files are not rewritten because of their size, so waiting would save nothing.
	if g.options.RewriteAll || g.oldSpec || len(g.Files) == 0 {
		return HeldBack{}
	}
	_, worthwhile := g.WithFiles(g.Files)

	// Two kinds of partition are merged completely. The first is neglected: it has many small files, and none
	// is our output. This merge leaves an output behind, so it does not repeat.
	isMaintained := slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return isOutput(f.Entry) })
	isNeglected := !isMaintained && len(g.Files) >= neglectedFiles

	// The second is quiet: its writers have moved on, so the small files will never catch up. A recent output
	// counts as a write, because it stands for the writes that it merged.
	isRecent := func(f snapshot.File) bool { return g.options.Now.Sub(addedAt(f.Entry)) < quietPeriod }
	if !slices.ContainsFunc(g.Files, isRecent) {
		largest := slices.MaxFunc(g.Files, func(a, b snapshot.File) int {
			return cmp.Or(cmp.Compare(a.Data.FileSizeBytes(), b.Data.FileSizeBytes()), cmp.Compare(a.Data.FilePath(), b.Data.FilePath()))
		}).Entry
		otherRows := -largest.File.Count()
		for _, f := range g.Files {
			otherRows += f.Data.Count()
		}

		// Late rows must not cause a rewrite of the whole partition day after day. A quiet partition is therefore
		// merged completely only once, which the name of the output records, and never for just a trickle of rows.
		isTrickle := otherRows < largest.File.Count()/trickleDivisor
		if isNeglected || (!isSettled(largest) && !isTrickle) {
			g.settle()
		}
	}
	if isNeglected || g.settles {
		return HeldBack{}
	}

	// Every other partition is split by size. Deleted rows do not count, because they are not written again.
	liveBytes := func(f snapshot.File) int64 { return g.markOf(f).liveBytes }
	merge, leave := SplitByTier(g.Files, liveBytes)

	// A file that is oversized, has too many deletes or lacks the table's layout cannot wait. Since it is
	// rewritten in any case, all smaller files join it.
	required := int64(-1)
	for _, f := range leave {
		if m := g.markOf(f); m.large || m.tooManyDeletes || m.lacksLayout {
			required = max(required, m.liveBytes)
		}
	}
	for _, f := range leave {
		if liveBytes(f) <= required {
			merge = append(merge, f)
		} else {
			g.heldBack.Add(HeldBack{Files: 1, Bytes: f.Data.FileSizeBytes()})
		}
	}
	g.Files = merge

	// If even all candidates are too few for a rewrite, the tiers are not what keeps them waiting.
	if !worthwhile {
		return HeldBack{}
	}
	return g.heldBack
}

// SplitByTier divides items, usually files, into those to merge now and those to hold back because they are much larger
// than the rest. Both results keep the order of items.
//
// The largest item is held back while its size exceeds twice the sum of the others. Of the sizes 1, 1, 5, 6 and 40,
// only 40 is held back. A byte is then rewritten only when its file grows by at least half, which happens a logarithmic
// number of times.
func SplitByTier[T any](items []T, size func(T) int64) (merge, leave []T) {
	sizes := make([]int64, len(items))
	for i, item := range items {
		sizes[i] = size(item)
	}
	slices.Sort(sizes)

	// Find the largest size that is at most twice the sum of the sizes before it:
	//
	//	size        1    1    5    6    40
	//	sum before  0    1    2    7    13
	//	qualifies   no   yes  no   yes  no
	//
	// Everything up to 6 is merged. That includes 5, so the search cannot stop at the first failure. 40 waits
	// until the others add up to 20.
	limit := int64(-1)
	smaller := 0.0 // A sum of untrusted sizes could overflow an integer.
	for _, s := range sizes {
		if float64(s) <= tierRatio*smaller {
			limit = s
		}
		smaller += float64(s)
	}

	for _, item := range items {
		if size(item) <= limit {
			merge = append(merge, item)
		} else {
			leave = append(leave, item)
		}
	}
	return merge, leave
}

// TierEstimate predicts which small files of one partition a compaction would merge and not hold back, for reports that
// make no plan. It uses only file sizes, and constant memory. The zero value is ready to use.
//
// It assumes that a partition with 20 (neglectedFiles) or more small files is merged completely, and that no partition
// is quiet.
type TierEstimate struct {
	files, bytes int64
	// sizes has the size of each small file so far. It becomes nil at neglectedFiles files, from which all are assumed
	// to be merged.
	sizes []int64
}

// Add adds a small file of the given size in bytes.
func (e *TierEstimate) Add(size int64) {
	e.files++
	e.bytes += size
	if e.files < neglectedFiles {
		e.sizes = append(e.sizes, size)
	} else {
		e.sizes = nil
	}
}

// Mergeable returns the number and total size of the added files that the tiers would not hold back.
func (e *TierEstimate) Mergeable() (files, bytes int64) {
	files = e.files
	bytes = e.bytes
	_, leave := SplitByTier(e.sizes, func(size int64) int64 { return size })
	for _, size := range leave {
		files--
		bytes -= size
	}
	return files, bytes
}

// The names of the Parquet data and delete files that compaction writes end in one of these suffixes. The suffixes tell
// later runs how far a partition has been compacted, even after its snapshots have expired. If another writer uses such
// a name, that can only cause or delay a rewrite.
const (
	MergedSuffix  = "-merged.parquet"  // of ordinary data files, and of position delete files
	settledSuffix = "-settled.parquet" // of the data files from a quiet partition's final merge
)

// OutputSuffix returns the string that the names of g's output files must end in, such as "-merged.parquet". Later runs
// recognize compactor's own files by it, and whether they are clustered or settled. Airbyte recognizes their
// generation by it.
func (g Group) OutputSuffix() string {
	tags := g.generationSuffix() + clusterTag(g.Sorting)
	if g.settles {
		return tags + settledSuffix
	}
	return tags + MergedSuffix
}

// isSettled reports whether the name of a data file marks it as the output of a quiet partition's final merge.
func isSettled(e *snapshot.Entry) bool { return strings.HasSuffix(e.Path(), settledSuffix) }

// isOutput reports whether the name of a Parquet data or delete file shows that an earlier compaction wrote it. It is
// false for deletion vectors.
func isOutput(e *snapshot.Entry) bool {
	return strings.HasSuffix(e.Path(), MergedSuffix) || isSettled(e)
}

// HeldBack counts the small files that a plan does not merge yet, because they are much larger than the other small
// files of their partitions.
type HeldBack struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
}

// Add adds the counts of o.
func (b *HeldBack) Add(o HeldBack) {
	b.Files += o.Files
	b.Bytes += o.Bytes
}
