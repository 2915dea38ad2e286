package commit

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/store/tableio"
)

// Scope is the part of a round that the claim covers.
type Scope int

// Scope values.
const (
	// ClaimWork holds the claim while the round loads the table, writes its files and commits, unless it yields.
	ClaimWork Scope = iota
	// ClaimCommit holds the claim only for the commit. A round that prepares nothing does not acquire the claim.
	ClaimCommit
)

// Work is what a step passes to Committer.Run, which commits it in one or more rounds.
type Work interface {
	// Pending reports whether another round is needed. It is called before each round, while the claim is not held.
	Pending(ctx context.Context) (bool, error)
	// Prepare writes and checks the files of a round. It returns nil if there is nothing to commit. It
	// is called again if other writers invalidate the result.
	Prepare(ctx context.Context, r *Round) (Prepared, error)
}

// Prepared is work whose files are written but not yet committed.
type Prepared interface {
	// Rebase adapts the work to tbl, a version of the table that other writers may have changed. It drops the parts of
	// the work that they have invalidated. It returns ErrInvalidated if the work must be prepared again, and
	// ErrNothingToCommit if the round can end.
	Rebase(ctx context.Context, tbl *table.Table) error
	// Stage writes the metadata files for a commit on tbl and builds the request. tbl is the version that
	// the work was prepared or last rebased on. Stage does not contact the catalog.
	Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, Change, error)
	// Committed tells the work that it was committed, so that it can update the step's result. snapshotID is the head
	// of the branch after the commit.
	Committed(snapshotID int64)
	// Unused returns the files that the work has written but the commit does not reference, which the round then
	// deletes. superseded lists the files that were written for earlier, failed requests. The result must omit any of
	// them that the committed request has reused.
	Unused(superseded []string) []string
}

// Confirmer is implemented by Prepared work that depends on files in storage, which can change without a commit. For
// example, a repair that removes a missing file from the table must not commit if the file has been restored.
type Confirmer interface {
	// Expectations returns the checks that the round runs before it commits, and again whenever it has acquired the
	// claim again.
	Expectations() []Expectation
}

// Expectation is what prepared work assumes about one file in storage. The round checks it before the commit.
type Expectation struct {
	Path string
	// Check receives whether the file exists and, if so, its size in bytes. An error prevents the commit.
	Check func(size int64, exists bool) error
}

var (
	// ErrInvalidated means that other writers have changed something that prepared work depends on. The round is
	// discarded, and a new round prepares the work again.
	ErrInvalidated = errors.New("the work must be prepared again")
	// ErrRequeued accompanies ErrInvalidated if the work has changed its plan in response, as a compaction does by
	// moving a file group to the end or splitting it. Such work must itself ensure that it is not invalidated forever,
	// because the discarded round counts as progress and spends no retry.
	ErrRequeued = errors.New("the work was requeued")
	// ErrNothingToCommit means that the work would change nothing. At any stage, it ends the round without an error.
	ErrNothingToCommit = errors.New("nothing to commit")
)

// Invalidatedf formats an error that wraps ErrInvalidated.
func Invalidatedf(format string, args ...any) error {
	return outcome.Mark(ErrInvalidated, fmt.Errorf(format, args...))
}

// Change describes a kind of commit: the updates that it may contain, and how to detect that it was applied.
type Change interface {
	// Allows reports whether the commit may contain an update with the given action.
	Allows(action string) bool
	// IsApplied reports whether current, a freshly loaded table, contains the change that req has requested. It is
	// called if the catalog's response was inconclusive. It also returns the ID of the snapshot that has the change,
	// which may be 0 for a change that adds no snapshot.
	IsApplied(ctx context.Context, req Request, current *table.Table) (bool, int64, error)
	// KeptFiles returns a phrase for error messages that tells the operator what happens to the files if the outcome is
	// unknown.
	KeptFiles() string
}

// SendChecker is implemented by a Change that needs a check just before its request is sent, because the request's
// requirements cannot express the condition. For example, an expiration cannot assert that no branch or tag was added.
type SendChecker interface {
	// CheckBeforeSend runs just before the request is sent, and an error keeps the request from being sent. base is the
	// version that the request was staged on, and current was just loaded. After ErrConflict, the work is rebased.
	CheckBeforeSend(base, current *table.Table) error
}

// Request is a staged commit together with the table version that it is based on.
type Request struct {
	// base is the version of the table that the request builds on, loaded under the claim. The request asserts the head
	// of its branch.
	base   *table.Table
	staged table.TableCommit
	change Change
	// files records the files that this round has written. A snapshot that references one of them proves that the
	// request was applied.
	files *tableio.Files
}

// MetadataUpdates returns a commit request for updates that add no snapshot, such as setting statistics. The request
// asserts the UUID of tbl and the head of its branch.
func MetadataUpdates(tbl *table.Table, updates ...table.Update) table.TableCommit {
	return table.TableCommit{
		Identifier: tbl.Identifier(),
		Requirements: []table.Requirement{
			table.AssertTableUUID(tbl.Metadata().TableUUID()), table.AssertRefSnapshotID(branchview.Name(tbl), history.Head(tbl)),
		},
		Updates: updates,
	}
}
