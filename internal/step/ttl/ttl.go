// Package ttl is the step that drops the partitions of a table that have outlived their time to live. It is the only
// routine step that removes rows. It decides from manifests alone, and neither reads nor rewrites a data file.
// docs/adr/0047-ttl-drops-whole-partitions.md has the design.
package ttl

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// Options configures Run.
type Options struct {
	// Columns names the column that has the time of a row, or else the columns of its year, its month, and optionally its
	// day and its hour.
	Columns   []string
	OlderThan time.Duration // the age from which rows are removed
	// Now returns the current time. It is called once, after the first request to the object store.
	Now func() time.Time
	// HasRun reports whether a scheduled run is known to have applied the policy to the table.
	HasRun func(context.Context) bool

	// KeepsLastRows makes the step fail instead of leaving the table without any current row.
	KeepsLastRows bool
	// AllowsEmpty means that the table has no current row at times. It overrides KeepsLastRows.
	AllowsEmpty bool
	// Memory is the memory budget in bytes, a quarter of which holds the entries that one commit removes. 0 means 1 GiB.
	Memory int64
	// RoundFiles is the most data files that one commit removes. With 0, it depends on commit.Config.MaxHold.
	RoundFiles int
	// DryRun reports the plan, and neither writes nor commits anything.
	DryRun bool
	// Progress, if set, receives the numbers of files that were removed and that are to be removed.
	Progress func(done, total int)
}

func (o Options) columnName() string { return strings.Join(o.Columns, "/") }

const (
	// assumedFilesPerSecond is how fast a commit is assumed to remove files. A slower commit yields the claim.
	assumedFilesPerSecond = 10_000
	// minRoundFiles keeps a very short commit.Config.MaxHold from causing a commit for every few files.
	minRoundFiles = 1_000
)

// Run removes the old partitions of main, oldest first. It acquires the claim only to commit. cfg.MayMoveBranch selects
// the branches that move along if they point at the head of main.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	s := newStep(cfg, tbl, o)
	return s.committer.End(ctx, s.run(ctx, tbl))
}

func newStep(cfg commit.Config, tbl *table.Table, o Options) *step {
	limit := roundLimit{files: math.MaxInt, memory: cmp.Or(o.Memory, 1<<30) / 4}
	if cfg.MaxHold > 0 {
		limit.files = max(minRoundFiles, int(assumedFilesPerSecond*cfg.MaxHold.Seconds()))
	}
	limit.files = cmp.Or(o.RoundFiles, limit.files)

	s := &step{committer: commit.Begin(cfg, result.StepTTL, tbl), opts: o, limit: limit}
	s.committer.Result.TTL = &result.TTL{Column: o.columnName()}
	return s
}

// step is the commit.Work of Run, and the commit.Prepared of its current round.
type step struct {
	committer *commit.Committer
	opts      Options
	limit     roundLimit

	now     time.Time // the same for all rounds, so that the step ends
	plan    *plan     // the latest
	removed tally
	// isStale is true once a commit has applied the plan, and isDone if that has left no old file.
	isStale, isDone bool

	round     *commit.Round
	manifests *manifest.Replacement
}

func (s *step) run(ctx context.Context, tbl *table.Table) error {
	c := s.committer
	if err := s.replan(ctx, tbl); err != nil {
		return err
	}
	kept, err := s.findKept(ctx)
	if err != nil {
		return err
	}
	c.Result.Overdue = kept
	if s.isDone {
		return c.Conclude(outcome.NothingToDo, result.NoOldPartitions)
	}

	branches, err := s.check(ctx, tbl)
	if why, isObstacle := obstacleOf(err); isObstacle {
		c.Result.Overdue = append(s.describeUndropped(ctx, why), kept...)
	}
	if err != nil {
		return err
	}
	if s.opts.DryRun {
		c.Result.AddMovedBranches(branches)
		s.plan.old.report(c.Result.TTL)
		c.Result.TTL.LastSnapshot = history.Head(tbl)
		c.Result.TTL.IsBacklog = s.plan.isBacklog()
		return c.Conclude(outcome.Planned, result.DropPlanned)
	}

	if err := c.Run(ctx, commit.ClaimCommit, s); err != nil {
		return err
	}
	if !s.isDone {
		c.Result.Limits.Rounds = c.Config().MaxRounds
	}
	if s.removed.files == 0 { // Another writer was faster.
		return c.Conclude(outcome.NothingToDo, result.NoOldPartitions)
	}
	return c.Conclude(outcome.Done, result.PartitionsDropped)
}

