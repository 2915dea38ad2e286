package commit

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
)

// Claim is a held lock on a table, which excludes every other writer that uses the same lock. A ColdFront mesh
// has exceptions; see IsRecent.
type Claim interface {
	// Context returns a context that is canceled, with a cause, as soon as the claim is lost.
	Context() context.Context
	// Verify checks with the lock's backend that the claim is still held, and returns the deadline for
	// a commit request. Its error wraps ErrClaimLost if the claim was lost.
	Verify(ctx context.Context) (deadline time.Time, err error)
	// IsRecent reports whether the claim was granted recently enough for a commit. Once it is false, it stays false.
	// It is always true for a lock whose loss Verify detects. It does not prove that the claim is exclusive: in a
	// network partition, and for seconds after a node's restart, ColdFront grants a claim on both sides.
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
	Table table.Identifier // as the catalog spells it, so that all spellings of a name share a claim
	UUID  string           // of the table; empty if it has none
	// Finishing is true if the round has already done its work, which a failure to acquire would waste. It is
	// also true in overtime, and while replication lags.
	Finishing bool
	// KeepRecent asks for a claim that stays recent through a long wait or hold, at the cost of more requests.
	KeepRecent bool
}

// Claimer acquires claims. Its error wraps ErrClaimHeld after a timeout.
type Claimer interface {
	Acquire(ctx context.Context, req ClaimRequest) (Claim, error)
}
