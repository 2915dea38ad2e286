package claim

import (
	"context"
	"fmt"
)

// noopClaimer implements ModeNone. Only the catalog's compare-and-swap protects the table.
type noopClaimer struct {
	claimSet
	cfg Config
}

// openNone returns a noopClaimer and warns that commits may conflict.
func openNone(_ context.Context, cfg Config) (Claimer, error) {
	cfg.Logger.Warn().Str("claim_mode", string(ModeNone)).
		Msg("running without a claim; commits may conflict with other writers")
	return &noopClaimer{cfg: cfg}, nil
}

func (n *noopClaimer) Mode() Mode { return ModeNone }

// Acquire immediately returns a claim that excludes no other writer.
func (n *noopClaimer) Acquire(ctx context.Context, key Key, _ AcquireOptions) (*Claim, error) {
	if ctx.Err() != nil {
		return nil, fmt.Errorf("acquire claim %s: %w", key, context.Cause(ctx))
	}
	return n.adopt(ctx, n.cfg, grant{
		key: key, mode: ModeNone, reference: key.String(), started: n.cfg.Now(),
		lease: noopLease{}, term: n.cfg.Timing.FileCAS,
	})
}

// noopLease implements the lease interface for ModeNone. It holds no lock, so every check succeeds.
type noopLease struct{}

func (noopLease) check(context.Context) error   { return nil }
func (noopLease) release(context.Context) error { return nil }
func (noopLease) abandon()                      {}
func (noopLease) idle(ctx context.Context) error {
	<-ctx.Done()
	return nil
}
