package maintenance

import (
	"cmp"
	"time"

	"compactor/internal/catalog/ownership"
	"compactor/internal/commit"
	"compactor/internal/config"
	"compactor/internal/engine/stats"
	"compactor/internal/gc"
	"compactor/internal/iceberg/filter"
	"compactor/internal/outcome"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/tablename"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

// Step is the options of one step: [CompactOptions], [ManifestsOptions], [StatisticsOptions], [ExpireOptions],
// [OrphanOptions], [RepairOptions], [RestoreOptions] or [PublishOptions].
type Step interface {
	build() (runner.Operation, error)
}

// The file of each step leads from its options to its result. The step's runner.Operation holds the options that no policy
// can set, and fills in the others from the table's policy and the budget. The compiler checks its optional methods here.
var (
	_                    = []runner.Recurring{compactOp{}, manifestsOp{}, statisticsOp{}, expireOp{}, orphansOp{}}
	_                    = []runner.Reclaimer{expireOp{}, measuredExpiration{}}
	_ runner.ColdFinder  = compactOp{}
	_ runner.WorkFinder  = compactOp{}
	_ runner.SelfLoading = (*repairOp)(nil)
)

// scheduled returns the steps of a run. Compaction and the manifest rewrite come before
// expiration, so that the files they replace can expire. Statistics also precede it, so that the
// statistics of an expiring snapshot can be reused. Orphan removal comes last.
func scheduled(o RunOptions) []runner.Operation {
	return []runner.Operation{compactOp{Verify: o.Verify}, manifestsOp{}, statisticsOp{}, expireOp{}, orphansOp{}}
}

// commitConfig returns the settings of a step's claims and commits.
func commitConfig(t runner.Target) commit.Config {
	r := t.Runner
	return runner.Hooked(r, commit.Config{
		Catalog:      r.Catalog,
		Claimer:      t,
		Version:      version.Get().Version,
		RunID:        r.RunID,
		Log:          t.Log,
		Memory:       t.Memory,
		BookmarkKeys: t.Policy.BookmarkKeyList(),
		StaleWriters: r.Claimer != nil && r.Claimer.Mode() == claim.ModeColdFront,
		MaxHold:      time.Duration(r.Config.Claim.MaxHold),
		MaxRounds:    r.Config.Claim.MaxRounds,
		BeforeRound:  t.BeforeRound,
		RetryTimeout: time.Duration(r.Config.Claim.CommitRetryTimeout),
		Ownership:    ownership.Options{Index: r.Index, AllowExternallyManaged: t.Policy.AllowExternallyManaged},
	})
}

// rewriteConfig is commitConfig for a step whose snapshots are optional.
func rewriteConfig(t runner.Target) commit.Config {
	cfg := commitConfig(t)
	cfg.AwaitsPublishing = t.IsScheduled()
	return cfg
}

// explained completes the result and the error of a step with their reason.
func explained(t runner.Target, rep result.Step, err error) (result.Step, error) {
	err = report.Explain(&rep, tablename.Of(t.Table), err)
	return rep, err
}

// checkColumnFlags checks a step's flags that name columns against the table's schema. A policy serves many tables,
// so its unknown column only skips the step. In a flag, it is a mistake.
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

// streamMaxAge converts the setting, where zero means disabled, to the option, where zero means the default.
func streamMaxAge(p config.Policy) time.Duration {
	return cmp.Or(time.Duration(p.Expire.StreamMaxAge), -1)
}

// deleteOptions returns the settings that expiration and orphan removal share.
func deleteOptions(t runner.Target) gc.DeleteOptions {
	return gc.DeleteOptions{
		GracePeriod:            time.Duration(t.Policy.Orphans.GracePeriod),
		OverrideDeleteDisabled: t.Runner.Config.Storage.OverrideDeleteDisabled,
		Budget:                 t.Runner.Deletes,
		Memory:                 t.Memory,
		Progress:               func(done, total int) { t.Task.SetFiles("removing", done, total) },
	}
}

// hasMoved reports whether a condition depends on the current time, and selected other files at an earlier time.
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
