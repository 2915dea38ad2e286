package runner

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/result"
)

// Preparation examines the snapshots that other writers have committed since the last run, before the job's steps work
// on the table. It is reported like a step, but only if it has work. If it cannot tell, it sets WasDeferred in its
// result, and gets the same snapshots again in the next run.
type Preparation func(ctx context.Context, t Target, snapshots []table.Snapshot) (result.Step, error)

// runPreparation runs the job's Preparation on the table, and reports whether it has found work. The hint remembers
// which snapshots were examined, so a table without new snapshots costs no request.
func (t Target) runPreparation(ctx context.Context, j Job) (rep result.Step, hasWork bool, err error) {
	isEnabled := func(op Operation) bool {
		_, disabled := t.Disabled(op)
		return !disabled
	}
	if j.Prepare == nil || !slices.ContainsFunc(j.Steps, isEnabled) {
		return rep, false, nil
	}
	t.loadHint(ctx)
	snapshots, latest := writesSince(t.Table.Metadata(), t.hint.Examined)
	if len(snapshots) == 0 {
		return rep, false, nil
	}

	err = func() (err error) {
		defer parallel.Recover(&err)
		rep, err = j.Prepare(ctx, t, snapshots)
		return err
	}()
	if err != nil {
		return rep, true, fmt.Errorf("%s: %w", t.Name, err)
	}

	// A hint is not created for this alone, because some tables cannot have one.
	if !rep.WasDeferred && rep.Status != outcome.Planned {
		t.hint.Examined = latest
		t.hint.isDirty = t.hint.isDirty || t.hint.isStored
	}
	return rep, rep.Status != outcome.NothingToDo, nil
}

// writesSince returns the snapshots of other writers that follow the position since, and the position of the latest
// snapshot. A position is a sequence number or, in format version 1, a timestamp. If since is beyond the latest
// position, it comes from another table or format version, and is ignored.
func writesSince(meta table.Metadata, since int64) (snapshots []table.Snapshot, latest int64) {
	position := func(s table.Snapshot) int64 {
		if meta.Version() == 1 {
			return s.TimestampMs
		}
		return s.SequenceNumber
	}
	for _, s := range meta.Snapshots() {
		latest = max(latest, position(s))
	}
	if since > latest {
		since = 0
	}

	for _, s := range meta.Snapshots() {
		if position(s) > since && history.StepOf(&s) == "" {
			snapshots = append(snapshots, s)
		}
	}
	return snapshots, latest
}
