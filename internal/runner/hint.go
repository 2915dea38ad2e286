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
	"compactor/internal/config"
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

// A table's hint tells a scheduled run what earlier runs have examined. The hint is optional and untrusted. At worst, a
// wrong hint lets runs skip work for maxHintAge, changes the order of the tables, makes postponed work fail early, or
// misjudges whether the table was renamed.
// docs/adr/0035-a-hint-postpones-work.md has the design.

const (
	// maxHintAge is how long the hint may let runs skip a step. It is less than a day, so that every run of a nightly
	// job does all of its work.
	maxHintAge = 20 * time.Hour
	// maxClockSkew is how far in the future a time in the hint may be, because the clocks of machines differ. A later
	// time is ignored.
	maxClockSkew = 15 * time.Minute
	// hintTimeout limits each read or write of the hint, so that a slow store does not delay the work that the hint
	// should save.
	hintTimeout = 10 * time.Second
)

// Recurring is an Operation that a scheduled run can skip if the table's hint shows that nothing is due.
type Recurring interface {
	Recurrence(t Target) Recurrence
}

// ColdFinder is an Operation that can tell which manifests are cold: they have no work left, so later scheduled runs
// need not read them. FindCold is called after the step has finished all of its work with the result rep. The runner
// stores the list, which may be nil, in the hint, and returns it from Target.ColdManifests.
type ColdFinder interface {
	FindCold(ctx context.Context, t Target, rep result.Step) (*snapshot.Cold, error)
}

// Recurrence describes when a step that has left no work becomes due again. Until then, but for at most maxHintAge, the
// hint lets scheduled runs skip the step. Building or evaluating a Recurrence must not read any file.
type Recurrence struct {
	// Settings are the values that the step's plan depends on. The step is due as soon as their JSON encoding changes.
	Settings any
	// Interval, if positive, makes the step due that long after it last ran, but after maxHintAge at the latest.
	// Changes to the table then do not matter. If Interval is zero, any change to the table makes the step due.
	Interval time.Duration
	// HasAged, if not nil, reports whether an unchanged table may have new work merely because time has passed since
	// the step last ran. For example, a snapshot may have become old enough to expire.
	HasAged func(since time.Time) bool
}

// hint is the content of a table's _compactor/hint.json. Its unexported fields track the use of that record during one
// run.
type hint struct {
	// WrittenAt is when the hint was written, by the clock of the machine that wrote it. Comparing it with the file's
	// modification time reveals a clock that was ahead.
	WrittenAt time.Time `json:"written_at"`
	// Steps has an entry, by step name, for each step whose latest run has left no work.
	Steps map[string]stepHint `json:"steps"`
	// Attempt records which run last worked on the table, and how that work ended. It determines the table's place in
	// the order of the next run.
	Attempt attempt             `json:"attempt,omitzero"`
	Waits   map[string]waitHint `json:"waits,omitempty"` // postponed work, by step name
	// Examined is the position of the latest snapshot that the job's Preparation has examined; see writesSince.
	Examined int64 `json:"examined,omitempty"`
	// Known is the name under which an entry of the configuration has last applied to the table; see trackName.
	Known knownName `json:"known_as,omitzero"`
	// Lookalikes has the entries that resemble the table's name, but were seen to match another table.
	Lookalikes []knownName `json:"lookalikes,omitempty"`

	// renamed has the entries that name the table by an earlier name, and match no table.
	renamed []config.NearMiss

	// isLoaded is true once a read was attempted, isStored if the record is known to exist, and isDirty if there are
	// changes to write.
	isLoaded, isStored, isDirty bool
	tracksAttempts              bool // Attempt is kept up to date, because the run has several tables
	// hasBegun is true once this run has recorded in Attempt that it has started on the table.
	hasBegun bool
}

// stepHint is the hint's entry for one step. It exists only if the latest run of the step has left no work, and lets
// later runs decide whether they can skip the step.
type stepHint struct {
	// Settings is a hash of the settings that the step ran with (Target.settingsDigest). The entry applies only while
	// that hash stays the same.
	Settings string    `json:"settings"`
	Since    time.Time `json:"since"`  // when the step last examined the whole table; maxHintAge counts from here
	RanAt    time.Time `json:"ran_at"` // when the step last ran, even if it did not read the manifests in Cold

	// Version is a hash of the table's state (versionDigest), by which a later run recognizes an unchanged table. It is
	// empty unless the step found nothing to do.
	Version string `json:"version,omitempty"`
	// DueAt, if not zero, is when the step has work even if the table is unchanged.
	DueAt time.Time `json:"due_at,omitzero"`
	// Result is the part of the step's last result that the runs that skip the step report again.
	Result storedResult `json:"result"`

	// Cold lists the manifests in which the step has left no work, so that later scheduled runs need not read them. It
	// may be nil.
	Cold *snapshot.Cold `json:"cold,omitempty"`
}

// digest returns a short hash, in hexadecimal, of the JSON encoding of values.
func digest(values ...any) string {
	sum := sha256.New()
	_ = json.NewEncoder(sum).Encode(values) //nolint:errchkjson // The values are plain data.
	return hex.EncodeToString(sum.Sum(nil)[:12])
}

// settingsDigest returns a hash of the step's settings, the table's identity and the build of compactor. A step's entry
// in the hint applies only while this hash stays the same.
func (t Target) settingsDigest(r Recurrence) string {
	build := version.Get()
	return digest(build.Version, build.Commit, t.Name, t.Table.Metadata().TableUUID(), t.Policy.AllowExternallyManaged, r.Settings)
}

