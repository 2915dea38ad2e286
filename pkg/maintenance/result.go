package maintenance

import (
	"encoding/json"
	"fmt"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/result"
	"compactor/internal/runner"
)

// Report is the result of [Maintainer.Run] or [Maintainer.Apply].
type Report struct {
	RunID string // identifies the run; the summaries of its snapshots record the same ID
	// Tables has one result per selected table, in the order in which they were selected. A failed result follows for
	// each namespace that could not be listed, under a name such as "sales.*".
	Tables []TableResult

	raw *runner.Report
}

// TableResult is the result of a run for one table. It has one field per kind of step, which is nil if the run did not
// include that step or did not reach it.
type TableResult struct {
	Table  string // namespace.table
	Status Status // the most severe status of the table's steps
	Err    error  // the most severe error of the table, or nil

	TTL *TTLResult
	// Compact is the result of the compaction, or of publishing a distributed compaction (a step with PublishOptions).
	Compact    *CompactResult
	Manifests  *ManifestsResult
	Statistics *StatisticsResult
	Expire     *ExpireResult
	Orphans    *OrphanResult
	Repair     *RepairResult
	Restore    *RestoreResult
	UndoTTL    *UndoTTLResult
}

// newReport converts the runner's report to the public type. raw is nil if the run did not start, which gives the zero
// Report.
func newReport(raw *runner.Report) Report {
	if raw == nil {
		return Report{}
	}

	rep := Report{RunID: raw.RunID, raw: raw}
	for _, t := range raw.Tables {
		out := TableResult{Table: t.Table, Status: Status(t.Status), Err: raw.Errs[t.Table]}
		for _, s := range t.Steps {
			switch s.Step {
			case result.StepTTL:
				out.TTL = new(newTTLResult(s))
			case result.StepCompact, result.StepPublish:
				out.Compact = new(newCompactResult(s))
			case result.StepManifests:
				out.Manifests = new(newManifestsResult(s))
			case result.StepStatistics:
				out.Statistics = new(newStatisticsResult(s))
			case result.StepExpire:
				out.Expire = new(newExpireResult(s))
			case result.StepOrphans:
				out.Orphans = new(newOrphanResult(s))
			case result.StepRepair:
				out.Repair = new(newRepairResult(s))
			case result.StepRestore:
				out.Restore = new(newRestoreResult(s))
			case result.StepUndo:
				out.UndoTTL = new(newUndoTTLResult(s))
			}
		}
		rep.Tables = append(rep.Tables, out)
	}
	return rep
}

// Details returns the full report, from which the command prints and publishes metrics, or nil if the run did not start.
// Its type may change in any release. [Report.MarshalJSON] has the same details in a stable form.
func (r Report) Details() *runner.Report { return r.raw }

// String returns the command's text report, or "" if the run did not start.
func (r Report) String() string {
	if r.raw == nil {
		return ""
	}
	return report.FormatRun(r.raw.Run, layout.Options{})
}

// MarshalJSON returns the command's JSON report, or null if the run did not start. It has more details than the
// Go types, and its schema is docs/reference/report.schema.json.
func (r Report) MarshalJSON() ([]byte, error) { return marshalRedacted(r.raw) }

// marshalRedacted encodes v as JSON, and masks the secrets in it, which error messages may quote.
func marshalRedacted(v any) ([]byte, error) {
	encoded, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("encode report: %w", err)
	}
	return []byte(redact.String(string(encoded))), nil
}

// Result holds what the results of all steps have in common.
type Result struct {
	Status Status
	// Reason summarizes for an operator, in one sentence, what the step did or why it did nothing.
	Reason string
	// Notes are messages about decisions that the operator may not expect, such as why some files were kept.
	Notes []string

	Disabled bool // the step did not run, because the policy disables the table or the step
	// Limitation names the property of a healthy table because of which Run skipped the step or some files, such as
	// "gc-disabled" or "file-format". Run returns no error for that. Limitation is empty if there is none.
	Limitation string

	Commits int // the number of rounds that committed
	// SnapshotBefore and SnapshotAfter are the IDs of the branch's head snapshot before and after the step. They are
	// nil if the branch has no snapshot or the step did not start.
	SnapshotBefore, SnapshotAfter *int64
	// MovedBranches are the other branches that the step has moved together with main, so that a write-audit-publish job
	// can still publish them. A dry run lists the branches that it would move.
	MovedBranches []string

	Duration  time.Duration
	ClaimWait time.Duration // the part of Duration in which the step waited for the claim
}

func newResult(s result.Step) Result {
	commits, _ := s.Committed()
	return Result{
		Status:         Status(s.Status),
		Reason:         s.Reason,
		Notes:          s.Notes,
		Disabled:       s.IsDisabled(),
		Limitation:     string(s.Limitation),
		Commits:        commits,
		SnapshotBefore: s.SnapshotBefore,
		SnapshotAfter:  s.SnapshotAfter,
		MovedBranches:  s.MovedBranches,
		Duration:       time.Duration(s.Duration),
		ClaimWait:      time.Duration(s.ClaimWait),
	}
}

// Status is the outcome of a step or a table. Without an error, it is one of the constants, such as [StatusDone]. After
// an error, it names the class of that error: "partial", "skipped", "failed", "held", "stopped", "lost", "conflict",
// "ambiguous" or "halt".
type Status string

// The statuses of a step that returns no error.
const (
	StatusDone        Status = Status(outcome.Done)
	StatusNothingToDo Status = Status(outcome.NothingToDo)
	StatusPlanned     Status = Status(outcome.Planned)  // a dry run found work
	StatusDeferred    Status = Status(outcome.Deferred) // the work is left for the next run
	// StatusSkipped means that the step does not apply to the table. Result.Limitation names the reason.
	StatusSkipped Status = Status(outcome.Skipped)
)

// Errors that end a step. Use errors.Is to test for them. For an unknown table, the error wraps
// iceberg-go's catalog.ErrNoSuchTable.
var (
	// ErrInvalid means that an option, a table property or the setup of a server is invalid.
	ErrInvalid = outcome.ErrUsage
	// ErrConflict means that the step gave up after its commit conflicted with another. If a claim was held, some
	// writer does not use it.
	ErrConflict = outcome.ErrConflict
	// ErrAmbiguous means that the commit may or may not have been applied. Its files are kept.
	ErrAmbiguous = outcome.ErrAmbiguous
	// ErrIntegrity means that an integrity check failed, for example because the new files of a compaction have the
	// wrong number of rows. The round committed nothing. Find the cause before you retry.
	ErrIntegrity = outcome.ErrIntegrity
	// ErrPartial means that some work was skipped or failed, and the rest was done.
	ErrPartial = outcome.ErrPartial
	// ErrSkipped means that the step left the table unchanged, because it had to skip the table or all of its file
	// groups. The error's message gives the reason.
	ErrSkipped = outcome.ErrSkipped
	// ErrBroken means that a table has missing or corrupt files, or wrong metadata.
	ErrBroken = outcome.ErrBroken
	// ErrOverdue means that Check has found rows that the retention policy of an intact table should have removed.
	ErrOverdue = outcome.ErrOverdue
	// ErrClaimLost means that the claim was lost before the commit was sent.
	ErrClaimLost = outcome.ErrClaimLost
	// ErrClaimHeld means that the wait for the table's claim timed out, typically because another writer holds it.
	ErrClaimHeld = outcome.ErrClaimHeld
	// ErrStopped means that the step's context ended, for example because of a signal.
	ErrStopped = outcome.ErrStopped
)
