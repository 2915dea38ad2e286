package maintenance

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/planner"
)

// SortLimits lets sorted groups grow beyond Plan.MaxGroupBytes, because only the outputs of one group
// have disjoint ranges. Under a claim, CompactOptions.MaxHold limits them too. See ADR 20.
type SortLimits struct {
	MaxBytes       int64         // input size of a group; 0 leaves CompactOptions.Plan unchanged
	SpillBytes     int64         // input that temporary storage allows sorting at once; 0 means no limit
	MaxDuration    time.Duration // time budget of the run; 0 means no limit
	BytesPerSecond int64         // known upper bound on the throughput; 0 means none

	frequentDeletes bool // see hasFrequentDeletes
}

const (
	// sortTimeDivisor plans a sort for half of the available time. The rest covers the commit and
	// variation in throughput.
	sortTimeDivisor = 2
	// maxDistributedSortBytes keeps a task to minutes on one core, and spreads a large partition over
	// the workers, whose disks the planner cannot see.
	maxDistributedSortBytes = 8 << 30
	// frequentDeleteCommits within frequentDeleteWindow suggest that more will follow during a run. One or
	// two are typical of a batch job that has ended.
	frequentDeleteCommits = 3
	frequentDeleteWindow  = time.Hour
)

const claimScopeAdvice = "--claim-scope commit sorts without blocking writers"

// sortLimit is a limit on the size of sorted groups.
type sortLimit struct {
	bytes  int64
	advice string // names the cause and how to avoid it
}

// blocksWriters reports whether other writers wait while files are rewritten.
func (o CompactOptions) blocksWriters() bool { return !o.Unclaimed && !o.NoClaim && !o.Distributed }

// hasHoldLimit reports whether a rewrite must end within MaxHold for the sake of other writers.
func (o CompactOptions) hasHoldLimit() bool { return o.blocksWriters() && o.MaxHold > 0 }

// sortLimit returns the tightest limit at the given throughput.
func (o CompactOptions) sortLimit(rate throughput) sortLimit {
	limit := sortLimit{o.Sort.MaxBytes, "raise --max-file-group-size to avoid this"}
	lower := func(applies bool, bytes int64, advice string) {
		if applies && bytes < limit.bytes && o.Plan.MaxGroupBytes < o.Sort.MaxBytes {
			limit = sortLimit{bytes, advice}
		}
	}

	lower(o.Distributed, maxDistributedSortBytes,
		"tasks are kept small to spread the work; --max-hold 0 allows up to --max-file-group-size")
	lower(o.Distributed && o.Sort.frequentDeletes, o.Plan.MaxGroupBytes,
		"tasks are kept small because other writers often delete rows, which discards a task's work; --max-hold 0 allows up to --max-file-group-size")
	lower(!o.Distributed && o.Sort.SpillBytes > 0, o.Sort.SpillBytes,
		"larger groups need more free space in --temp-dir")
	lower(o.Sort.MaxDuration > 0, rate.bytesIn(o.Sort.MaxDuration/sortTimeDivisor),
		"larger groups need a longer --max-duration")
	lower(o.hasHoldLimit(), rate.bytesIn(o.MaxHold/sortTimeDivisor),
		fmt.Sprintf("groups are limited by --max-hold %s at an estimated %s; %s", o.MaxHold, rate, claimScopeAdvice))

	// A round that outlasts MinOrphanAge cannot commit. Its groups share the bandwidth.
	share := throughput(o.Sort.BytesPerSecond / int64(max(1, o.Parallel)))
	lower(o.Sort.BytesPerSecond > 0, share.bytesIn(MinOrphanAge/sortTimeDivisor), "larger groups need more --bandwidth")
	return limit
}

// hasFrequentDeletes reports whether other writers are likely to invalidate a group while it is sorted.
// A distributed run has no second round in which to split that group, so it must start small. Upserts
// do not count, because their equality deletes also apply to the outputs.
func hasFrequentDeletes(snapshots []table.Snapshot, now time.Time) bool {
	commits := 0
	for _, s := range snapshots {
		if s.Summary == nil || now.Sub(time.UnixMilli(s.TimestampMs)) > frequentDeleteWindow {
			continue
		}
		deletesRows := s.Summary.Operation == table.OpDelete || s.Summary.Operation == table.OpOverwrite
		if deletesRows && !preservesRows(s.Summary) && s.Summary.Properties.GetInt("added-equality-deletes", 0) == 0 {
			commits++
		}
	}
	return commits >= frequentDeleteCommits
}

// limitSortedGroups sets the size of sorted groups in the plan options. Tasks carry these options,
// so Publish reproduces the plan regardless of its own speed and disks.
func (c *compaction) limitSortedGroups(tbl *table.Table) {
	c.opts.Sort.frequentDeletes = hasFrequentDeletes(branchview.History(tbl.Metadata()), cmp.Or(c.opts.Plan.Now, time.Now()))
	c.sortRate = recordedThroughput(tbl.Metadata().Snapshots())
	if bound := c.opts.Sort.BytesPerSecond; bound > 0 {
		c.sortRate = min(c.sortRate, throughput(bound))
	}
	c.pacer.sortRate = c.sortRate
	if c.opts.Sort.MaxBytes > 0 {
		c.opts.Plan.MaxSortBytes = c.opts.sortLimit(c.sortRate).bytes
	}
}

// sortNotes explains where the plan weakens the sort or exceeds MaxHold.
func (c *compaction) sortNotes() (notes []string) {
	if c.opts.Sort.MaxBytes == 0 || c.plan.SortedBy() == "" {
		return nil
	}

	if split := c.plan.SplitSort; split.Partitions > 0 {
		advice := c.opts.sortLimit(c.sortRate).advice
		if split.MemoryBound {
			advice = "larger groups need more --memory"
		}
		notes = append(notes, fmt.Sprintf("%s sorted in up to %d groups, whose outputs may overlap: %s",
			english.Plural(split.Partitions, "partition is", "partitions are"), split.MaxGroups, advice))
	}

	tooSlow := func(g planner.Group) bool { return g.Bytes > c.sortRate.bytesIn(c.opts.MaxHold) }
	if c.opts.hasHoldLimit() && slices.ContainsFunc(c.plan.Groups, tooSlow) {
		notes = append(notes, fmt.Sprintf("files of this size may take longer than --max-hold %s to sort at an estimated %s; %s",
			c.opts.MaxHold, c.sortRate, claimScopeAdvice))
	}
	return notes
}

// shrinkSortedGroups splits the remaining groups if they have proved too large. Otherwise a run
// keeps to the plan that a dry run prints.
func (c *compaction) shrinkSortedGroups() {
	var note string
	switch {
	case c.opts.Sort.MaxBytes == 0:
		return
	case c.contended && c.plan.SplitGroups(0, 0):
		// One changed file invalidates its whole group, so a busy writer could starve a large one.
		note = "groups were split because other writers changed their files, so outputs may overlap"
	case c.opts.hasHoldLimit() && c.plan.SplitGroups(c.sortRate.bytesIn(c.opts.MaxHold), c.opts.sortLimit(c.sortRate).bytes):
		note = "groups were split to fit --max-hold at the measured throughput, so outputs may overlap; " + claimScopeAdvice
	default:
		return
	}

	_, committed := c.rep.Committed()
	c.rep.Groups = max(c.rep.Groups, committed+len(c.rep.Failed)+len(c.plan.Groups))
	c.addSortNote(note)
}

func (c *compaction) addSortNote(note string) {
	if !slices.Contains(c.rep.SortNotes, note) {
		c.rep.SortNotes = append(c.rep.SortNotes, note)
	}
}
