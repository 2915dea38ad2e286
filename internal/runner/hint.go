package runner

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"io/fs"
	"maps"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/result"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/version"
)

// A table's hint tells a scheduled run what earlier runs have examined. It is untrusted and optional: it can only
// let runs skip work, for at most maxHintAge, or report a wait early. docs/adr/0035-a-hint-postpones-work.md has the design.

const (
	// maxHintAge is less than a day, so that every run of a nightly job does all of its work.
	maxHintAge = 20 * time.Hour
	// maxClockSkew is how far in the future an earlier run may seem to be.
	maxClockSkew = 15 * time.Minute
	// hintTimeout keeps an unresponsive record from delaying the work that it should save.
	hintTimeout = 10 * time.Second
)

// Recurring is an Operation that a scheduled run can skip if the table's hint shows that nothing is due.
type Recurring interface {
	Recurrence(t Target) Recurrence
}

// ColdFinder returns the next value of Target.ColdManifests after its step has finished with rep.
type ColdFinder interface {
	FindCold(ctx context.Context, t Target, rep result.Step) (*snapshot.Cold, error)
}

// Recurrence tells when a scheduled run must repeat a step that has left no work. It reads nothing.
type Recurrence struct {
	// Settings are the values that the step's plan depends on. They are compared as JSON.
	Settings any
	// Interval, if positive, is the time between runs of the step. Changes to the table then do not matter.
	Interval time.Duration
	// HasAged, if not nil, reports whether time alone may have created work since the given time.
	HasAged func(since time.Time) bool
}

// hint is the content of records.Hint.
type hint struct {
	WrittenAt time.Time           `json:"written_at"`
	Steps     map[string]stepHint `json:"steps"`
	Attempt   attempt             `json:"attempt,omitzero"`
	Waits     map[string]waitHint `json:"waits,omitempty"` // by step

	isLoaded, isStored, isDirty bool
	tracksAttempts              bool // the run has several tables
	hasBegun                    bool // see beginAttempt
}

// stepHint describes the latest run of a step, which has left no work.
type stepHint struct {
	Settings string    `json:"settings"` // see Target.settingsDigest
	Since    time.Time `json:"since"`    // when the step last ran without a hint
	RanAt    time.Time `json:"ran_at"`

	Version string       `json:"version,omitempty"` // set if the step found nothing to do; see versionDigest
	Result  storedResult `json:"result"`

	Cold *snapshot.Cold `json:"cold,omitempty"`
}

func digest(values ...any) string {
	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(values) //nolint:errchkjson // The values are plain data.
	return hex.EncodeToString(sum.Sum(nil)[:12])
}

func (t Target) settingsDigest(r Recurrence) string {
	build := version.Get()
	return digest(build.Version, build.Commit, t.Name, t.Table.Metadata().TableUUID(), t.Policy.AllowExternallyManaged, r.Settings)
}

// versionDigest identifies a version of a table. The location is not enough, because a REST server may omit or reuse it.
func versionDigest(tbl *table.Table) string {
	meta := tbl.Metadata()
	snapshots := make(map[int64]int64)
	for _, s := range meta.Snapshots() {
		snapshots[s.SnapshotID] = s.TimestampMs
	}
	return digest(tbl.MetadataLocation(), meta.LastUpdatedMillis(), meta.Properties(), maps.Collect(meta.Refs()), snapshots)
}

// withHintRecord calls use with the table's record.
func (t Target) withHintRecord(ctx context.Context, use func(context.Context, records.Record) error) error {
	ctx, cancel := context.WithTimeout(ctx, hintTimeout)
	defer cancel()
	files, err := tableio.Open(ctx, t.Table)
	if err == nil {
		err = use(ctx, records.Open(files, t.Table.Location(), records.Hint))
	}
	if err != nil {
		t.Log.Debug().Err(err).Str("table", t.Name).Msg("the table's hint is unavailable")
	}
	return err
}

// loadHint reads the hint on first use. An unusable record leaves it empty.
func (t Target) loadHint(ctx context.Context) {
	h := t.hint
	if h.isLoaded {
		return
	}

	var modTime time.Time
	err := t.withHintRecord(ctx, func(ctx context.Context, r records.Record) (err error) {
		modTime, err = r.ReadDated(ctx, h)
		return err
	})
	h.isLoaded = true
	h.isStored = h.Steps != nil

	if err != nil || h.Steps == nil {
		h.Steps = make(map[string]stepHint)
	}
	if err != nil || h.Waits == nil {
		h.Waits = make(map[string]waitHint)
	}

	// If the writer's clock and the object store's disagree, the earlier one counts.
	var lead time.Duration
	if !modTime.IsZero() {
		lead = max(0, h.WrittenAt.Sub(modTime).Round(time.Minute))
	}
	for name, s := range h.Steps {
		s.Since = s.Since.Add(-lead)
		s.RanAt = s.RanAt.Add(-lead)
		h.Steps[name] = s
		if age := time.Since(s.Since); age >= maxHintAge || age < -maxClockSkew {
			delete(h.Steps, name)
		}
	}
}

