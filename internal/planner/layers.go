package planner

import (
	"cmp"
	"slices"
	"sort"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parquet/rowsort"
)

// addOverlapping adds to g the files in others that overlap too deeply. Where more than MaxOverlap
// files cover a value, the smallest sorted runs are merged, as in an LSM tree. A row is rewritten
// when it moves to a run about twice as large, so the long-term cost follows the ingested data
// rather than the table size.
//
// If the result is too large for one group, the overlapping files are returned as a separate group.
// Splitting by size would merge the unsorted files only with each other. Overlapping files that do
// not fit in memory are left as they are, because merging them is optional.
func (p *Plan) addOverlapping(tbl *table.Table, g *Group, others []File) (separate *Group) {
	picked := p.selectOverlapping(g.Files, others)
	if len(picked) == 0 {
		return nil
	}

	all, _ := g.WithFiles(slices.Concat(g.Files, picked))
	fits := p.options.memorySkipReason(tbl, all) == ""
	if _, worthwhile := g.WithFiles(g.Files); worthwhile && (all.Bytes > p.options.overlapBytes() || !fits) {
		overlapGroup := *g
		overlapGroup.Files = p.selectOverlapping(nil, others)
		if p.options.memorySkipReason(tbl, overlapGroup) == "" {
			return &overlapGroup
		}
	} else if fits {
		g.Files = all.Files
		return nil
	}
	p.unmergedFiles += len(picked)
	return nil
}

func dataBytes(files []File) (sum int64) {
	for _, f := range files {
		sum += f.Data.FileSizeBytes()
	}
	return sum
}

// selectOverlapping returns the files in others to merge with the already selected files.
func (p *Plan) selectOverlapping(selected, others []File) []File {
	var picked []File
	if len(others) > 0 && p.sorting.Keys[0].Curve != nil {
		picked = p.selectClusteredRuns(dataBytes(selected), others)
	} else if len(others) > 0 {
		layers := make([]*layer, 0, len(selected)+len(others))
		for _, f := range selected {
			layers = append(layers, &layer{Range: f.Entry.ranges[0], bytes: f.Data.FileSizeBytes()})
		}
		for _, f := range others {
			if p.canNarrow(f) {
				layers = append(layers, &layer{Range: f.Entry.ranges[0], bytes: f.Data.FileSizeBytes(), file: &f})
			}
		}
		// Each column may add two files at a value, because a file has one pair of bounds for each.
		for _, l := range selectLayers(layers, max(p.options.MaxOverlap, 2*len(p.sorting.Keys))) {
			picked = append(picked, *l.file)
		}
	}

	for i := range picked {
		picked[i].overlaps = true
	}
	return picked
}

// canNarrow reports whether sorting can narrow a file's range. If a sorted file has no bounds, its
// outputs would have none either.
func (p *Plan) canNarrow(f File) bool {
	id, r := f.Data.SortOrderID(), f.Entry.ranges[0]

	// Every output has a sort order ID. It is 0 for an order that the table does not define.
	maybeSorted := id != nil && (*id == p.sorting.ID || p.sorting.ID == table.UnsortedSortOrderID)
	return !r.Tight && (r.Known || !maybeSorted)
}

// layer is the range that a data file covers in its partition's sort order.
type layer struct {
	rowsort.Range
	file  *File // nil if the file is already selected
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
			merging, mergedHigh = true, max(mergedHigh, l.High)
			continue
		}

		open = append(slices.DeleteFunc(open, func(o *layer) bool { return o.High < l.Low }), l)
		if len(open)+boolToInt(merging && mergedHigh >= l.Low) <= maxDepth {
			continue
		}

		slices.SortStableFunc(open, func(a, b *layer) int { return cmp.Compare(a.cost(l.start), b.cost(l.start)) })
		n, size := 0, selectedSize
		for ; n < len(open); n++ {
			o := open[n]
			if len(open)-n < maxDepth {
				if o.runSize() > 2*size || o.bytes > eagerBytes {
					break
				}
				eagerBytes -= o.bytes
			}
			size += o.runSize()
			merging, mergedHigh = true, max(mergedHigh, o.High)
		}
		merged = append(merged, open[:n]...)
		open = slices.Clone(open[n:])
	}
	return merged
}

// selectClusteredRuns selects the files to merge in a clustered table. Manifests do not record
// positions on the curve, so each commit counts as a run. Runs above half a group are not merged.
func (p *Plan) selectClusteredRuns(selectedBytes int64, others []File) (picked []File) {
	limit := p.options.overlapBytes()
	bytes := make(map[int64]int64)
	for _, f := range others {
		bytes[f.SequenceNumber] += f.Data.FileSizeBytes()
	}

	var runs []int64
	for sequence, size := range bytes {
		if size <= limit/2 {
			runs = append(runs, sequence)
		}
	}
	slices.SortFunc(runs, func(a, b int64) int { return cmp.Or(cmp.Compare(bytes[a], bytes[b]), cmp.Compare(a, b)) })

	if len(runs)+boolToInt(selectedBytes > 0) <= p.options.MaxOverlap {
		if len(bytes) > p.options.MaxOverlap {
			p.unmergedCommits = max(p.unmergedCommits, len(bytes))
		}
		return nil
	}

	requiredRuns := len(runs) + 1 - p.options.MaxOverlap
	var needed int64
	for _, sequence := range runs[:requiredRuns] {
		needed += bytes[sequence]
	}

	sum, n, eagerBytes := selectedBytes, 0, eagerMergeBytes(needed, selectedBytes)
	for ; n < len(runs) && sum+bytes[runs[n]] <= limit; n++ {
		size := bytes[runs[n]]
		if n >= requiredRuns {
			if size > 2*sum || size > eagerBytes {
				break
			}
			eagerBytes -= size
		}
		sum += size
	}
	if n+boolToInt(selectedBytes > 0) < 2 {
		return nil
	}

	for _, f := range others {
		if slices.Contains(runs[:n], f.SequenceNumber) {
			picked = append(picked, f)
		}
	}
	return picked
}
