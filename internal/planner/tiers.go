package planner

import (
	"cmp"
	"slices"
	"strings"
	"time"

	"compactor/internal/iceberg/snapshot"
)

// docs/adr/0030-cost-follows-new-data.md explains the rules in this file.

const (
	// tierRatio is how many times larger than the rest of a merge its largest input may be.
	tierRatio = 2
	// quietPeriod is how long after its last change a partition is merged regardless of tiers.
	quietPeriod = 24 * time.Hour
	// trickleDivisor defines a trickle: files with less than this fraction of the rows of the largest.
	trickleDivisor = 100
	// neglectedFiles is the number of small files from which a partition's first compaction ignores tiers.
	neglectedFiles = 20
)

// SplitByTier divides items into those that are worth merging and those that are too large for it, and keeps
// their order. The largest item is left out while it exceeds twice the sum of the others. A byte is then
// rewritten only when its file grows by half, which happens a logarithmic number of times.
func SplitByTier[T any](items []T, size func(T) int64) (merge, leave []T) {
	sizes := make([]int64, len(items))
	for i, item := range items {
		sizes[i] = size(item)
	}
	slices.Sort(sizes)

	limit, smaller := int64(-1), 0.0 // A sum of untrusted sizes could overflow an integer.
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

// TierEstimate predicts which small files of a partition are merged, from their sizes alone and in constant
// memory. It treats a partition with many small files as neglected, and no partition as quiet.
type TierEstimate struct {
	files, bytes int64
	sizes        []int64 // nil for a neglected partition
}

// Add adds a small file of the given size in bytes.
func (e *TierEstimate) Add(size int64) {
	e.files, e.bytes = e.files+1, e.bytes+size
	if e.files < neglectedFiles {
		e.sizes = append(e.sizes, size)
	} else {
		e.sizes = nil
	}
}

// Mergeable returns the number and total size of the files that are not too large for the others.
func (e *TierEstimate) Mergeable() (files, bytes int64) {
	files, bytes = e.files, e.bytes
	_, leave := SplitByTier(e.sizes, func(size int64) int64 { return size })
	for _, size := range leave {
		files, bytes = files-1, bytes-size
	}
	return files, bytes
}

// The names of outputs end in one of these suffixes. They tell later runs how far a partition has been
// compacted, even after its snapshots have expired. A false name can only cause or delay a rewrite.
const (
	MergedSuffix  = "-merged.parquet"  // also of delete files
	settledSuffix = "-settled.parquet" // from the merge of a quiet partition
)

// OutputSuffix returns the end of the names of g's outputs, including the extension.
func (g Group) OutputSuffix() string {
	if g.settles {
		return settledSuffix
	}
	return MergedSuffix
}

// IsOutput reports whether the name of a data or delete file marks it as the output of an earlier run.
func IsOutput(e *snapshot.Entry) bool {
	return strings.HasSuffix(e.Path(), MergedSuffix) || strings.HasSuffix(e.Path(), settledSuffix)
}

// Postponed counts the small files that a plan leaves alone to save work.
type Postponed struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
}

// Add adds the counts of o.
func (p *Postponed) Add(o Postponed) { p.Files, p.Bytes = p.Files+o.Files, p.Bytes+o.Bytes }

// tierSelector decides which small files of a partition are merged now.
type tierSelector struct {
	options Options
	addedAt func(*snapshot.Entry) time.Time
}

// apply removes from g the small files that are too large for the rest of it. g has all candidates of a
// partition. It returns the removed files, if the group would have been rewritten with them.
func (s tierSelector) apply(g *Group) Postponed {
	if s.options.RewriteAll || g.oldSpec || len(g.Files) == 0 {
		return Postponed{}
	}

	isMaintained := slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return IsOutput(f.Entry) })
	isNeglected := !isMaintained && len(g.Files) >= neglectedFiles
	_, worthwhile := g.WithFiles(g.Files)
	g.settles = (isMaintained || worthwhile) && s.isQuiet(g.Files) && (isNeglected || needsSettling(g.Files))
	if isNeglected || g.settles {
		return Postponed{}
	}

	// A file that is rewritten in any case is never left out, and neither are the smaller ones.
	liveBytes := func(f snapshot.File) int64 { return g.markOf(f).liveBytes }
	merge, leave := SplitByTier(g.Files, liveBytes)
	required := int64(-1)
	for _, f := range leave {
		if m := g.markOf(f); m.large || m.tooManyDeletes {
			required = max(required, m.liveBytes)
		}
	}
	for _, f := range leave {
		if liveBytes(f) <= required {
			merge = append(merge, f)
		} else {
			g.postponed.Add(Postponed{Files: 1, Bytes: f.Data.FileSizeBytes()})
		}
	}

	if g.Files = merge; !worthwhile {
		return Postponed{}
	}
	return g.postponed
}

// isQuiet reports whether none of the files is recent. A compaction's output counts, because it stands for
// the writes that it merged.
func (s tierSelector) isQuiet(files []snapshot.File) bool {
	return !slices.ContainsFunc(files, func(f snapshot.File) bool { return s.options.Now.Sub(s.addedAt(f.Entry)) < quietPeriod })
}

// needsSettling reports whether the largest of files should be merged with the others in a quiet partition.
// It should not if that has been done before, or if the others are only a trickle of late rows.
func needsSettling(files []snapshot.File) bool {
	largest := slices.MaxFunc(files, func(a, b snapshot.File) int {
		return cmp.Or(cmp.Compare(a.Data.FileSizeBytes(), b.Data.FileSizeBytes()), cmp.Compare(a.Data.FilePath(), b.Data.FilePath()))
	})
	otherRows := -largest.Data.Count()
	for _, f := range files {
		otherRows += f.Data.Count()
	}
	return !strings.HasSuffix(largest.Data.FilePath(), settledSuffix) && otherRows >= largest.Data.Count()/trickleDivisor
}
