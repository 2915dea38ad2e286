package planner

import (
	"fmt"
	"math"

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
	return reason + g.explainGenerations() + g.explainDeletes() + g.explainPartitions() + g.overlaps.explain(p.Overlap(g.tbl).Depths())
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
		limit = fmt.Sprintf("about %.0f%% in a quiet partition", 100*threshold)
	}
	clause := fmt.Sprintf("; up to %g%% of a file's rows are deleted, and the threshold is %s (compact --delete-ratio-threshold)", percent, limit)
	if g.plan.files.ages.highestRatio >= ratio {
		clause += fmt.Sprintf("; such a file is rewritten once it is about %.0f days old", maxDeleteAge.Hours()/24/ratio)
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
		clauses = fmt.Sprintf("; the current partition spec would divide %s of an older one, so compaction keeps that spec; "+
			"compact --rewrite-all moves the files, which multiplies them if the current spec has more partitions", textfmt.Count(p.OlderSpecFiles, "data file"))
	}
	if advice := p.Advice(g.options.TargetFileSize); advice != "" {
		clauses += "; " + advice
	}
	return clauses
}
