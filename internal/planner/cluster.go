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

// clusterTag returns the part of a file name that identifies the clustering columns, or "" if rows are not clustered.
// Bounds show when files are poorly clustered, but not whether clustering them again would help.
func clusterTag(sorting sortorder.Sorting) string {
	if len(sorting.Keys) == 0 || sorting.Keys[0].Curve == nil {
		return ""
	}
	return fmt.Sprintf("-c%08x", crc32.ChecksumIEEE(fmt.Append(nil, sorting.FieldIDs())))
}

func hasTag(f snapshot.File, tag string) bool {
	return strings.Contains(path.Base(f.Entry.Path()), tag+"-")
}

// clusteredRun is the files that one commit has clustered, or any other single file.
type clusteredRun struct {
	files []snapshot.File
	bytes int64
	// coverage is the fraction of the partition's key space that the files cover. It is 1 for a complete layer and for an
	// unclustered file. A file that a copy-on-write update has replaced covers as little as before.
	coverage float64
}

// layerBytes returns the size of a complete layer of such files. The smaller it is, the more a merge gains per byte.
func (r clusteredRun) layerBytes() float64 { return float64(r.bytes) / r.coverage }

// clusteredRuns divides files into runs, ordered by layerBytes.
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

// relativeWidths returns for each file the fraction of all files whose middle lies within its bounds in one column. It
// works on the ranks of the bounds, so neither the type nor the distribution of the values matters.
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

// selectClusteredRuns selects the files to merge in a clustered partition, so that at most MaxOverlap layers remain.
// Runs above half a group are not merged.
func (s *overlapSelector) selectClusteredRuns(selectedBytes int64, others []snapshot.File) (picked []snapshot.File) {
	limit := s.options.overlapBytes()
	maxLayers := float64(s.options.MaxOverlap)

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

	// The outputs are one layer. The smallest runs make room for it.
	required := 0
	var needed int64
	for ; required < len(runs) && layers+1 > maxLayers; required++ {
		layers -= runs[required].coverage
		needed += runs[required].bytes
	}

	// Further runs join them unless they are already much finer than the outputs will be.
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
	if n+boolToInt(selectedBytes > 0) < 2 {
		return nil
	}
	return picked
}