// replan makes s.plan the plan of tbl, and reports what that plan leaves in the table.
func (s *step) replan(ctx context.Context, tbl *table.Table) error {
	p, err := s.planOf(ctx, tbl)
	if err != nil {
		return err
	}
	if !s.opts.AllowsEmpty {
		if err := p.spellings.checkHasPeriod(); err != nil {
			return err
		}
	}
	s.plan = p
	s.isStale = false
	s.isDone = p.old.files == 0

	kinds := p.classify(p.manifests)
	rep := s.committer.Result.TTL
	rep.Cutoff = p.rule.cutoff
	rep.OldestPartition = p.oldest.start
	rep.Unpartitioned = manifest.CountEntries(kinds.undated...)
	rep.Unwritable = manifest.CountEntries(kinds.unwritable...)
	rep.Contradicted = p.contradicted
	rep.FilesLeft = min(rep.FilesLeft, p.old.files) // Only a commit leaves a backlog. A rejected plan is a failure.
	return nil
}

// planOf plans the current snapshot of tbl. It keeps s.plan if that is still valid.
func (s *step) planOf(ctx context.Context, tbl *table.Table) (*plan, error) {
	head := tbl.CurrentSnapshot()
	if head == nil {
		r, err := s.ruleOf(tbl)
		return &plan{rule: r}, err
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, head)
	if err != nil {
		return nil, err
	}
	r, err := s.ruleOf(tbl)
	if err != nil {
		return nil, err
	}

	if p := s.plan; p != nil && p.rule.isSameAs(r) {
		hasFollowed, err := p.followAppends(ctx, tbl, manifests)
		if hasFollowed {
			return p, err
		}
	}
	return s.newPlan(ctx, tbl, reader, manifests, r)
}

func (s *step) ruleOf(tbl *table.Table) (rule, error) {
	if s.now.IsZero() {
		s.now = s.opts.Now()
	}
	return newRule(tbl.Metadata(), s.opts, s.now)
}

// check is like admit, but also runs the checks that every step needs before its first round.
func (s *step) check(ctx context.Context, tbl *table.Table) (branches []string, _ error) {
	if err := s.committer.CheckWritable(ctx, tbl); err != nil {
		return nil, err
	}
	if err := s.committer.CheckMetadata(ctx, tbl, "", nil); err != nil {
		return nil, err
	}
	return s.admit(ctx, tbl)
}

// admit returns an error unless s.plan may be committed to tbl. It returns the other branches that the commit moves.
func (s *step) admit(ctx context.Context, tbl *table.Table) (branches []string, _ error) {
	isLast, err := s.plan.removesLastRows(ctx)
	if err != nil {
		return nil, err
	}
	if isLast && s.opts.KeepsLastRows && !s.opts.AllowsEmpty {
		return nil, obstacle{
			cause: fmt.Sprintf("no row has %s between %s and now, and a run never removes a table's last rows", s.opts.columnName(), textfmt.Time(s.plan.rule.cutoff)),
			fix: fmt.Sprintf("check ttl.column, ttl.older_than and the table's writer; if the table gets rows that rarely, set ttl.allow_empty, or remove the %s with %s",
				textfmt.Count(s.plan.old.rows, "row"), s.committer.Command(result.StepTTL)),
		}
	}
	s.committer.Result.TTL.RemovesLastRows = isLast
	return s.committer.BranchesToMove(tbl)
}

