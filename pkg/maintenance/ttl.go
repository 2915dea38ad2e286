package maintenance

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/ttl"
	"compactor/internal/textfmt"
)

// TTLOptions selects [Maintainer.TTL] as a [Step]. It has no fields, because only an entry for the table in Config.YAML
// can say which rows are removed:
//
//	tables:
//	  - match: sales.events
//	    ttl: {column: event_time, older_than: 30d}
type TTLOptions struct{}

func (TTLOptions) build() (runner.Operation, error) { return ttlOp{}, nil }

// TTLResult describes the partitions that were dropped, or that a dry run would drop.
type TTLResult struct {
	Result

	Cutoff            time.Time // partitions that end no later than this are dropped
	DroppedBefore     time.Time // the end of the newest dropped partition
	Partitions, Files int
	// Rows includes the rows that equality deletes had already removed.
	Rows, Bytes int64
	// LastSnapshot is the last snapshot that has the dropped rows. It is nil if there are none.
	LastSnapshot *int64
}

func newTTLResult(s result.Step) TTLResult {
	t := cmp.Or(s.TTL, &result.TTL{})
	return TTLResult{
		Result: newResult(s), Cutoff: t.Cutoff, DroppedBefore: t.DroppedBefore,
		Partitions: t.Partitions, Files: t.Files, Rows: t.Rows, Bytes: t.Bytes, LastSnapshot: t.LastSnapshot,
	}
}

// TTL removes rows: it drops the partitions of main that are older than the table's ttl policy permits. It commits
// "delete" snapshots, and neither reads nor rewrites a data file. Expiration later frees the space. Unlike
// [Maintainer.Run], it also removes a table's last rows.
//
// The error wraps ErrInvalid if the table has no such policy, or is not partitioned by the time in its column. It wraps
// ErrSkipped if a compaction would move another branch along with main, and ttl.move_branches does not list that branch.
func (m *Maintainer) TTL(ctx context.Context, ident table.Identifier, o TTLOptions) (TTLResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newTTLResult(rep), err
}

// ttlOp is the runner.Operation of the ttl step.
type ttlOp struct{}

func (ttlOp) Traits() runner.Traits { return runner.Traits{Name: result.StepTTL, IsOptIn: true} }

func (ttlOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	if t.Policy.TTL.Column == (config.TimeColumn{}) {
		return explained(t, result.Step{Step: result.StepTTL, Status: outcome.Failed}, outcome.Usagef(
			"the table has no ttl policy; add an entry under tables, such as {match: %s, ttl: {column: event_time, older_than: 30d}}", t.Name))
	}

	rep, err := ttl.Run(ctx, ttlConfig(t), t.Table, ttlOptions(t))
	if dropped := rep.TTL; dropped.IsBacklog && !t.DryRun {
		t.Runner.Alert().Str("table", t.Name).Int64("rows", dropped.Rows).Str("before", textfmt.Time(dropped.DroppedBefore)).
			Str("undo", dropped.UndoCommand).Msg("ttl has dropped a backlog; if that is a mistake, correct the policy and undo the drop")
	}
	return explained(t, rep, err)
}

// FindOverdue implements runner.OverdueFinder.
func (ttlOp) FindOverdue(ctx context.Context, t runner.Target) ([]result.Overdue, error) {
	if !t.Policy.TTL.Enabled {
		return nil, nil
	}
	return ttl.FindOverdue(ctx, ttlConfig(t), t.Table, ttlOptions(t))
}

func ttlConfig(t runner.Target) commit.Config {
	cfg := rewriteConfig(t)
	cfg.MayMoveBranch = t.Policy.TTL.MayMove
	return cfg
}

// ttlOptions returns the options that the ttl policy of t gives the step.
func ttlOptions(t runner.Target) ttl.Options {
	p := t.Policy.TTL
	return runner.Hooked(t.Runner, ttl.Options{
		Columns:       p.Column.Names(),
		OlderThan:     time.Duration(p.OlderThan),
		Now:           func() time.Time { return earliestClock(t.Runner) },
		HasRun:        func(ctx context.Context) bool { return !t.LastRun(ctx, result.StepTTL).IsZero() },
		KeepsLastRows: t.IsScheduled(),
		AllowsEmpty:   p.AllowEmpty,
		Memory:        t.Memory,
		DryRun:        t.DryRun,
		Progress:      func(done, total int) { t.Task.SetFiles("dropping", done, total) },
	})
}

// earliestClock returns the earliest of the times on this machine, the catalog's server and the object store, so that one
// fast clock removes no rows. A server's time is known once it has sent a Date header.
func earliestClock(r *runner.Runner) time.Time {
	times := []time.Time{r.Budget.Now()}
	if server, _ := r.Catalog.Server(); server.HasClock {
		times = append(times, time.Now().Add(server.ClockOffset))
	}
	if now := r.Catalog.Store().Server().Now(); !now.IsZero() {
		times = append(times, now)
	}
	return slices.MinFunc(times, time.Time.Compare)
}

// Recurrence never lets the hint skip the step, because the cutoff moves. The hint only records how long the step has
// waited for an unpublished branch.
func (ttlOp) Recurrence(runner.Target) runner.Recurrence {
	return runner.Recurrence{HasAged: func(time.Time) bool { return true }}
}