// saveHint writes the hint if it has changed. It creates none in a table that belongs to another system.
func (t Target) saveHint(ctx context.Context) {
	h := t.hint
	if h == nil || !h.isDirty || t.Runner.DryRun || ctx.Err() != nil {
		return
	}

	h.isDirty = false
	err := t.withHintRecord(ctx, func(ctx context.Context, r records.Record) error {
		if !h.isStored {
			if err := ownership.CheckManager(ctx, t.Table, t.Policy.AllowExternallyManaged); err != nil {
				return err
			}
		}
		h.WrittenAt = time.Now().UTC()
		return r.Write(ctx, h)
	})
	h.isStored = err == nil
}

// recurrence returns the recurrence of a step, if the hint applies to it.
func (t Target) recurrence(op Operation) (_ Recurrence, usesHint bool) {
	recurring, ok := op.(Recurring)
	if !ok || t.hint == nil || t.explicit || t.ValidateProperties(op.Traits().Name) != nil {
		return Recurrence{}, false
	}
	return recurring.Recurrence(t), true
}

// resultFromHint returns the result of a step that need not run, and whether that is the case.
func (t Target) resultFromHint(ctx context.Context, op Operation) (rep result.Step, canSkip bool) {
	recurrence, usesHint := t.recurrence(op)
	if !usesHint {
		return rep, false
	}
	t.loadHint(ctx)
	last := t.hint.Steps[op.Traits().Name]

	switch {
	case last.Settings != t.settingsDigest(recurrence):
		delete(t.hint.Steps, op.Traits().Name)
		return rep, false
	case recurrence.Interval > 0:
		next := last.Since.Add(min(recurrence.Interval, maxHintAge))
		rep = result.Step{Code: result.SearchNotDue, Orphans: &result.Orphans{Roots: []string{}, DryRun: t.DryRun, NextSearch: next}}
		rep.Notes = last.Result.step().Notes
		canSkip = time.Now().Before(next)
	case last.Version == versionDigest(t.Table):
		rep = last.Result.step()
		rep.UnchangedSince = last.RanAt
		canSkip = recurrence.HasAged == nil || !recurrence.HasAged(last.RanAt)
	}
	if !canSkip {
		return result.Step{}, false
	}

	view := t.viewFor(op)
	rep.Step = op.Traits().Name
	rep.Status = outcome.NothingToDo
	rep.Branch = branchview.Label(view)
	rep.SnapshotBefore, rep.SnapshotAfter = history.Head(view), history.Head(view)
	_ = report.Explain(&rep, "", nil) // It returns no error of its own.
	return rep, true
}

// ColdManifests returns the manifests that a scheduled step may skip, or nil.
func (t Target) ColdManifests() *snapshot.Cold {
	if t.hint == nil || t.explicit {
		return nil
	}
	return t.hint.Steps[result.StepCompact].Cold
}

// CanStoreHint reports whether the table has a hint. It tries to create the record.
func (t Target) CanStoreHint(ctx context.Context) bool {
	if !t.hint.isStored {
		t.hint.isDirty = true
		t.saveHint(ctx)
	}
	return t.hint.isStored
}

// remember updates the hint with the outcome of a step that began at the given time.
func (t Target) remember(ctx context.Context, op Operation, started time.Time, rep result.Step, err error) {
	h := t.hint
	if h == nil || t.Runner.DryRun {
		return
	}

	// A failure must recur until it is fixed. Once any step has found the table broken, none may rely on an earlier run.
	if errors.Is(err, outcome.ErrBroken) || errors.Is(err, fs.ErrNotExist) {
		t.loadHint(ctx)
		h.isDirty = h.isStored
		clear(h.Steps)
		return
	}
	recurrence, usesHint := t.recurrence(op)
	if !usesHint {
		return
	}

	// A step that failed, or that had no time for a round, has not shown that its wait is over.
	hasEndedWait := err == nil && rep.Status != outcome.Deferred
	if isWaiting := rep.Wait != ""; isWaiting || hasEndedWait {
		t.rememberWait(op, isWaiting)
	}

	last, isKnown := h.Steps[op.Traits().Name]
	if err != nil || !isFinished(rep) {
		h.isDirty = h.isDirty || isKnown
		delete(h.Steps, op.Traits().Name)
		return
	}

	next := stepHint{Settings: t.settingsDigest(recurrence), Since: started.UTC(), RanAt: started.UTC(), Result: newStoredResult(rep)}
	if last.Cold != nil {
		next.Since = last.Since
	}
	if foundNoWork(rep) {
		next.Version = versionDigest(t.Table)
	}
	if finder, ok := op.(ColdFinder); ok {
		view := t
		view.Table = t.viewFor(op)
		if next.Cold, err = finder.FindCold(ctx, view, rep); err != nil {
			t.Log.Debug().Err(err).Str("table", t.Name).Msg("the next run will read all manifests")
		}
	}
	h.Steps[op.Traits().Name] = next
	h.isDirty = true
}

// isFinished reports whether a successful step has left no work, and nothing to warn about.
func isFinished(rep result.Step) bool {
	hasLeftOrphans := rep.Orphans != nil && rep.Orphans.Left > 0
	hasLeftFiles := rep.GroupsLeft+rep.FilesLeft+len(rep.Skipped) > 0 || hasLeftOrphans
	return (rep.Status == outcome.Done || rep.Status == outcome.NothingToDo) && rep.Limitation == "" && rep.Wait == "" && !hasLeftFiles && !rep.WasDeferred
}
