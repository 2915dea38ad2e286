// Package undrop is the step that gets the rows of dropped partitions back. A drop is one commit of the ttl step.
//
// Each round rewrites some files of one drop, as the drop's parent has them, and commits the outputs together with a
// record of those files. A crash therefore leaves either orphan files, or rows that the next undo knows to be back.
// docs/adr/0048-an-undo-rewrites-the-dropped-files.md has the design.
package undrop

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/engine"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store/tableio"
	"compactor/internal/textfmt"
)

// Options configures Run.
type Options struct {
	// Since selects the drops that were committed at or after this time. The zero value selects those of the last run that
	// dropped partitions.
	Since time.Time
	// AllowLaterChanges lets the step proceed although later commits have deleted or updated rows, or have added rows to the
	// dropped partitions.
	AllowLaterChanges bool
	// IsDue reports whether the table's policy would drop a data file. Such a file is not restored. It is nil without a policy.
	IsDue func(iceberg.DataFile) bool

	// Plan has the sizes, the order and the memory limit of the rewrite.
	Plan planner.Options
	// RoundFiles is the most dropped files that one commit restores. With 0, it depends on the memory limit.
	RoundFiles int
	// DryRun reports the plan, and neither writes nor commits anything.
	DryRun bool
	// Progress, if set, receives the numbers of files that were restored and that are to be restored.
	Progress func(done, total int)
}

// Rewriter rewrites groups of data files and verifies the outputs. [engine.Rewriter] implements it.
type Rewriter interface {
	Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]engine.Result, error)
	Check(ctx context.Context, tbl *table.Table, plan *planner.Plan, results []engine.Result) (engine.CheckResult, error)
}

// Run adds the rows of the selected drops to main again, oldest drop first. It acquires the claim only to commit.
// A branch at the head of main moves along if it has moved with a drop, or if cfg.MayMoveBranch, which must be set, permits it.
//
// The error wraps ErrSkipped if nothing was restored because it is impossible or needs a decision, and ErrPartial if only
// some files were.
func Run(ctx context.Context, cfg commit.Config, rewriter Rewriter, tbl *table.Table, o Options) (result.Step, error) {
	moved, isListed := branchesMovedByDrops(tbl), cfg.MayMoveBranch
	cfg.MayMoveBranch = func(name string) bool { return slices.Contains(moved, name) || isListed(name) }
	u := &undo{
		committer: commit.Begin(cfg, result.StepUndo, tbl), rewriter: rewriter, opts: o,
		rep: &result.UndoTTL{Drops: []int64{}}, watcher: newWatcher(tbl), restored: map[uint64]bool{},
	}
	u.committer.Result.UndoTTL = u.rep
	return u.committer.End(ctx, u.run(ctx, tbl))
}

// undo is the commit.Work of Run.
type undo struct {
	committer *commit.Committer
	rewriter  Rewriter
	opts      Options
	rep       *result.UndoTTL

	// queue has the IDs of the drops that may have files left to restore. In the first, the files before position were tried.
	queue    []int64
	position int
	watcher  *watcher

	wanted          int             // the files that the step has set out to restore
	restored        map[uint64]bool // the partitions in rep, by their hash
	hasMissingFiles bool            // a dropped file or one of its delete files is not in storage
}

func (u *undo) run(ctx context.Context, tbl *table.Table) error {
	c := u.committer
	drops, err := u.selectDrops(tbl)
	if err != nil {
		return err
	}
	if err := u.survey(ctx, tbl, drops); err != nil {
		return err
	}
	if err := u.noteEarlierDrops(ctx, tbl, drops[0]); err != nil {
		return err
	}
	if len(u.queue) == 0 {
		return u.explainEmptyQueue(drops)
	}

	if err := c.CheckWritable(ctx, tbl); err != nil {
		return err
	}
	if err := c.CheckMetadata(ctx, tbl, "", nil); err != nil {
		return err
	}
	if _, err := u.admitLaterCommits(ctx, tbl); err != nil {
		return err
	}
	branches, err := c.BranchesToMove(tbl)
	if err != nil {
		return err
	}

	if u.opts.DryRun {
		c.Result.AddMovedBranches(branches)
		err = u.preview(ctx, tbl)
	} else {
		err = c.Run(ctx, commit.ClaimCommit, u)
	}
	if err != nil {
		return err
	}
	return u.conclude()
}

