package commit

import (
	"context"
	"time"

	"github.com/apache/iceberg-go/table"
)

// Claim is a held lock on a table. maintenance.Claim has the contract of its methods.
type Claim interface {
	Context() context.Context
	Verify(ctx context.Context) (deadline time.Time, err error)
	Contended(ctx context.Context) (bool, error)
	Release(ctx context.Context) error
	Waited() time.Duration
}

// ClaimRequest identifies the claim that a round needs.
type ClaimRequest struct {
	Table table.Identifier // as the catalog spells it, so that all spellings of a name share a claim
	UUID  string           // of the table; empty if it has none
	// Finishing is true if the round has already done its work, which a failure to acquire would waste.
	Finishing bool
}

// Claimer acquires claims. Its error wraps ErrClaimHeld after a timeout.
type Claimer interface {
	Acquire(ctx context.Context, req ClaimRequest) (Claim, error)
}
