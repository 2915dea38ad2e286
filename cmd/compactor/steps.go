package main

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/engine/stats"
	"compactor/internal/iceberg/filter"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

// stepKind is everything that the command line knows about a step. Each kind is in its command's file.
type stepKind struct {
	runner.Step // without Run

	// keyFlags returns the flags that set the step's section of the policy. It may be nil.
	keyFlags func() []keyFlag
	// parse reads the flags and returns the function that runs the step.
	parse func(*cli.Context) (stepFunc, error)
}

type stepFunc func(context.Context, target) (result.Step, error)

// scheduledSteps returns the steps of the run command. Compaction and the manifest rewrite come before
// expiration, so that the files they replace can expire. Statistics also precede it, so that the
// statistics of an expiring snapshot can be reused. Orphan removal comes last.
func scheduledSteps() []stepKind {
	return []stepKind{compactStep(), manifestsStep(), statisticsStep(), expireStep(), orphansStep()}
}

// steps is a command's steps, with their flags parsed.
type steps struct {
	kinds []stepKind
	funcs []stepFunc
}

func parseSteps(c *cli.Context, kinds ...stepKind) (steps, error) {
	out := steps{kinds: kinds}
	for _, kind := range kinds {
		run, err := kind.parse(c)
		if err != nil {
			return steps{}, err
		}
		out.funcs = append(out.funcs, run)
	}

	first := out.funcs[0] // Flags that name columns apply to the command's first step.
	out.funcs[0] = func(ctx context.Context, tgt target) (result.Step, error) {
		if err := validateColumnFlags(c, tgt); err != nil {
			return result.Step{Step: kinds[0].Name, Status: outcome.Skipped, Reason: err.Error()}, err
		}
		return first(ctx, tgt)
	}
	return out, nil
}

// in returns the steps as they run in a session.
func (p steps) in(s *session) []runner.Step {
	out := make([]runner.Step, len(p.kinds))
	for i, kind := range p.kinds {
		out[i] = kind.Step
		out[i].Run = func(ctx context.Context, t runner.Target) (result.Step, error) {
			return p.funcs[i](ctx, target{Target: t, session: s})
		}
	}
	return out
}

// validateColumnFlags checks the flags that name columns against the table's schema.
func validateColumnFlags(c *cli.Context, tgt target) error {
	sc := tgt.Table.Schema()
	order := func(value string) error { _, err := rowsort.Parse(value, sc); return err }
	for _, f := range []struct {
		name string
		read func(string) error
	}{
		{"where", func(value string) error { _, err := filter.Parse(value, sc, tgt.session.now()); return err }},
		{"sort-order", order}, {"cluster-by", order},
		{"columns", func(value string) error { _, err := stats.Columns(sc, value); return err }},
	} {
		if value, set := stringFlag(c, f.name); set {
			if err := f.read(value); err != nil {
				return outcome.Usagef("--%s %q: %w", f.name, value, err)
			}
		}
	}
	return nil
}

// target is a table together with the session that maintains it.
type target struct {
	runner.Target

	session        *session
	ignoreDeadline bool // acquire the claim even after --max-duration, to commit finished work
}

// load loads a table for a command that runs no job.
func (s *session) load(ctx context.Context, ident table.Identifier) (target, error) {
	t, err := s.runner.Load(ctx, ident)
	return target{Target: t, session: s}, err
}

// maintainer returns a Maintainer for the table.
func (t target) maintainer() *maintenance.Maintainer {
	s, claims := t.session, t.session.cfg.Claim
	return &maintenance.Maintainer{
		Catalog: s.catalog, Claimer: claimAdapter{session: s, task: t.Task, ignoreDeadline: t.ignoreDeadline}, RunID: t.RunID, Log: t.Log,
		MaxHold: time.Duration(claims.MaxHold), MaxRounds: claims.MaxRounds, BeforeRound: t.BeforeRound,
		CommitRetryTimeout: time.Duration(claims.CommitRetryTimeout),

		Memory: t.Memory, TempDir: s.tempDir, CatalogIndex: s.runner.Index, AllowExternallyManaged: t.Policy.AllowExternallyManaged,
	}
}

// deleteOptions returns the settings that expiration and orphan removal share.
func (t target) deleteOptions() maintenance.DeleteOptions {
	return maintenance.DeleteOptions{
		Budget: t.session.deleteBudget, OverrideDisabled: t.session.cfg.Storage.OverrideDeleteDisabled,
		GracePeriod: periodOption(t.Policy.Orphans.GracePeriod),
		Progress:    func(done, total int) { t.Task.SetFiles("deleting", done, total) },
	}
}
