package planner

import (
	"cmp"
	"slices"
	"sort"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

// layer is the range that a data file covers in its partition's sort order.
type layer struct {
	rowsort.Range
	file  *snapshot.File // nil if the file is already selected
	bytes int64
	// start and end are the total sizes of the files that begin before this file begins and ends.
	// They give positions in the sort order a numeric scale.
	start, end int64
}

// runSize estimates the fraction of the partition held by a sorted run of files like l. It is 1 if
// l overlaps nothing, and near 0 if l is small or overlaps many files.
func (l *layer) runSize() float64 { return l.cost(l.start) }

// cost returns the bytes rewritten per unit of l's range from position at onward.
func (l *layer) cost(at int64) float64 { return float64(l.bytes) / float64(l.end-at) }

// selectLayers returns the files to merge so that at most maxDepth overlap at any value. The merged
// files count as one.
func selectLayers(layers []*layer, maxDepth int) []*layer {
	slices.SortFunc(layers, func(a, b *layer) int { return cmp.Or(cmp.Compare(a.Low, b.Low), cmp.Compare(a.High, b.High)) })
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

// eagerMergeBytes returns how many bytes may be merged before it is necessary. It returns 0 while the
// required merge is not much larger than the selected files, so a compaction costs about twice the
// new data. Beyond that, merging only the smallest runs gets steadily more expensive. Eager merging
// covers a different key range each time, so that no compaction has to merge everything.
func eagerMergeBytes(needed, selectedBytes int64) int64 {
	if 2*needed <= 3*selectedBytes {
		return 0
	}
	return 2 * needed
}

// smallestRuns returns the files of the smallest runs wherever the depth exceeds maxDepth. Up to
// eagerBytes, it adds runs at most twice as large as the smaller runs combined. layers must be sorted
// by lower bound.
func smallestRuns(layers []*layer, maxDepth int, eagerBytes int64) (merged []*layer) {
	ends := slices.SortedFunc(slices.Values(layers), func(a, b *layer) int { return cmp.Compare(a.High, b.High) })
	var (
		open         []*layer // unmerged layers that cover the current value
		merging      bool
		mergedHigh   string  // highest upper bound of the merged layers
		selectedSize float64 // run size of the selected files that cover the current value
	)
	for _, l := range layers {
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

		open = append(slices.DeleteFunc(open, func(o *layer) bool { return o.High < l.Low }), l)
		if len(open)+boolToInt(merging && mergedHigh >= l.Low) <= maxDepth {
			continue
		}

		slices.SortStableFunc(open, func(a, b *layer) int { return cmp.Compare(a.cost(l.start), b.cost(l.start)) })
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
