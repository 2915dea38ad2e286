package maintenance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/check"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/tablename"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// step holds the state that all maintenance steps have in common, and runs their rounds.
type step struct {
	*Maintainer

	ident    table.Identifier
	identity catalog.Identity
	branch   string // the branch that reload presents and that commits extend
	started  time.Time
	rep      result.Step

	managerChecked     bool           // checkOwnership has found no other system that manages the table
	statisticsRejected bool           // statistics must not be inherited: the catalog rejected them, or they are broken
	files              *tableio.Files // of the current round
}

func (m *Maintainer) newStep(name string, tbl *table.Table) step {
	return step{Maintainer: m, ident: tbl.Identifier(), identity: catalog.IdentityOf(tbl), branch: branchview.Name(tbl), started: time.Now(), rep: result.Step{
		Step: name, Branch: branchview.Label(tbl), SnapshotBefore: currentHead(tbl), SnapshotAfter: currentHead(tbl),
	}}
}

// setStatus sets the step's status and reason. It always returns nil, for use in return statements.
func (s *step) setStatus(status outcome.Status, reason string) error {
	s.rep.Status, s.rep.Reason = status, reason
	return nil
}

// end completes and returns the report. If ctx has ended, it classifies err as ErrStopped.
func (s *step) end(ctx context.Context, err error) (result.Step, error) {
	if err != nil && ctx.Err() != nil && !outcome.IsTerminal(err) {
		err = outcome.WithClass(outcome.ErrStopped, context.Cause(ctx), err)
	}

	if err != nil {
		if !errors.Is(err, outcome.ErrSkipped) {
			err = s.suggestCheck(err)
		}
		s.rep.Status = outcome.Of(err).Status
		keepReason := s.rep.Reason != "" && (errors.Is(err, outcome.ErrPartial) || errors.Is(err, outcome.ErrSkipped))
		if !keepReason {
			s.rep.Reason = outcome.Message(err)
		}
	}

	s.rep.Duration = result.Seconds(time.Since(s.started))
	return s.rep, err
}

// suggestCheck adds the check command to an error about a missing or corrupt file.
func (s *step) suggestCheck(err error) error { return check.Suggest(err, tablename.String(s.ident)) }

// withClaim acquires the table's claim, calls work as round n, and releases the claim, even after a
// panic. The context passed to work is canceled if the claim is lost.
func (s *step) withClaim(ctx context.Context, n int, work func(context.Context, Claim, *result.Round) error) error {
	claim, err := s.Claimer.Acquire(ctx, s.ident)
	if err != nil {
		return fmt.Errorf("claim %s: %w", identString(s.ident), err)
	}

	rep := result.Round{Round: n, ClaimWait: result.Seconds(claim.Waited())}
	held := time.Now()
	defer func() {
		if rerr := claim.Release(ctx); rerr != nil {
			s.Log.Warn().Err(rerr).Str("table", identString(s.ident)).Msg("cannot release the claim")
		}
		rep.ClaimHold = result.Seconds(time.Since(held))
		s.rep.AddRound(rep)
	}()

	err = work(claim.Context(), claim, &rep) //nolint:contextcheck // The claim's context is a child of ctx.
	if err == nil || ctx.Err() != nil || outcome.IsTerminal(err) {
		return err
	}

	// A process that was paused may see a request time out before the claim's context is canceled.
	if _, verifyErr := claim.Verify(ctx); !errors.Is(verifyErr, outcome.ErrClaimLost) {
		return err
	}
	return outcome.WithClass(outcome.ErrClaimLost, context.Cause(claim.Context()), err) //nolint:contextcheck // Only the claim's context has the cause.
}

// reload loads the table's current metadata from the catalog, as a view of the step's branch.
func (s *step) reload(ctx context.Context) (*table.Table, error) {
	tbl, err := s.loadSameTable(ctx, s.ident, s.identity)
	if err != nil {
		return nil, err
	}
	return OnBranch(tbl, s.branch)
}

// loadLatest loads the latest version of base, as a view of the same branch. The branch may be gone.
func (m *Maintainer) loadLatest(ctx context.Context, base *table.Table) (*table.Table, error) {
	tbl, err := m.loadSameTable(ctx, base.Identifier(), catalog.IdentityOf(base))
	if err != nil {
		return nil, err
	}
	return branchview.Table(tbl, branchview.Name(base)), nil
}

// loadSameTable is the only way in which a step reloads its table. If another table has taken the
// name, the error wraps catalog.ErrTableReplaced and ErrSkipped.
func (m *Maintainer) loadSameTable(ctx context.Context, ident table.Identifier, want catalog.Identity) (*table.Table, error) {
	tbl, err := m.Catalog.LoadTable(ctx, ident)
	if err != nil {
		return nil, fmt.Errorf("reload %s: %w", identString(ident), err)
	}
	if err := want.Verify(tbl); err != nil {
		return nil, fmt.Errorf("%s was dropped or renamed during the run: %w: %w", identString(ident), err, outcome.ErrSkipped)
	}
	return tbl, nil
}
