package runner

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tablepath"
)

// A precheck finds out whether a table is idle, which means that no step has work. It only reads metadata
// and mostly waits for the network, so prechecks run concurrently regardless of --parallel. They divide
// the memory evenly. Half of a precheck's part is for the table metadata and half for the manifests.
const (
	manifestExpansion     = 4       // estimated bytes of memory per byte of a manifest file
	precheckBytesPerEntry = 1 << 10 // estimated bytes of memory per manifest entry
)

// ManifestsFit reports whether a dry run with a budget of memory bytes can read the manifests of the table's current
// snapshot and of the policy's branch. It estimates their size from the manifest lists, which the steps then find in
// the store's cache. It returns false if a manifest list is unreadable.
func (t Target) ManifestsFit(ctx context.Context, memory int64) bool {
	if view := t.policyView(); view != t.Table && !t.snapshotFits(ctx, view.CurrentSnapshot(), memory) {
		return false
	}
	return t.snapshotFits(ctx, t.Table.CurrentSnapshot(), memory)
}

// snapshotFits reports whether a dry run with a budget of memory bytes can read the manifests of head. Their estimated
// size in memory, plus an allowance for the files that the table's snapshots have removed, must be at most half of the
// budget. It returns true for a nil head, and false if the manifest list is unreadable.
func (t Target) snapshotFits(ctx context.Context, head *table.Snapshot, memory int64) bool {
	if head == nil {
		return true
	}

	// Older snapshots still refer to removed files.
	var need int64
	for _, s := range t.Table.Metadata().Snapshots() {
		need += history.Count(&s, "deleted-data-files") * precheckBytesPerEntry
	}

	_, manifests, err := manifest.OpenSnapshot(ctx, t.Table, head)
	for _, m := range manifests {
		entries := int64(max(0, m.AddedDataFiles())) + int64(max(0, m.ExistingDataFiles()))
		need += entries*precheckBytesPerEntry + m.Length()*manifestExpansion
	}
	return err == nil && need <= memory/2
}

// precheckTables examines the tables concurrently before any work starts, and records its findings in runs. It reads
// from each table's hint how the last work on the table ended, for the schedule. If that work finished, and a dry run
// shows that no step has work now, it marks the table as idle and completes its report, so that the table is not
// scheduled. Otherwise it notes whether the table is small. It examines no further table once half of --max-duration
// has passed.
//
// It keeps no loaded table, so work always starts from a new load. It ignores errors, because they recur during that
// work and are reported then.
func (r *Runner) precheckTables(ctx context.Context, runs []*tableRun, j Job) {
	// Prechecks stop in time to leave half of --max-duration for the work. An unchecked table is simply scheduled.
	outOfTime := func() bool { return r.Budget.HasDeadline() && r.Budget.TimeLeft() < r.Budget.MaxDuration/2 }

	s := r.Budget.share(min(len(runs), maxReadingTables), minReadingMemory)
	ForEachTable(s.Tables, shuffled(runs), func(_ int, run *tableRun) {
		if _, disabled := r.tableDisabled(run.ident, nil); disabled || ctx.Err() != nil || outOfTime() {
			return
		}
		ctx := r.TableContext(ctx)
		tgt, err := r.LoadWithin(ctx, run.ident, s.Memory)
		if err != nil {
			return
		}

		tgt.hint = &hint{tracksAttempts: true}
		if _, disabled := r.tableDisabled(run.ident, tgt.Table.Properties()); !disabled {
			tgt.loadHint(ctx)
			tgt.trackName(ctx, j)
		}

		// Plan only a table whose last attempt finished. Planning any other table may be what killed the last run, and
		// would then kill this run before any work is done. Such a table is not small either, so it runs alone, and the
		// tables that died with it are not suspected again.
		run.last = tgt.hint.Attempt
		if run.last.State != finished || !j.isLocal() {
			return
		}

		var found verdict
		run.report, found = tgt.precheck(ctx, r.jobFor(run.ident, j), s.Memory)
		run.idle = found == isIdle
		if run.idle {
			r.Progress.NextTable()
		} else if j.sharesMemory && found == hasWork {
			opensData := j.hasAccess(ReadsData) || j.hasAccess(RewritesData)
			run.isSmall = tgt.ManifestsFit(ctx, s.Memory) && (!opensData || tgt.DataFits(s.Memory))
			run.location = tablepath.Canonical(tgt.Table.Location())
		}
	})
}

