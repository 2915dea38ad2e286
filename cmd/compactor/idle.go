package main

import (
	"context"
	"errors"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
)

// A precheck finds out whether a table is idle, which means that no step has work. It only reads metadata
// and mostly waits for the network, so prechecks run concurrently regardless of --parallel. They divide
// the memory evenly. Half of a precheck's part is for the table metadata and half for the manifests.
const (
	maxConcurrentPrechecks = parallel.Requests / 2
	minPrecheckMemory      = 32 << 20

	metadataExpansion     = 8 // memory per byte of table metadata
	manifestExpansion     = 4 // memory per byte of a manifest
	precheckBytesPerEntry = 1 << 10
)

// precheckBudget returns how many of the tables to check concurrently, and the memory of each precheck.
func (s *session) precheckBudget(tables int) (concurrent int, memory int64) {
	available := (s.memory - baseMemory) * int64(s.parallelTables)
	concurrent = max(1, min(tables, maxConcurrentPrechecks, int(available/minPrecheckMemory)))
	return concurrent, available / int64(concurrent)
}

// loadForPrecheck is like loadTarget, but fails with store.ErrReadLimit if the table metadata is too large
// for a precheck with the given memory.
func (s *session) loadForPrecheck(ctx context.Context, ident table.Identifier, explicit bool, memory int64) (target, error) {
	return s.loadTarget(store.WithReadLimit(ctx, memory/2/metadataExpansion), ident, explicit)
}

// manifestsFit reports whether a precheck with the given memory can read the table's manifests. It
// reads the manifest list, which the steps then find in the store's cache.
func (t target) manifestsFit(ctx context.Context, memory int64) bool {
	if view := t.tableFor(result.StepCompact); view != t.table && !t.snapshotFits(ctx, view.CurrentSnapshot(), memory) {
		return false
	}
	return t.snapshotFits(ctx, t.table.CurrentSnapshot(), memory)
}

func (t target) snapshotFits(ctx context.Context, head *table.Snapshot, memory int64) bool {
	if head == nil {
		return true
	}

	// Older snapshots still refer to removed files.
	var need int64
	for _, s := range t.table.Metadata().Snapshots() {
		if s.Summary != nil {
			need += max(0, s.Summary.Properties.GetInt64("deleted-data-files", 0)) * precheckBytesPerEntry
		}
	}

	reader, err := manifest.NewReader(ctx, t.table)
	if err != nil {
		return false
	}
	manifests, err := reader.List(*head)
	for _, m := range manifests {
		entries := int64(max(0, m.AddedDataFiles())) + int64(max(0, m.ExistingDataFiles()))
		need += entries*precheckBytesPerEntry + m.Length()*manifestExpansion
	}
	return err == nil && need <= memory/2
}

// precheckTables ranks the tables and completes the reports of the idle ones. It keeps no table, so work
// always starts from a new load. It ignores errors, which recur when the table's turn comes.
func (s *session) precheckTables(ctx context.Context, runs []*tableRun, j job) {
	// At least half of --max-duration remains for the work.
	outOfTime := func() bool { return !s.deadline.IsZero() && s.deadline.Sub(s.now()) < s.maxDuration/2 }

	concurrent, memory := s.precheckBudget(len(runs))
	tooLarge := make([]bool, len(runs))
	forEachTable(concurrent, runs, func(i int, run *tableRun) {
		if ctx.Err() != nil || outOfTime() || s.cfg.Disabled(strings.Join(run.ident, "."), nil) {
			return
		}
		tgt, err := s.loadForPrecheck(ctx, run.ident, j.explicit, memory)
		if err != nil {
			tooLarge[i] = errors.Is(err, store.ErrReadLimit)
			return
		}

		run.rank(tgt)
		if j.local {
			tgt.named = j.tables.isNamed(run.ident)
			run.report, run.idle = tgt.precheckIdle(ctx, j.steps, memory)
		}
	})

	forEachTable(s.parallelTables, runs, func(i int, run *tableRun) {
		if !tooLarge[i] || outOfTime() {
			return
		}
		if tgt, err := s.loadTarget(ctx, run.ident, j.explicit); err == nil {
			run.rank(tgt)
		}
	})
}

// precheckIdle returns the table's report if a dry run shows that no step has work. A table that is too
// large for the precheck does not count as idle.
func (t target) precheckIdle(ctx context.Context, steps []step, memory int64) (_ result.Table, idle bool) {
	task := t.session.progress.StartPhase(t.displayName, "checking")
	defer task.Done()

	out := result.Table{Table: t.displayName}
	for _, st := range steps {
		rep, idle := t.precheckStep(ctx, st, memory)
		if !idle {
			return result.Table{}, false
		}
		out.Steps = append(out.Steps, rep)
	}

	t.warnAboutProperties()
	out.Close(nil)
	return out, true
}

// precheckStep plans a step, and reports whether a real run would do nothing and return the same report.
func (t target) precheckStep(ctx context.Context, st step, memory int64) (_ result.Step, idle bool) {
	if reason := t.skipReason(st.name); reason != "" {
		return t.emptyReport(st.name, outcome.NothingToDo, reason), true
	}
	expires := st.name == result.StepExpire
	if t.validateProperties(st.name) != nil || !expires && !t.manifestsFit(ctx, memory) {
		return result.Step{}, false
	}

	dry := *t.session
	dry.dryRun, dry.log = true, dry.log.Level(max(dry.log.GetLevel(), zerolog.WarnLevel))
	t.session, t.manifestsOnly = &dry, true
	if expires || st.name == result.StepOrphans {
		dry.memory = memory // The other steps need the real budget, because it affects their plans.
	}

	rep, err := t.runIfApplicable(ctx, st)
	if expires && err == nil && foundNoWork(rep) {
		// No snapshot expires, but an interrupted expiration may have left files to delete.
		t.manifestsOnly = false
		rep, err = t.runIfApplicable(ctx, st)
	}
	return rep, err == nil && foundNoWork(rep)
}

// foundNoWork reports whether a successful step found nothing to change or to warn about.
func foundNoWork(rep result.Step) bool {
	abortsUploads := rep.Orphans != nil && len(rep.Orphans.Uploads) > 0
	warns := rep.Expire != nil && rep.Expire.Skipped != ""
	unchanged := rep.Status == outcome.NothingToDo || rep.Status == outcome.Skipped
	return unchanged && len(rep.Rounds) == 0 && !abortsUploads && !warns
}
