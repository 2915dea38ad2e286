package planner

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"math"
	"path"
	"slices"
	"sort"
	"strings"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

// clusterTag returns the tag that compactor puts into the names of the files that it clusters: "-c" and a checksum of
// the clustering columns. It returns "" if sorting does not use a Z-order or Hilbert curve.
//
// The tag lets later runs recognize files that are already clustered by these columns. Column bounds show when files
// are poorly clustered, but not whether clustering them again would help.
func clusterTag(sorting sortorder.Sorting) string {
	if len(sorting.Keys) == 0 || sorting.Keys[0].Curve == nil {
		return ""
	}
	return fmt.Sprintf("-c%08x", crc32.ChecksumIEEE(fmt.Append(nil, sorting.FieldIDs())))
}

// hasTag reports whether the name of f contains tag, a result of clusterTag. If so, compactor has clustered f by the
// columns that the tag stands for.
func hasTag(f snapshot.File, tag string) bool {
	return strings.Contains(path.Base(f.Entry.Path()), tag+"-")
}

// clusteredRun is a layer, or a part of one, in a partition that is clustered by Z-order or a Hilbert curve. It holds
// the files that compactor has clustered together in one commit, or else a single file. To reduce overlap, the planner
// merges either all of these files or none.
type clusteredRun struct {
	files []snapshot.File
	bytes int64
	// coverage is the fraction of the partition's key space that the files cover. It is 1 for a complete layer, and
	// also for an unclustered file, which spans all keys. A file that a copy-on-write update has written covers as
	// little as the file that it replaced.
	coverage float64
}

// layerBytes returns the size that the files of r would have if they formed a complete layer, which covers all keys of
// the partition. Files of 1 GiB that cover a quarter of the keys give 4 GiB. The smaller the result, the more overlap a
// merge of r removes per rewritten byte.
func (r clusteredRun) layerBytes() float64 { return float64(r.bytes) / r.coverage }

// clusteredRuns groups the files of a clustered partition by the commit that clustered them, and estimates how much of
// the key space each such set covers. A file whose name lacks tag (see clusterTag) was not clustered by the current
// columns, and is a set of its own. The sets whose merge removes the most overlap per byte come first. files must not
// be empty.
//
// For example, take two clustering columns, and a file that spans a quarter of each. The file covers (1/4)² = 1/16 of
// the key space, so 16 such files form a complete layer.
func clusteredRuns(files []snapshot.File, tag string) (runs []*clusteredRun) {
	columns := len(files[0].Entry.Ranges)
	widths := make([]float64, len(files))
	for c := range columns {
		for i, width := range relativeWidths(files, c) {
			widths[i] += width / float64(columns)
		}
	}

	byCommit := make(map[int64]*clusteredRun)
	for i, f := range files {
		run := byCommit[f.SequenceNumber]
		if run == nil || !hasTag(f, tag) {
			run = &clusteredRun{}
			runs = append(runs, run)
		}
		if hasTag(f, tag) {
			byCommit[f.SequenceNumber] = run
		}
		run.files = append(run.files, f)
		run.bytes += max(1, f.Data.FileSizeBytes())

		// Queries filter on one column at a time, so a file counts as a cube of its mean width. By their volume, files
		// that are sorted by only one of the columns would seem clustered.
		run.coverage = min(1, run.coverage+math.Pow(widths[i], float64(columns)))
	}

	slices.SortFunc(runs, func(a, b *clusteredRun) int {
		return cmp.Or(cmp.Compare(a.layerBytes(), b.layerBytes()), cmp.Compare(a.files[0].Entry.Path(), b.files[0].Entry.Path()))
	})
	return runs
}

// relativeWidths returns how wide each file's range is in one clustering column, from 0 to 1. column is an index into
// Entry.Ranges. A file's width is the fraction of all files whose midpoint lies within its bounds. It is 0 if sorting
// cannot narrow the file's range, for example because it is a single value.
//
// Midpoints are computed from the ranks of the bounds, so neither the type nor the distribution of the values matters.
func relativeWidths(files []snapshot.File, column int) []float64 {
	var bounds []string
	for _, f := range files {
		bounds = append(bounds, f.Entry.Ranges[column].Low, f.Entry.Ranges[column].High)
	}
	slices.Sort(bounds)
	ranks := func(f snapshot.File) (low, high int) {
		return sort.SearchStrings(bounds, f.Entry.Ranges[column].Low), sort.SearchStrings(bounds, f.Entry.Ranges[column].High)
	}

	var middles []int
	for _, f := range files {
		low, high := ranks(f)
		middles = append(middles, (low+high)/2)
	}
	slices.Sort(middles)

	widths := make([]float64, len(files))
	for i, f := range files {
		if low, high := ranks(f); !f.Entry.Ranges[column].Tight {
			widths[i] = float64(sort.SearchInts(middles, high+1)-sort.SearchInts(middles, low)) / float64(len(files))
		}
	}
	return widths
}

// selectClusteredRuns returns the files among others to merge in order to bring a clustered partition down to
// Options.MaxOverlap layers, as far as they fit into one group. selectedBytes is the size of the partition's files that
// are rewritten in any case, and others are its remaining files. It returns nil if no merge is necessary or possible.
//
// Files that were clustered together (a clusteredRun) are merged all or none. They are never merged if they take more
// than half of the size limit of a group.
func (s *overlapSelector) selectClusteredRuns(selectedBytes int64, others []snapshot.File) (picked []snapshot.File) {
	limit := s.options.overlapBytes()
	maxLayers := float64(s.options.MaxOverlap)

	// Count the layers that can be merged. The files that are rewritten in any case will form one more layer.
	var runs []*clusteredRun
	var layers, allLayers float64
	for _, run := range clusteredRuns(others, clusterTag(s.sorting)) {
		allLayers += run.coverage
		if run.bytes <= limit/2 {
			runs = append(runs, run)
			layers += run.coverage
		}
	}
	if layers+float64(boolToInt(selectedBytes > 0)) <= maxLayers {
		if allLayers > maxLayers {
			s.unmergedLayers = max(s.unmergedLayers, int(math.Ceil(allLayers)))
		}
		return nil
	}

	// The outputs will be one layer. Count the cheapest sets of files that must be merged to make room for that layer.
	required := 0
	var needed int64
	for ; required < len(runs) && layers+1 > maxLayers; required++ {
		layers -= runs[required].coverage
		needed += runs[required].bytes
	}

	// Pick the required sets, as far as they fit into a group. Further sets join them within the budget for merging
	// early, unless they are already clustered much more finely than the outputs will be.
	sum := selectedBytes
	n := 0
	eagerBytes := eagerMergeBytes(needed, selectedBytes)
	for ; n < len(runs) && sum+runs[n].bytes <= limit; n++ {
		run := runs[n]
		if n >= required {
			if run.layerBytes() > 2*float64(sum) || run.bytes > eagerBytes {
				break
			}
			eagerBytes -= run.bytes
		}
		sum += run.bytes
		picked = append(picked, run.files...)
	}

	// A single set has nothing to be merged with.
	if n+boolToInt(selectedBytes > 0) < 2 {
		return nil
	}
	return picked
}
