package maintenance

import (
	"time"

	"compactor/internal/catalog/ownership"
	"compactor/internal/commit"
	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/filter"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/statistics/stats"
	"compactor/internal/tablename"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

// Step tells [Maintainer.Apply] which step to run, and with which options. It is a value of one of these types:
// [TTLOptions], [CompactOptions], [ManifestsOptions], [StatisticsOptions], [ExpireOptions], [OrphanOptions],
// [RepairOptions], [RestoreOptions], [UndoTTLOptions] or [PublishOptions].
type Step interface {
	// build validates the options and returns the operation that the runner applies to each table. The operation keeps
	// the options that no policy can set. Options with a key tag reach it through the table's policy.
	build() (runner.Operation, error)
}

// Each step has one file in this package, with its options, its result and its runner.Operation. The runner finds the
// optional methods of an operation by type assertion, and would silently ignore a method with the wrong signature.
// These declarations make that a compile error.
var (
	_                    = []runner.Recurring{ttlOp{}, compactOp{}, manifestsOp{}, statisticsOp{}, expireOp{}, orphansOp{}}
	_                    = []runner.Reclaimer{expireOp{}, measuredExpiration{}}
	_                    = []runner.OverdueFinder{ttlOp{}, compactOp{}}
	_ runner.ColdFinder  = compactOp{}
	_ runner.WorkFinder  = compactOp{}
	_ runner.SelfLoading = (*repairOp)(nil)
)

// scheduled returns the steps of a scheduled run in order, whether or not a policy enables them.
//
// Old partitions are dropped first, so that they are not compacted. Compaction and the manifest rewrite come before
// expiration, so that the files they replace can expire. Statistics also precede expiration, so that the statistics of
// an expiring snapshot can be reused. Orphan removal comes last.
func scheduled(o RunOptions) []runner.Operation {
	return []runner.Operation{ttlOp{}, compactOp{Verify: o.Verify}, manifestsOp{}, statisticsOp{}, expireOp{}, orphansOp{}}
}

// commitConfig returns the settings with which a step acquires the claim on the table t and commits to it. They come
// from the run's configuration and the table's policy.
func commitConfig(t runner.Target) commit.Config {
	r := t.Runner
	return runner.Hooked(r, commit.Config{
		Catalog:      r.Catalog,
		Claimer:      t,
		Version:      version.Get().Version,
		RunID:        r.RunID,
		Log:          t.Log,
		Memory:       t.Memory,
		Locations:    r.Locations(t.Table.Identifier()),
		Commands:     r.Commands,
		SummaryKeys:  summaryKeys(t.Policy),
		StaleWriters: r.Claimer != nil && r.Claimer.Mode() == claim.ModeColdFront,
		MaxHold:      time.Duration(r.Config.Claim.MaxHold),
		MaxRounds:    r.Config.Claim.MaxRounds,
		BeforeRound:  t.BeforeRound,
		RetryTimeout: time.Duration(r.Config.Claim.CommitRetryTimeout),
		Ownership:    ownership.Options{Index: r.Index, AllowExternallyManaged: t.Policy.AllowExternallyManaged},
	})
}

// summaryKeys returns what the policy p declares about the summary keys of other writers.
func summaryKeys(p config.Policy) bookmark.Keys {
	return bookmark.Keys{Named: p.BookmarkKeyList(), Harmless: p.Expire.HarmlessSummaryKeyList()}
}

// rewriteConfig is like commitConfig, but for the steps whose snapshots can wait. In a scheduled run, it postpones the
// step while a commit to main would keep a branch or a staged snapshot from being published.
func rewriteConfig(t runner.Target) commit.Config {
	cfg := commitConfig(t)
	cfg.WaitsForPublish = t.IsScheduled()
	return cfg
}

// explained takes the result and the error with which a step has ended, and adds the sentence that tells an operator
// what happened. The sentence becomes the result's Reason, and is prepended to a non-nil error unless the step was
// interrupted.
func explained(t runner.Target, rep result.Step, err error) (result.Step, error) {
	err = report.Explain(&rep, t.Runner.Commands.On("check", tablename.Of(t.Table)), err)
	return rep, err
}

// checkColumnFlags checks that the filter, the sort order and the column lists that the caller passed for the named
// step fit the table's schema. If one does not, it returns the step's final result and an ErrInvalid. Otherwise it
// returns zero values.
//
// Only flags and the fields of option structs are checked, because an unknown column there is a mistake. A policy
// serves many tables, so an unknown column in a policy only skips the step.
func checkColumnFlags(t runner.Target, step string) (result.Step, error) {
	sc := t.Table.Schema()
	parseOrder := func(value string) error { _, err := rowsort.Parse(value, sc); return err }
	for _, key := range []struct {
		name  string
		parse func(string) error
	}{
		{"where", func(value string) error { _, err := filter.Parse(value, sc, t.Runner.Budget.Now()); return err }},
		{"sort_order", parseOrder},
		{"cluster_by", parseOrder},
		{"columns", func(value string) error { _, err := stats.Columns(sc, value); return err }},
	} {
		flag, value := t.Runner.Config.FlagOf("defaults." + step + "." + key.name)
		if flag == "" {
			continue
		}
		if err := key.parse(value); err != nil {
			err = outcome.Usagef("%s %q: %w", flag, value, err)
			return result.Step{Step: step, Status: outcome.Skipped, Reason: err.Error()}, err
		}
	}
	return result.Step{}, nil
}

// deleteOptions returns the settings with which expiration and orphan removal delete the table's files, such as the
// grace period of the trash and the run's limit on deletes.
func deleteOptions(t runner.Target) gc.DeleteOptions {
	return gc.DeleteOptions{
		GracePeriod:            time.Duration(t.Policy.Orphans.GracePeriod),
		OverrideDeleteDisabled: t.Runner.Config.Storage.OverrideDeleteDisabled,
		Budget:                 t.Runner.Deletes,
		Memory:                 t.Memory,
		Progress:               func(done, total int) { t.Task.SetFiles("removing", done, total) },
	}
}

// hasMoved reports whether the SQL condition where has a different meaning now than at the time since, because it
// refers to the current time. A filter for the last seven days is an example. It may then select other files of an
// unchanged table, so the hint must not let a run skip the step.
//
// hasMoved returns false for an empty condition, and true for a condition that cannot be parsed.
func hasMoved(t runner.Target, where string, since time.Time) bool {
	if where == "" {
		return false
	}
	then, err := filter.Parse(where, t.Table.Schema(), since)
	if err != nil {
		return true
	}
	now, err := filter.Parse(where, t.Table.Schema(), time.Now())
	return err != nil || !now.Equals(then)
}
