package planner

import (
	"cmp"
	"slices"
	"sort"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

// fileSpan describes one data file for selectLayers: its range of sort keys and its size.
type fileSpan struct {
	rowsort.Range
	file  *snapshot.File // nil if the file is rewritten in any case, such as a new small file
	bytes int64
	// start and end express the file's range as numbers, because keys of any type cannot be subtracted. With all files
	// ordered by lower bound, start is the total size of the files before this file. end is the total size of the files
	// that begin no later than this file ends.
	start, end int64
}

// runSize estimates the size of the layer that the file s belongs to, as a fraction of the partition. Manifests do not
// record layers, so it compares the file's size with that of all files that begin within its range, including itself.
//
// The result is 1 if no other file begins there, and 1/4 if three more files of the same size do. It is near 0 if s is
// small or overlaps many files.
func (s *fileSpan) runSize() float64 { return s.cost(s.start) }

// cost ranks the file s among overlapping files, of which those with the lowest cost are merged first. The cost is the
// size of s, divided by how far its key range extends beyond the key at. A small file that reaches far thus removes the
// most overlap per rewritten byte. at is a key expressed as a number, like s.start and s.end; see fileSpan.
func (s *fileSpan) cost(at int64) float64 { return float64(s.bytes) / float64(s.end-at) }

// selectLayers chooses the files of a sorted partition to merge, so that at most maxDepth files contain any one key.
// Despite its name, layers has one element for each file. An element whose file field is nil stands for a file that is
// rewritten in any case, and is never returned. All rewritten files together count as one layer, because their outputs
// will not overlap. selectLayers reorders and updates layers.
//
// For example, let maxDepth be 3. The partition has seven files of 512 MiB in three layers, and has received a new file
// N of 400 MiB:
//
//	keys     0         25        50        75       99
//	layer A  [---A1---][---A2---][---A3---][---A4---]
//	layer B  [--------B1--------][--------B2--------]
//	layer C  [------------------C-------------------]
//	new      [------------------N-------------------]
//
// Sorting N alone would leave four files at every key, so one layer must be merged with N. A takes 2 GiB and B takes 1
// GiB, but C takes only 512 MiB, so the result is C. That is less than 1.5 times the size of N, so nothing is merged
// early (see eagerMergeBytes). The rewrite of C and N reads 912 MiB of the partition's 3984 MiB, and leaves three
// layers.
func selectLayers(layers []*fileSpan, maxDepth int) []*fileSpan {
	// Give each file's range a numeric start and end, so that the sizes of layers can be estimated.
	slices.SortFunc(layers, func(a, b *fileSpan) int { return cmp.Or(cmp.Compare(a.Low, b.Low), cmp.Compare(a.High, b.High)) })
	offsets := make([]int64, len(layers)+1)
	for i, l := range layers {
		l.bytes = max(1, l.bytes)
		offsets[i+1] = offsets[i] + l.bytes
	}

	var selectedBytes int64
	for i, l := range layers {
		end := sort.Search(len(layers), func(i int) bool { return layers[i].Low > l.High })
		l.start, l.end = offsets[i], offsets[max(i+1, end)]
		if l.file == nil {
			selectedBytes += l.bytes
		}
	}

	// Find the least that must be merged. If that is much more than the new data, choose again with a budget for
	// merging more.
	merged := smallestRuns(layers, maxDepth, 0)
	var needed int64
	for _, l := range merged {
		needed += l.bytes
	}
	if eagerBytes := eagerMergeBytes(needed, selectedBytes); eagerBytes > 0 {
		merged = smallestRuns(layers, maxDepth, eagerBytes)
	}
	return merged
}

// eagerMergeBytes returns a budget in bytes for merging sorted files before the overlap limit requires it. needed is
// the size of the files that the limit requires to be merged now. selectedBytes is the size of the files that are
// rewritten in any case, usually the new data.
//
// The budget is 0 while needed is at most 1.5 times selectedBytes, so that a compaction costs about twice the new data.
// Beyond that, merging only the smallest layers would get steadily more expensive, and the budget is twice needed. With
// 1 GiB of new data, a required merge of 1.5 GiB gets no budget, and one of 2 GiB gets 4 GiB.
//
// The budget is spent on a different key range each time, so that no compaction has to merge everything.
func eagerMergeBytes(needed, selectedBytes int64) int64 {
	if 2*needed <= 3*selectedBytes {
		return 0
	}
	return 2 * needed
}

// smallestRuns returns the files to merge so that at most maxDepth files contain any one key. It walks through the keys
// in ascending order. Wherever too many files overlap, it picks the files of the smallest layers, which are the
// cheapest to merge.
//
// eagerBytes is a budget for picking more files than necessary at those keys. Such a file is picked only if its layer
// is at most twice as large as all that is already merged there. The argument layers has one element for each file. It
// must be sorted by lower bound, and have start and end set.
func smallestRuns(layers []*fileSpan, maxDepth int, eagerBytes int64) (merged []*fileSpan) {
	ends := slices.SortedFunc(slices.Values(layers), func(a, b *fileSpan) int { return cmp.Compare(a.High, b.High) })
	var (
		open         []*fileSpan // files that contain the current key and are not merged
		merging      bool        // any file so far is merged
		mergedHigh   string      // the highest upper bound of the merged files
		selectedSize float64     // total runSize of the files at the current key that are rewritten in any case
	)
	for _, l := range layers {
		// Advance to the key at which l begins. The depth can grow only at such keys.
		for ; len(ends) > 0 && ends[0].High < l.Low; ends = ends[1:] {
			if ends[0].file == nil {
				selectedSize -= ends[0].runSize()
			}
		}
		if l.file == nil {
			selectedSize += l.runSize()
			merging = true
			mergedHigh = max(mergedHigh, l.High)
			continue
		}

		// The merged files count as one layer, as far as their ranges reach.
		open = append(slices.DeleteFunc(open, func(o *fileSpan) bool { return o.High < l.Low }), l)
		if len(open)+boolToInt(merging && mergedHigh >= l.Low) <= maxDepth {
			continue
		}

		// Too many files overlap here. Merge the cheapest until the rest leave room for the outputs, and then continue
		// within the budget.
		slices.SortStableFunc(open, func(a, b *fileSpan) int { return cmp.Compare(a.cost(l.start), b.cost(l.start)) })
		n := 0
		size := selectedSize
		for ; n < len(open); n++ {
			o := open[n]
			if len(open)-n < maxDepth {
				if o.runSize() > 2*size || o.bytes > eagerBytes {
					break
				}
				eagerBytes -= o.bytes
			}
			size += o.runSize()
			merging = true
			mergedHigh = max(mergedHigh, o.High)
		}
		merged = append(merged, open[:n]...)
		open = slices.Clone(open[n:])
	}
	return merged
}