// verdict is what a precheck has found out about a table, or about one of its steps.
type verdict int

const (
	isIdle  verdict = iota
	hasWork         // a dry run has succeeded within the memory of the precheck, and has found work
	isUnknown
)

// precheck finds out whether the table is idle, which means that a dry run finds no work for any step of j. If so, it
// also saves the table's hint and returns the table's report. A table whose dry run would need more than memory bytes
// is unknown. Unless the job shares the memory, precheck stops at the first step with work.
func (t Target) precheck(ctx context.Context, j Job, memory int64) (result.Table, verdict) {
	task := t.Runner.Progress.StartPhase(t.Name, "checking")
	defer task.Done()

	estimate := t
	estimate.DryRun = true
	estimate.ManifestsOnly = true
	if _, needsPreparation, _ := estimate.runPreparation(ctx, j); needsPreparation {
		return result.Table{}, isUnknown
	}
	if _, err := t.MissedTTL(); err != nil {
		return result.Table{}, isUnknown
	}

	out := result.Table{Table: t.Name}
	worst := isIdle
	for _, op := range j.Steps {
		rep, found := t.forStep(op, j).precheckStep(ctx, op, memory)
		worst = max(worst, found)
		if worst == isUnknown || (worst == hasWork && !j.sharesMemory) {
			break
		}
		out.Steps = append(out.Steps, rep)
	}
	if worst != isIdle {
		return result.Table{}, worst
	}

	t.endAttempt(ctx, finished)
	t.warnAboutProperties()
	out.Close(nil)
	return out, isIdle
}

// Precheck describes what the dry run of a step reads. The runner uses it to decide how much memory the step needs when
// it checks whether a table is idle.
type Precheck int

// Precheck values.
const (
	// ReadsManifests is for a step that reads manifests, and whose plan depends on the memory budget. Its precheck
	// plans with the table's real budget, to get the same plan as a real run.
	ReadsManifests Precheck = iota
	// ListsFiles is for a step that lists files and reads manifests, but whose plan does not depend on the memory
	// budget.
	ListsFiles
	// ReadsMetadata is for a step that plans from the table's metadata file, so that the size of the manifests does not
	// matter.
	ReadsMetadata
)

// limitMemory gives a step memory bytes, the part of a small table. A step whose plan depends on the budget keeps the
// whole budget, and the size of the table bounds what it uses.
func (t *Target) limitMemory(op Operation, memory int64) {
	if op.Traits().Precheck != ReadsManifests {
		t.Memory = memory
	}
}

// precheckStep finds out whether a step has nothing to do, according to the policy, the hint or a dry run within the
// given memory. If so, it also returns the result that a real run would report.
func (t Target) precheckStep(ctx context.Context, op Operation, memory int64) (result.Step, verdict) {
	if rep, disabled := t.Disabled(op); disabled {
		return rep, isIdle
	}
	t.warnAboutResemblances(ctx, op)
	if rep, canSkip := t.resultFromHint(ctx, op); canSkip {
		return rep, isIdle
	}

	// Record the attempt before planning, so that the next run skips this precheck if it kills the process.
	if t.IsScheduled() { // Other commands write nothing to an idle table.
		t.beginAttempt(ctx, unfinished)
	}
	if t.ValidateProperties(op.Traits().Name) != nil || (op.Traits().Precheck != ReadsMetadata && !t.ManifestsFit(ctx, memory)) {
		return result.Step{}, isUnknown
	}

	// Plan quietly, and without reading data files.
	t.DryRun = true
	t.ManifestsOnly = true
	t.Log = t.Log.Level(max(t.Log.GetLevel(), zerolog.WarnLevel))
	t.limitMemory(op, memory)
	started := time.Now()
	rep, err := t.RunIfApplicable(ctx, op)
	t.remember(ctx, op, started, rep, err)
	switch {
	case err != nil:
		return rep, isUnknown
	case foundNoWork(rep):
		return rep, isIdle
	default:
		return rep, hasWork
	}
}

// foundNoWork reports whether a successful step found nothing to change or to warn about.
func foundNoWork(rep result.Step) bool {
	abortsUploads := rep.Orphans != nil && len(rep.Orphans.Uploads) > 0
	warns := rep.Expire != nil && rep.Expire.Skipped != ""
	unchanged := rep.Status == outcome.NothingToDo || rep.Status == outcome.Skipped
	return unchanged && len(rep.Rounds) == 0 && !abortsUploads && !warns
}
