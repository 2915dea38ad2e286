package planner

import (
	"fmt"
	"math"
	"slices"
	"strings"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/textfmt"
)

// A table is over-partitioned if it has at least manyPartitions partitions, and their mean size is below
// 1/tinyPartitionsIn of the target file size. That is 8 MiB by default.
const (
	manyPartitions   = 20
	tinyPartitionsIn = 64 // partitions per file of the target size
)

// Partitioning has the counts that show whether a table is over-partitioned; see Advice.
type Partitioning struct {
	Partitions     int
	Files, Bytes   int64 // of all data files
	OlderSpecFiles int64 // data files that stay in a previous partition spec
	HasTTL         bool  // old partitions are dropped, so coarser partitions would keep rows longer
}

// Advice returns a message that suggests a coarser partition spec if the partitions are too small for compaction to
// help. It returns "" otherwise, and also if most files stay in a previous spec, which a new spec would not affect.
// target is the target file size in bytes.
func (p Partitioning) Advice(target int64) string {
	hasChangedSpec := 2*p.OlderSpecFiles > p.Files // Another change would not affect those files either.
	if hasChangedSpec || p.HasTTL || p.Partitions < manyPartitions || p.Bytes/int64(p.Partitions) >= target/tinyPartitionsIn {
		return ""
	}
	return fmt.Sprintf("%s hold only %s each on average, and files cannot be merged across partitions: consider a coarser partition spec",
		textfmt.Count(p.Partitions, "partition"), textfmt.Bytes(p.Bytes/int64(p.Partitions)))
}

// emptyReason returns a message that tells the user why the plan has no groups. It names the thresholds that were not
// reached, and their flags. mostCandidates is the largest number of files in any one partition that have a reason to be
// rewritten. active counts the partitions that were skipped because of recent writes.
func (g *grouper) emptyReason(mostCandidates, active int) string {
	p, o := g.plan, g.options
	var reason string
	switch minFiles := max(2, o.MinInputFiles); {
	case p.Live.Files+p.Live.PrunedFiles == 0:
		return "the table has no data files"
	case len(p.Skipped) > 0:
		return "all candidate files were skipped"
	case p.Snapshot.IsBatch(): // The reasons below would describe only this batch.
		return fmt.Sprintf("no group is worth rewriting among %d data files", p.Live.Files)
	case p.Snapshot.IsPartial():
		return fmt.Sprintf("nothing is worth rewriting among the %d recently changed data files; all %d are examined once a day", len(p.Snapshot.Data), p.Live.Files)
	case active > 0:
		return fmt.Sprintf("skipped %s written to in the last %s (compact --min-partition-idle); a write counts as no older than the oldest snapshot",
			textfmt.Count(active, "active partition"), o.MinPartitionIdle)
	case p.HeldBack.Files > 0:
		reason = fmt.Sprintf("no partition has %d or more small files of similar size (compact --min-input-files or --rewrite-all)", minFiles)
	case mostCandidates == 0 && o.Where != "":
		return fmt.Sprintf("no file to rewrite among the %d of %d that may match %q", p.Snapshot.CountMatching(), p.Live.Files, o.Where)
	case o.RequireGain && (mostCandidates == 0 || mostCandidates >= minFiles):
		reason = "the data files are large enough: merging them would not lower their scan cost by a tenth"
		if g.hasTwoSmallFiles() {
			reason += " (compact --min-input-files 2 merges them anyway)"
		}
	case mostCandidates == 0:
		reason = fmt.Sprintf("all data files are between %s and %s (compact --min-file-size and --max-file-size)", textfmt.Bytes(o.MinFileSize), textfmt.Bytes(o.MaxFileSize))
	case mostCandidates >= minFiles:
		reason = "merging the small files would not leave fewer files (compact --target-file-size)"
	default:
		reason = fmt.Sprintf("no partition has %d or more small files to merge (compact --min-input-files); the most is %d", minFiles, mostCandidates)
	}

	// The sizes of the files are beside the point if something else waits, and no small file does.
	depths := p.Overlap(g.tbl).Depths()
	p.Advice = g.unsortedAdvice(depths)
	others := g.explainDeletes()
	if p.Advice != "" {
		others += "; " + p.Advice
	}
	if others != "" && !g.hasTwoSmallFiles() {
		reason = strings.TrimPrefix(others, "; ")
	} else {
		reason += g.explainGenerations() + others
	}
	return reason + g.explainPartitions() + g.overlaps.explain(depths)
}

