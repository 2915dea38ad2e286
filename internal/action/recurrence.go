package action

import (
	"context"
	"time"

	"compactor/internal/commit"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/expire"
)

// These functions tell a scheduled run when to repeat each step; see [runner.Recurrence].

func compactRecurrence(t runner.Target) runner.Recurrence {
	p, meta := t.Policy, t.Table.Metadata()
	return runner.Recurrence{
		Settings: []any{p.Branch, p.Compact, p.Expire.StreamMaxAge, meta.DefaultPartitionSpec(), meta.DefaultSortOrder()},
		HasAged: func(since time.Time) bool {
			return planner.HasAged(meta, time.Duration(p.Compact.MinPartitionIdle), since) || hasMoved(t, p.Compact.Where, since)
		},
	}
}

func manifestsRecurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Branch, t.Policy.Manifests},
		HasAged:  func(since time.Time) bool { return hasMoved(t, t.Policy.Manifests.Where, since) },
	}
}

func statisticsRecurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{Settings: t.Policy.Statistics}
}

func expireRecurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Expire, t.Policy.Orphans},
		HasAged:  func(time.Time) bool { return expire.IsDue(t.Table.Metadata(), retention(t.Policy), time.Now()) },
	}
}

// orphansRecurrence spaces the searches, each of which reads the table's history and lists its files. An orphan
// stays at most a third longer than its minimum age.
func orphansRecurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Orphans, t.Table.Properties()["gc.enabled"]},
		Interval: time.Duration(t.Policy.Orphans.OlderThan) / 3,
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

// cheapEntries is the number of manifest entries that cost a run less than its commit.
const cheapEntries = 1000

// findCold implements runner.Step.FindCold for a compaction.
func findCold(ctx context.Context, t runner.Target, rep result.Step) (cold *snapshot.Cold, err error) {
	defer parallel.Recover(&err) // It reads manifests after the step, outside the runner's recovery.

	// With a condition or a limit on the files, the compaction may have left work in any manifest.
	p, head := t.Policy.Compact, t.Table.CurrentSnapshot()
	if head == nil || p.Where != "" || p.MaxFilesToRewrite > 0 && rep.Groups > 0 {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	o := planOptions(t).ColdOptions(t.Table, t.ColdManifests(), rep.ManifestsSkipped > 0)
	o.CheapEntries = cheapEntries
	o = runner.Hooked(t.Runner, o)
	if rep.Before.Files <= o.CheapEntries || !t.CanStoreHint(ctx) {
		return nil, nil //nolint:nilnil // No manifest is cold.
	}

	// Later runs do not check the cold manifests. A compaction with work has just done that.
	cold, hasGrown, err := snapshot.FindCold(ctx, t.Table, o)
	if err == nil && hasGrown && len(rep.Rounds) == 0 {
		err = commit.Begin(commitConfig(t), result.StepCompact, t.Table).CheckMetadata(ctx, t.Table, "", o.Known)
	}
	if err != nil {
		return nil, err
	}
	return cold, nil
}
