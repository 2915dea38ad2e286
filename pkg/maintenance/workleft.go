package maintenance

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/textfmt"
)

// WorkLeft is the work that a run leaves for the next run. Groups, Files and Bytes count the planned
// input of the compactions that were started.
type WorkLeft struct {
	Groups           int   `json:"groups"`
	Files            int   `json:"files"`
	Bytes            int64 `json:"bytes"`
	TablesNotReached int   `json:"tables_not_reached"` // deferred or stopped before their first step
}

// CountWorkLeft sums up the work left in the report's tables.
func (r Report) CountWorkLeft() (left WorkLeft) {
	for _, t := range r.Tables {
		if (t.Status == outcome.Deferred || t.Status == outcome.Stopped) && len(t.Steps) == 0 {
			left.TablesNotReached++
		}
		for _, s := range t.Steps {
			left.Groups += s.GroupsLeft
			left.Files += s.FilesLeft
			left.Bytes += s.BytesLeft
		}
	}
	return left
}

// String describes the work, or returns "" if there is none.
func (w WorkLeft) String() string {
	var parts []string
	if w.Groups > 0 {
		parts = append(parts, fmt.Sprintf("%s (%s) in %s to compact", textfmt.Count(w.Files, "file"), formatBytes(w.Bytes), textfmt.Count(w.Groups, "group")))
	}
	if w.TablesNotReached > 0 {
		parts = append(parts, textfmt.Count(w.TablesNotReached, "table")+" not reached")
	}
	return strings.Join(parts, ", ")
}

// leaveGroup records that g is left for the next run. A group counts only once.
func (c *compaction) leaveGroup(g planner.Group) {
	if c.left == nil {
		c.left = map[string]WorkLeft{}
	}
	c.left[g.ID] = WorkLeft{Files: len(g.Files), Bytes: g.Bytes}
}

// leaveGroupsWithoutResult records the groups of the current batch that are missing from results.
func (c *compaction) leaveGroupsWithoutResult(ctx context.Context, current *table.Table, results []TaskResult) error {
	hasResult := make(map[string]bool, len(results))
	for _, r := range results {
		hasResult[r.Group] = true
	}
	if !slices.ContainsFunc(c.plan.Groups, func(g planner.Group) bool { return !hasResult[g.ID] }) {
		return nil
	}

	// Refreshing drops the groups that an earlier Publish has committed.
	head, err := c.plan.Refresh(ctx, current)
	if err != nil {
		return fmt.Errorf("plan %s: %w", tableName(current), err)
	}
	for _, g := range head.Groups {
		if !hasResult[g.ID] {
			c.leaveGroup(g)
			c.missingResults++
			c.rep.Groups++
		}
	}
	return nil
}

func (c *compaction) missingResultsClause() string {
	return countClause("; no result was given for %s", c.missingResults, "group")
}

// reportWorkLeft adds the failed and remaining groups to the report. If the compaction stopped early, all
// files of the batches that were not planned count too.
func (c *compaction) reportWorkLeft() {
	if stoppedEarly := c.rep.GroupsLeft > 0; stoppedEarly {
		c.rep.FilesLeft = c.batches.FilesLeft()
		for _, g := range c.plan.Groups {
			c.leaveGroup(g)
		}
	}

	c.rep.GroupsLeft = len(c.left)
	for _, g := range c.left {
		c.rep.FilesLeft += g.Files
		c.rep.BytesLeft += g.Bytes
	}
}

// ContinuedBy combines the report of an unfinished compaction with the report of the next compaction
// of the same table. Completed work adds up. The outcome and the remaining work are those of next,
// which has planned skipped and failed files again.
func (s StepReport) ContinuedBy(next StepReport) StepReport {
	// A compaction that stopped early may not have retried the groups that failed.
	stoppedEarly := next.Status == outcome.Deferred || next.Status == outcome.Done && next.FilesLeft > 0
	if s.Status == outcome.Partial && stoppedEarly {
		next.Status, next.Skipped, next.Failed = outcome.Partial, s.Skipped, s.Failed
	}

	commits, groups := s.committedTotals()
	if commits > 0 && slices.Contains([]outcome.Status{outcome.NothingToDo, outcome.Deferred}, next.Status) {
		next.Status = outcome.Done
	}
	next.Reason = countClause("resumed after %s: ", commits, "commit") + next.Reason
	next.SnapshotBefore, next.Before, next.OverlapBefore = s.SnapshotBefore, s.Before, s.OverlapBefore

	s.Rounds = slices.Clone(s.Rounds)
	for _, r := range next.Rounds {
		s.addRound(r)
	}
	next.Rounds, next.Rewritten = s.Rounds, s.Rewritten
	next.ClaimWait, next.ClaimHold, next.LongestHold = s.ClaimWait, s.ClaimHold, s.LongestHold

	next.Groups += groups
	next.Duration += s.Duration
	next.DeletesAdded += s.DeletesAdded
	next.DeletesConverted += s.DeletesConverted
	next.DeletesRemoved += s.DeletesRemoved
	next.ManifestsRepaired += s.ManifestsRepaired
	next.KeptFiles = slices.Concat(s.KeptFiles, next.KeptFiles)
	next.ConcurrentCommits = slices.Concat(s.ConcurrentCommits, next.ConcurrentCommits)

	engines := slices.Concat(s.Engines, next.Engines)
	next.Engines = nil
	for _, stats := range engines {
		next.addEngine(stats)
	}
	return next
}