// Pending reports whether the latest plan has left old files.
func (s *step) Pending(context.Context) (bool, error) { return !s.isDone, nil }

// Prepare plans the round without the claim. Rebase repeats that only if the table has changed.
func (s *step) Prepare(ctx context.Context, r *commit.Round) (_ commit.Prepared, err error) {
	if s.isStale {
		if r.Table, err = s.committer.Reload(ctx); err != nil {
			return nil, err
		}
		if err := s.Rebase(ctx, r.Table); err != nil {
			return nil, err
		}
	}
	if s.opts.Progress != nil {
		s.opts.Progress(s.removed.files, s.removed.files+s.plan.old.files)
	}
	s.round = r
	s.manifests = new(manifest.Replacement)
	return s, nil
}

// Rebase updates the plan, because other writers may have added, replaced or removed old files.
func (s *step) Rebase(ctx context.Context, tbl *table.Table) error {
	if err := s.replan(ctx, tbl); err != nil || !s.isDone {
		return err
	}
	return commit.ErrNothingToCommit
}

func (s *step) Stage(ctx context.Context, tbl *table.Table) (_ table.TableCommit, _ commit.Change, err error) {
	changes := s.plan.changes()
	if changes.MoveBranches, err = s.admit(ctx, tbl); err != nil {
		return table.TableCommit{}, nil, err
	}
	staged, err := s.manifests.Stage(ctx, tbl, s.round.Files.InBackground(ctx), changes, s.round.Summary(tbl))
	return staged, s.round.NewSnapshot(), err
}

func (s *step) Committed(snapshotID int64) {
	s.round.Result.SnapshotID = &snapshotID
	for _, f := range s.plan.next {
		s.removed.add(f)
	}

	rep := s.committer.Result.TTL
	s.removed.report(rep)
	rep.IsBacklog = rep.IsBacklog || s.plan.isBacklog()
	// Later runs may drop more before the operator reads the command.
	rep.UndoCommand = s.committer.Command("ttl --undo") + textfmt.Flag("since", s.committer.Started().UTC().Format(time.RFC3339))
	rep.FilesLeft = s.plan.old.files - len(s.plan.next)
	rep.LastSnapshot = cmp.Or(rep.LastSnapshot, new(s.plan.snapshotID))
	s.committer.Result.DeletesRemoved += len(s.plan.vectors)
	s.isStale = true
	s.isDone = rep.FilesLeft == 0
}

// Unused returns the files of earlier attempts that the committed snapshot has not reused.
func (s *step) Unused(superseded []string) []string {
	return slices.DeleteFunc(superseded, s.manifests.References)
}

// Selector returns a function that reports whether Run would drop a data file of the table with the given metadata, by
// the file's partition. It uses only Columns, OlderThan and Now of o, and fails as Run does if the columns are unsuitable.
func Selector(meta table.Metadata, o Options) (func(iceberg.DataFile) bool, error) {
	r, err := newRule(meta, o, o.Now())
	return func(df iceberg.DataFile) bool {
		p, _ := r.periodOf(df.SpecID(), df.Partition()) // Run drops no invalid period.
		return r.hasEnded(p)
	}, err
}

// CheckColumns returns an error that wraps ErrUsage unless Run can drop the rows that are written to tbl today. It reads
// the manifests of old partitions, because only the values show whether a string or an integer is a time.
func CheckColumns(ctx context.Context, tbl *table.Table, o Options) error {
	s := newStep(commit.Config{}, tbl, o)
	if err := s.replan(ctx, tbl); err != nil {
		return err
	}
	if !s.plan.rule.datesCurrentSpec(tbl.Metadata()) {
		return outcome.Usagef("ttl.column: the table is no longer partitioned by the time in %s, so new rows are never dropped", o.columnName())
	}
	return nil
}
