package maintenance

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/result"
)

// leaveGroup records that g is left for the next run. A group counts only once.
func (c *compaction) leaveGroup(g planner.Group) {
	if c.left == nil {
		c.left = map[string]result.WorkLeft{}
	}
	c.left[g.ID] = result.WorkLeft{Files: len(g.Files), Bytes: g.Bytes}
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
	head, err := tableplan.Refresh(ctx, current, c.plan)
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