// explainEmptyQueue ends a step that has no file to restore in drops.
func (u *undo) explainEmptyQueue(drops []history.Drop) error {
	switch {
	case len(u.rep.ExpiredDrops) > 0:
		return outcome.Mark(outcome.ErrSkipped, u.expiredError(u.rep.ExpiredDrops))
	case !slices.ContainsFunc(drops, history.Drop.HasRestoredFiles):
		return outcome.Mark(outcome.ErrSkipped, fmt.Errorf("the table's ttl policy would drop the rows again; raise ttl.older_than or remove the policy, "+
			"also where the scheduled runs read it, and then run %s", u.command(u.opts.AllowLaterChanges)))
	}
	return u.committer.Conclude(outcome.NothingToDo, result.AlreadyUndone)
}

// conclude ends a step whose rounds have returned no error.
func (u *undo) conclude() error {
	c := u.committer
	var problems []string
	if len(u.rep.ExpiredDrops) > 0 {
		problems = append(problems, u.expiredError(u.rep.ExpiredDrops).Error())
	}
	if u.rep.FilesFailed > 0 {
		problems = append(problems, fmt.Sprintf("%s cannot be rewritten; the parent of each drop still has the rows, so fix the cause before it expires, and run %s",
			textfmt.Count(u.rep.FilesFailed, "dropped file"), u.command(u.opts.AllowLaterChanges)))
	}
	if u.hasMissingFiles {
		problems = append(problems, fmt.Sprintf("to see whether the trash has the missing files, run %s", c.Command("restore")))
	}
	if len(u.queue) > 0 {
		problems = append(problems, fmt.Sprintf("claim.max_rounds is %d; to continue, run %s", c.Config().MaxRounds, u.command(u.opts.AllowLaterChanges)))
	}

	switch {
	case len(problems) > 0 && u.rep.Files == 0:
		return outcome.Mark(outcome.ErrSkipped, errors.New(strings.Join(problems, "; ")))
	case len(problems) > 0:
		return outcome.Mark(outcome.ErrPartial, errors.New(strings.Join(problems, "; ")))
	case u.rep.Files == 0: // Another process was faster.
		return c.Conclude(outcome.NothingToDo, result.AlreadyUndone)
	case u.opts.DryRun:
		return c.Conclude(outcome.Planned, result.UndoPlanned)
	}
	return c.Conclude(outcome.Done, result.Undone)
}

// command returns the line that repeats this undo.
func (u *undo) command(allowsLaterChanges bool) string {
	line := u.committer.Command("ttl --undo")
	if !u.opts.Since.IsZero() {
		line += textfmt.Flag("since", u.opts.Since.UTC().Format(time.RFC3339Nano))
	}
	if allowsLaterChanges {
		line += " --allow-later-changes"
	}
	return line
}

// preview plans all rounds, and reports them as if they had committed.
func (u *undo) preview(ctx context.Context, tbl *table.Table) error {
	var sample engine.Sample
	for len(u.queue) > 0 {
		b, err := u.planBatch(ctx, tbl)
		if err != nil {
			return err
		}
		if b.plan == nil {
			u.finish(b, nil)
			continue
		}

		if err := sample.Inspect(ctx, b.parent, b.plan); err != nil {
			return err
		}
		for _, g := range b.plan.Groups {
			u.rep.Rows += g.Rows
		}
		u.finish(b, b.plan.Groups)
	}
	return nil
}

// Pending reports whether a drop has files that were not tried yet.
func (u *undo) Pending(context.Context) (bool, error) { return len(u.queue) > 0, nil }

// finish reports that the files of groups are restored, and that the other files of b are not. It moves the queue past b.
func (u *undo) finish(b *batch, groups []planner.Group) {
	u.rep.FilesFailed += len(b.files)
	for _, g := range groups {
		for _, f := range g.Files {
			u.restored[b.files[f.Data.FilePath()].partition] = true
		}
		u.rep.FilesFailed -= len(g.Files)
		u.rep.Files += len(g.Files)
		u.rep.Bytes += g.Bytes
	}
	u.rep.Partitions = len(u.restored)
	if id := b.drop.Snapshot.SnapshotID; len(groups) > 0 && !slices.Contains(u.rep.Drops, id) {
		u.rep.Drops = append(u.rep.Drops, id)
	}
	if b.plan != nil {
		u.committer.Result.Skipped = append(u.committer.Result.Skipped, b.plan.Skipped...)
	}

	u.position = b.end
	if b.end == b.drop.Files {
		u.queue = u.queue[1:]
		u.position = 0
	}
}
