package planner

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/textfmt"
)

// overlapSelector selects the files of a sorted or clustered table that are rewritten only because their key ranges
// overlap too many others. It also counts the overlap that it cannot remove, for the explanation of an empty plan.
type overlapSelector struct {
	options Options
	sorting sortorder.Sorting

	unmergedFiles  int // overlapping files that do not fit in memory together
	unmergedLayers int // layers of a clustered table that are too large to merge
}

// addTo adds files from others to g, so that the rewrite brings the overlap of g's partition down to the limit; see
// Options.MaxOverlap. g has the files of a partition that are rewritten in any case, and others has its remaining
// files.
//
// The smallest layers are merged, as in an LSM tree; selectLayers has an example. A row is rewritten when it moves to a
// layer about twice as large, so the long-term cost follows the ingested data rather than the table size.
//
// The result is usually nil. If g would become too large, the overlapping files are returned as a separate group
// instead. Splitting the enlarged group by size would merge the unsorted files only with each other. Overlapping files
// that do not fit in memory are left as they are, because merging them is optional.
func (s *overlapSelector) addTo(g *Group, others []snapshot.File) (separate *Group) {
	// The files of g count as a new layer only once they can fill an output. Otherwise a table that is at the limit
	// would merge a full-size file with every few new rows.
	if dataBytes(g.Files) < s.options.MinFileSize && len(s.pick(g, nil, others)) == 0 {
		return nil
	}
	picked := s.pick(g, g.Files, others)
	if len(picked) == 0 {
		return nil
	}

	// Prefer a single group. If it would exceed the size or memory limit, and g is worth rewriting by itself, pick the
	// overlapping files again as if g did not exist.
	g.markOverlapping(picked)
	all, _ := g.WithFiles(slices.Concat(g.Files, picked))
	fits := s.options.memorySkipReason(all) == ""
	if _, worthwhile := g.WithFiles(g.Files); worthwhile && (all.Bytes > s.options.overlapBytes() || !fits) {
		overlapGroup := *g
		overlapGroup.Files = s.pick(g, nil, others)
		g.markOverlapping(overlapGroup.Files)
		if s.options.memorySkipReason(overlapGroup) == "" {
			return &overlapGroup
		}
	} else if fits {
		g.Files = all.Files
		return nil
	}
	s.unmergedFiles += len(picked)
	return nil
}

// pick returns the files in others that must be merged to keep the overlap of g's partition within the limit. selected
// has the files that are rewritten in any case, and may be nil. g only provides the order.
func (s *overlapSelector) pick(g *Group, selected, others []snapshot.File) []snapshot.File {
	var picked []snapshot.File
	if len(others) > 0 && g.Sorting.Keys[0].Curve != nil {
		picked = s.selectClusteredRuns(dataBytes(selected), others)
	} else if len(others) > 0 {
		layers := make([]*fileSpan, 0, len(selected)+len(others))
		for _, f := range selected {
			layers = append(layers, &fileSpan{Range: f.Entry.Ranges[0], bytes: f.Data.FileSizeBytes()})
		}
		for _, f := range others {
			if s.canNarrow(f) {
				layers = append(layers, &fileSpan{Range: f.Entry.Ranges[0], bytes: f.Data.FileSizeBytes(), file: &f})
			}
		}
		// The limit is at least two files per sort column. A file has separate bounds for each column, so even sorted
		// files can seem to overlap that much. In an observed order, the files of writers take up one of the allowed
		// layers.
		for _, l := range selectLayers(layers, max(s.options.MaxOverlap-boolToInt(g.isObserved), 2*len(g.Sorting.Keys))) {
			picked = append(picked, *l.file)
		}
	}

	return picked
}

// canNarrow reports whether sorting the rows of f again can give files with narrower key ranges. If not, merging f for
// its overlap would be repeated in every run. It is false if the range is already minimal, such as a single key. It is
// also false for a file that may be sorted but has no bounds, because its outputs would have none either.
func (s *overlapSelector) canNarrow(f snapshot.File) bool {
	id := f.Data.SortOrderID()
	r := f.Entry.Ranges[0]

	// Every output has a sort order ID. It is 0 for an order that the table does not define.
	maybeSorted := id != nil && (*id == s.sorting.ID || s.sorting.ID == table.UnsortedSortOrderID)
	return !r.Tight && (r.Known || !maybeSorted)
}

// explain returns a suffix for Plan.Reason that tells the user how much the files overlap, and why none are merged to
// reduce that. depths is the measured overlap. explain returns "" if depths is empty, as for an unsorted table.
func (s *overlapSelector) explain(depths []sortorder.Depth) string {
	if len(depths) == 0 {
		return ""
	}

	maxDepth := 0
	allowed := max(s.options.MaxOverlap, 2*len(s.sorting.Keys))
	var msg strings.Builder
	for _, d := range depths {
		fmt.Fprintf(&msg, "; %s", d)
		maxDepth = max(maxDepth, d.Max)
	}

	switch {
	case s.options.MaxOverlap == 0:
		msg.WriteString("; overlap is ignored because max_overlap is 0")
	case s.unmergedFiles > 0:
		fmt.Fprintf(&msg, "; merging %s to lower that to %d needs more memory (--memory)", textfmt.Count(s.unmergedFiles, "file"), allowed)
	case s.unmergedLayers > 0:
		fmt.Fprintf(&msg, "; %d layers of files overlap, and merging them needs groups of more than %d bytes: set compact.claim_scope to commit to allow groups up to compact.max_file_group_size",
			s.unmergedLayers, s.options.overlapBytes())
	case s.sorting.Keys[0].Curve != nil:
		fmt.Fprintf(&msg, "; a clustered table is merged when its files form more than %s", textfmt.Count(s.options.MaxOverlap, "layer"))
	case maxDepth <= allowed:
		fmt.Fprintf(&msg, "; the limit is %d", allowed)
	case depths[0].Unknown > 0 && s.sorting.ID == table.UnsortedSortOrderID:
		fmt.Fprintf(&msg, "; the limit is %d, but files without bounds may already be sorted: use compact --rewrite-all if they are not", allowed)
	default:
		fmt.Fprintf(&msg, "; the limit is %d, but sorting again would not reduce the overlap", allowed)
	}
	return msg.String()
}
