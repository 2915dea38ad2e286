package commit

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
)

// Claim is a held lock on a table, which excludes every other writer that uses the same lock. On a ColdFront mesh, two
// writers can hold it at once in rare cases; see IsRecent.
type Claim interface {
	// Context returns a context that is canceled, with a cause, as soon as the claim is lost.
	Context() context.Context
	// Verify checks with the lock's backend that the claim is still held, and returns the deadline for
	// a commit request. Its error wraps ErrClaimLost if the claim was lost.
	Verify(ctx context.Context) (deadline time.Time, err error)
	// IsRecent reports whether the claim was granted recently enough to commit or delete under it. A ColdFront mesh can
	// pass an older claim to another writer without notice. Once IsRecent is false, it stays false, and the caller must
	// acquire the claim again. It is always true for a lock whose loss Verify detects.
	//
	// True does not prove that the claim is exclusive: in a network partition, and for seconds after a node's restart,
	// ColdFront grants a claim on both sides.
	IsRecent() bool
	// Contended reports whether another writer may be waiting for the claim. It returns false only on
	// evidence that nobody waits. It is called concurrently with Verify.
	Contended(ctx context.Context) (bool, error)
	// Release releases the claim. It must be idempotent, finish in bounded time, and work after the
	// claim was lost or ctx was canceled.
	Release(ctx context.Context) error
	// Waited returns how long it took to acquire the claim.
	Waited() time.Duration
}

// ClaimRequest identifies the claim that a round needs.
type ClaimRequest struct {
	// Table is the name of the table to claim, as the catalog spells it, so that all spellings share a claim.
	Table table.Identifier
	UUID  string // of the table; empty if it has none
	// Finishing asks the Claimer not to shorten the wait because of the run's deadline. It is true if the round has
	// already done its work, which a failure to acquire the claim would waste. It is also true for the one round that
	// may start after the deadline (Committer.IsOvertime), and while replication on a ColdFront mesh lags.
	Finishing bool
	// KeepRecent asks the Claimer to keep Claim.IsRecent true through a long wait or hold. Without it, a claim on a
	// ColdFront mesh is too old for a commit after a few seconds. It costs more requests, so only retries ask for it.
	KeepRecent bool
}

// Claimer acquires the claim of a table for a round. Acquire blocks until the claim is granted. If another writer holds
// the claim until the wait times out, the error wraps ErrClaimHeld.
type Claimer interface {
	Acquire(ctx context.Context, req ClaimRequest) (Claim, error)
}
