package maintenance

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/branchview"
	"compactor/internal/check"
	"compactor/internal/tablename"
)

// step holds the state that all maintenance steps have in common, and runs their rounds.
type step struct {
	*Maintainer

	ident   table.Identifier
	branch  string // the branch that reload presents and that commits extend
	started time.Time
	rep     StepReport

	statisticsRejected bool // statistics must not be inherited: the catalog rejected them, or they are broken
}

func (m *Maintainer) newStep(name string, tbl *table.Table) step {
	return step{Maintainer: m, ident: tbl.Identifier(), branch: branchview.Name(tbl), started: time.Now(), rep: StepReport{
		Step: name, Branch: branchview.Label(tbl), SnapshotBefore: currentHead(tbl), SnapshotAfter: currentHead(tbl),
	}}
}

// setStatus sets the step's status and reason. It always returns nil, for use in return statements.
func (s *step) setStatus(status Status, reason string) error {
	s.rep.Status, s.rep.Reason = status, reason
	return nil
}

// end completes and returns the report. If ctx has ended, it classifies err as ErrStopped.
func (s *step) end(ctx context.Context, err error) (StepReport, error) {
	if err != nil && ctx.Err() != nil && !isTerminal(err) {
		err = withClass(ErrStopped, context.Cause(ctx), err)
	}

	if err != nil {
		if !errors.Is(err, ErrSkipped) {
			err = s.suggestCheck(err)
		}
		s.rep.Status = statusOf(err)
		keepReason := s.rep.Reason != "" && (errors.Is(err, ErrPartial) || errors.Is(err, ErrSkipped))
		if !keepReason {
			s.rep.Reason = strings.TrimSuffix(err.Error(), ": "+ErrSkipped.Error()) // The suffix repeats the status.
		}
	}

	s.rep.Duration = Seconds(time.Since(s.started))
	return s.rep, err
}

// suggestCheck adds the check command to an error about a missing or corrupt file.
func (s *step) suggestCheck(err error) error { return check.Suggest(err, tablename.String(s.ident)) }

// isTerminal reports whether err describes the state of the table or its claim. Such an error keeps
// its class even if the run is also being stopped.
func isTerminal(err error) bool {
	switch statusOf(err) {
	case StatusAmbiguous, StatusConflict, StatusHalt, StatusLost:
		return true
	}
	return false
}

// withClaim acquires the table's claim, calls work as round n, and releases the claim, even after a
// panic. The context passed to work is canceled if the claim is lost.
func (s *step) withClaim(ctx context.Context, n int, work func(context.Context, Claim, *RoundReport) error) error {
	claim, err := s.Claimer.Acquire(ctx, s.ident)
	if err != nil {
		return fmt.Errorf("claim %s: %w", identString(s.ident), err)
	}

	rep := RoundReport{Round: n, ClaimWait: Seconds(claim.Waited())}
	held := time.Now()
	defer func() {
		if rerr := claim.Release(ctx); rerr != nil {
			s.Log.Warn().Err(rerr).Str("table", identString(s.ident)).Msg("cannot release the claim")
		}
		rep.ClaimHold = Seconds(time.Since(held))
		s.rep.addRound(rep)
	}()

	err = work(claim.Context(), claim, &rep) //nolint:contextcheck // The claim's context is a child of ctx.
	if err == nil || ctx.Err() != nil || isTerminal(err) {
		return err
	}

	// A process that was paused may see a request time out before the claim's context is canceled.
	if _, verifyErr := claim.Verify(ctx); !errors.Is(verifyErr, ErrClaimLost) {
		return err
	}
	return withClass(ErrClaimLost, context.Cause(claim.Context()), err) //nolint:contextcheck // Only the claim's context has the cause.
}

// reload loads the table's current metadata from the catalog, as a view of the step's branch.
func (s *step) reload(ctx context.Context) (*table.Table, error) {
	tbl, err := s.Catalog.LoadTable(ctx, s.ident)
	if err != nil {
		return nil, fmt.Errorf("load %s again: %w", identString(s.ident), err)
	}
	return OnBranch(tbl, s.branch)
}