// unsortedAdvice describes the files that lack the declared order and overlap, but are too large to be rewritten for that.
// It returns "" if there are none.
func (g *grouper) unsortedAdvice(depths []sortorder.Depth) string {
	const adjacentFiles = 2 // They may share a bound.
	if !slices.ContainsFunc(depths, func(d sortorder.Depth) bool { return d.Max > adjacentFiles }) {
		return ""
	}

	files := g.plan.files
	unsorted := 0
	for _, e := range g.plan.Snapshot.Data {
		if !g.plan.IsSmall(entrySize(e)) && lacksOrder(e, files.sorting) && !files.hasOwnRange(e) {
			unsorted++
		}
	}
	if unsorted == 0 {
		return ""
	}
	return textfmt.CountIrregular(unsorted, "full-size file is", "full-size files are") + " unsorted; `compact --rewrite-all` sorts the table"
}

// OldPartitioningAdvice describes the files that stay in a previous partition spec, because the current one would divide them.
func OldPartitioningAdvice(files int64) string {
	if files == 1 {
		return "1 file has the old partitioning; `compact --rewrite-all` repartitions it"
	}
	return textfmt.Count(files, "file") + " have the old partitioning; `compact --rewrite-all` repartitions them"
}

// hasTwoSmallFiles reports whether any partition has at least two data files below Options.MinFileSize.
func (g *grouper) hasTwoSmallFiles() bool {
	small := make(map[string]int)
	for _, e := range g.plan.Snapshot.Data {
		small[e.Scope()] += boolToInt(g.plan.IsSmall(entrySize(e)))
		if small[e.Scope()] == 2 {
			return true
		}
	}
	return false
}

// explainDeletes returns a suffix for Plan.Reason that compares the ratio of deleted rows with its threshold. It
// returns "" if no rows are deleted, or if the threshold was reached.
func (g *grouper) explainDeletes() string {
	ratio, threshold := g.plan.files.closestDeleteRatio()
	if ratio == 0 || ratio >= threshold {
		return ""
	}

	// Rounding up could make the ratio appear to reach the threshold.
	percent := max(math.Floor(1000*ratio+1e-9)/10, 0.1)
	limit := fmt.Sprintf("%.4g%%", 100*threshold)
	if threshold == quietDeleteRatio {
		limit = fmt.Sprintf("about %.0f%%", 100*threshold)
	}
	clause := fmt.Sprintf("; waiting: %g%% of a file is deleted; it is rewritten at %s", percent, limit)
	if ages := g.plan.files.ages; ages.highestRatio >= ratio {
		clause += ", or in " + textfmt.Count(int(math.Ceil(ages.hoursLeft/24)), "day")
	}
	return clause
}

// explainPartitions returns a suffix for Plan.Reason if files stay in a previous partition spec, or if the partitions
// are too small for compaction to help. Otherwise it returns "".
func (g *grouper) explainPartitions() (clauses string) {
	p := Partitioning{Partitions: len(g.plan.Snapshot.ByPartition()), Files: int64(len(g.plan.Snapshot.Data)), Bytes: g.plan.Live.Bytes, HasTTL: g.options.HasTTL}
	for _, e := range g.plan.Snapshot.Data {
		if g.coarseSpecs[e.Spec()] {
			p.OlderSpecFiles++
		}
	}

	if p.OlderSpecFiles > 0 {
		clauses = "; " + OldPartitioningAdvice(p.OlderSpecFiles)
	}
	if advice := p.Advice(g.options.TargetFileSize); advice != "" {
		clauses += "; " + advice
	}
	return clauses
}