// versionDigest returns a hash that changes with every commit to the table, by which a later run recognizes an
// unchanged table. The location of the metadata file is not enough, because a REST server may omit or reuse it.
func versionDigest(tbl *table.Table) string {
	meta := tbl.Metadata()
	snapshots := make(map[int64]int64)
	for _, s := range meta.Snapshots() {
		snapshots[s.SnapshotID] = s.TimestampMs
	}
	return digest(tbl.MetadataLocation(), meta.LastUpdatedMillis(), meta.Properties(), maps.Collect(meta.Refs()), snapshots)
}

// withHintRecord opens the record that stores the table's hint, and calls use to read or write it within hintTimeout.
// It returns any error, and logs it only at debug level, because the hint is optional.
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

// loadHint reads the table's hint into t.hint, unless that has already been done. It drops the entries of steps that
// are older than maxHintAge or dated in the future. If the record is missing or unusable, the hint lets no step be
// skipped.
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

	// If the writer's clock was ahead of the object store's, move its times back by the difference. Otherwise a clock
	// that is two hours fast would make an entry last 22 hours instead of 20.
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

// saveHint writes the table's hint if it has changed, except in a dry run. It does not create a hint in a table that
// belongs to another system. A failure is only logged.
func (t Target) saveHint(ctx context.Context) {
	h := t.hint
	if h == nil || !h.isDirty || t.Runner.DryRun || ctx.Err() != nil {
		return
	}

	h.isDirty = false
	err := t.withHintRecord(ctx, func(ctx context.Context, r records.Record) error {
		if err := t.Runner.Catalog.CheckPlain(t.Table.Identifier()); err != nil {
			return err
		}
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

// recurrence returns the rules by which the hint may let this run skip a step. usesHint is false if the step must run
// regardless: it is not Recurring, the target has no hint, the run is not a scheduled run, or a table property that the
// step depends on is invalid.
func (t Target) recurrence(op Operation) (_ Recurrence, usesHint bool) {
	recurring, ok := op.(Recurring)
	if !ok || t.hint == nil || t.explicit || t.ValidateProperties(op.Traits().Name) != nil {
		return Recurrence{}, false
	}
	return recurring.Recurrence(t), true
}

// resultFromHint reports whether the table's hint lets this run skip a step. If so, it also returns the result to
// report in place of running the step, which is built from the step's last result.
func (t Target) resultFromHint(ctx context.Context, op Operation) (rep result.Step, canSkip bool) {
	recurrence, usesHint := t.recurrence(op)
	if !usesHint {
		return rep, false
	}
	t.loadHint(ctx)
	last := t.hint.Steps[op.Traits().Name]

	// Other settings, or a missing entry, always make the step due. Otherwise a step with an interval is skipped until
	// the interval has passed, and any other step while the table is unchanged.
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
		rep.SweepDue = last.DueAt
		isDue := !last.DueAt.IsZero() && !time.Now().Before(last.DueAt)
		canSkip = !isDue && (recurrence.HasAged == nil || !recurrence.HasAged(last.RanAt))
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

// ColdManifests returns the manifests in which an earlier compaction has left no work, according to the hint. A
// scheduled step need not read them. It returns nil if none are known, or outside of a scheduled run.
func (t Target) ColdManifests() *snapshot.Cold {
	if t.hint == nil || t.explicit {
		return nil
	}
	return t.hint.Steps[result.StepCompact].Cold
}

// CanStoreHint reports whether the table's hint exists in storage, and tries to create it if not. A ColdFinder calls it
// first, to avoid computing a list that could not be stored.
func (t Target) CanStoreHint(ctx context.Context) bool {
	if !t.hint.isStored {
		t.hint.isDirty = true
		t.saveHint(ctx)
	}
	return t.hint.isStored
}

// remember updates the hint in memory after a step has run. The step began at started, and returned rep and err. If the
// step has left no work, it gets an entry that lets later runs skip it. Otherwise its entry is removed, so that the
// next run repeats it. remember also records whether the step's work is postponed. saveHint writes the changes.
//
// An error that shows the table to be broken removes the entries of all steps. Apart from that, only Recurring steps of
// a scheduled run are recorded. A dry run (Runner.DryRun) records nothing.
func (t Target) remember(ctx context.Context, op Operation, started time.Time, rep result.Step, err error) {
	h := t.hint
	if h == nil || t.Runner.DryRun {
		return
	}

	// A failure must recur until it is fixed. Once any step has found the table broken, no step may be skipped.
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

	// Record whether work is postponed. A step that failed, or that had no time for a round, has not shown that its
	// wait is over.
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

	// Build the new entry. A step that was given cold manifests may not have read them, so it keeps the old start of
	// maxHintAge. A step that did work records no version, so only an interval can let the next run skip it.
	next := stepHint{Settings: t.settingsDigest(recurrence), Since: started.UTC(), RanAt: started.UTC(), DueAt: rep.SweepDue, Result: newStoredResult(rep)}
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

// isFinished reports whether a step that returned no error has left no work and nothing to warn about. Only such a step
// gets an entry in the hint.
func isFinished(rep result.Step) bool {
	hasLeftOrphans := rep.Orphans != nil && rep.Orphans.Left > 0
	hasLeftFiles := rep.GroupsLeft+rep.FilesLeft+len(rep.Skipped)+len(rep.Overdue) > 0 || hasLeftOrphans
	return (rep.Status == outcome.Done || rep.Status == outcome.NothingToDo) && rep.Limitation == "" && rep.Wait == "" && !hasLeftFiles && !rep.WasDeferred
}
