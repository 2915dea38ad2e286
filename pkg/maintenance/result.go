package maintenance

import (
	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// Result describes what a step did, or would do in a dry run. Its JSON encoding is that of a step in the
// compactor command's report, whose fields docs/reference/report.schema.json describes. Programs usually
// need only these:
//
//   - Status, and Reason, which is one sentence for an operator;
//   - SnapshotBefore and SnapshotAfter, the heads of the branch, which are nil without a snapshot;
//   - Rewritten, which has the FilesIn, FilesOut, BytesIn and BytesOut of a compaction;
//   - Skipped and Failed, which list the files that were left unchanged;
//   - Plan, Manifests, Statistics, Expire, Orphans and Repair, of which at most the step's own is not nil.
type Result = result.Step

// Status is the outcome of a step. After an error, it names the class of that error, such as "conflict".
type Status = outcome.Status

// The statuses of a step that returns no error.
const (
	StatusDone        = outcome.Done
	StatusNothingToDo = outcome.NothingToDo
	StatusPlanned     = outcome.Planned  // a dry run found work
	StatusDeferred    = outcome.Deferred // the work is left for the next run
)

// Errors that end a step. Use errors.Is to test for them.
var (
	// ErrConflict means that the commit conflicted although the claim was held, so some writer does not
	// use the claim.
	ErrConflict = outcome.ErrConflict
	// ErrAmbiguous means that the commit may or may not have been applied. Its files are kept.
	ErrAmbiguous = outcome.ErrAmbiguous
	// ErrIntegrity means that an integrity check failed. The round committed nothing.
	ErrIntegrity = outcome.ErrIntegrity
	// ErrPartial means that some work was skipped or failed, and the rest was done.
	ErrPartial = outcome.ErrPartial
	// ErrSkipped means that the table, or every group in it, was left unchanged for the reason given.
	ErrSkipped = outcome.ErrSkipped
	// ErrBroken means that a table has missing or corrupt files, or wrong metadata.
	ErrBroken = outcome.ErrBroken
	// ErrClaimLost means that the claim was lost before the commit was sent.
	ErrClaimLost = outcome.ErrClaimLost
	// ErrClaimHeld means that acquiring the claim timed out. A Claimer wraps it in its error.
	ErrClaimHeld = outcome.ErrClaimHeld
	// ErrStopped means that the step's context ended, for example because of a signal.
	ErrStopped = outcome.ErrStopped
)

// LimitationOf returns the lasting trait of a healthy table that is the only cause of an error from a
// step or from loading the table, such as "gc-disabled" or "file-format". Such an error needs no
// attention, so a program that maintains a whole catalog can ignore it. For other errors, it returns "".
func LimitationOf(err error) string { return string(catalog.LimitationOf(err)) }
