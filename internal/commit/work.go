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
	// ClaimWork covers loading, writing and committing, unless the round yields.
	ClaimWork Scope = iota
	// ClaimCommit covers only the commit. A round that prepares nothing does not acquire the claim.
	ClaimCommit
)

// Work is what a step commits in rounds.
type Work interface {
	// Pending reports whether another round is needed. The claim is not held.
	Pending(ctx context.Context) (bool, error)
	// Prepare writes and checks the files of a round. It returns nil if there is nothing to commit. It
	// is called again if other writers invalidate the result.
	Prepare(ctx context.Context, r *Round) (Prepared, error)
}

// Prepared is work whose files are written but not yet committed.
type Prepared interface {
	// Rebase checks the work against another version of the table, and drops the parts that other
	// writers have invalidated. It returns ErrInvalidated if the work must be prepared again, and
	// ErrNothingToCommit if the round can end.
	Rebase(ctx context.Context, tbl *table.Table) error
	// Stage writes the metadata files for a commit on tbl and builds the request. tbl is the version that
	// the work was prepared or last rebased on. Stage does not contact the catalog.
	Stage(ctx context.Context, tbl *table.Table) (table.TableCommit, Change, error)
	// Committed records the commit of the last request. snapshotID is the head of the branch after it.
	Committed(snapshotID int64)
	// Unused returns the files to delete after the commit, given those written for earlier requests.
	Unused(superseded []string) []string
}

// Confirmer is Prepared work that depends on the state of storage, which can change while the table does not.
type Confirmer interface {
	// Expectations returns the files that the round checks whenever it has acquired the claim.
	Expectations() []Expectation
}

// Expectation is what prepared work assumes about a file.
type Expectation struct {
	Path string
	// Check receives the file's size in bytes, if it exists. An error prevents the commit.
	Check func(size int64, exists bool) error
}

var (
	// ErrInvalidated means that other writers have changed what prepared work depends on.
	ErrInvalidated = errors.New("the work must be prepared again")
	// ErrRequeued accompanies ErrInvalidated if the work has adapted to the other writers, and itself bounds how often
	// it is invalidated. That counts as progress.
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
	// IsApplied reports whether a freshly loaded table contains the change, and in which snapshot.
	IsApplied(ctx context.Context, req Request, current *table.Table) (bool, int64, error)
	// KeptFiles tells the operator what happens to the files if the outcome is unknown.
	KeptFiles() string
}

// Prechecker is a Change that depends on more than the requirements of a request can assert.
type Prechecker interface {
	// Precheck runs just before the request is sent, and an error prevents that. base is the version
	// that the request was staged on, and current was just loaded. After ErrConflict, the work is rebased.
	Precheck(base, current *table.Table) error
}

// Request is a staged commit together with the table version that it is based on.
type Request struct {
	base   *table.Table // loaded under the claim; the request asserts the head of its branch
	staged table.TableCommit
	change Change
	files  *tableio.Files // that only this round can reference
}

// MetadataUpdates returns a request for updates that add no snapshot.
func MetadataUpdates(tbl *table.Table, updates ...table.Update) table.TableCommit {
	return table.TableCommit{
		Identifier: tbl.Identifier(),
		Requirements: []table.Requirement{
			table.AssertTableUUID(tbl.Metadata().TableUUID()), table.AssertRefSnapshotID(branchview.Name(tbl), history.Head(tbl)),
		},
		Updates: updates,
	}
}
