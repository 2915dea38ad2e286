package main

import (
	"context"
	"errors"
	"fmt"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/pkg/claim"
)

// openClaim connects to the claim backend. It acquires no claim.
func (s *session) openClaim(ctx context.Context) error {
	if err := s.cfg.ValidateClaim(); err != nil {
		return outcome.Mark(outcome.ErrUsage, s.explainAmbientClaim(err))
	}
	claimer, err := claim.Open(ctx, s.claimConfig())
	if tooLong, ok := errors.AsType[*claim.GraceError](err); ok && s.graceIsDefault {
		s.claimLossGrace = tooLong.Max
		claimer, err = claim.Open(ctx, s.claimConfig())
	}
	if err != nil {
		return fmt.Errorf("open claim: %w", s.explainAmbientClaim(err))
	}
	s.claimer = claimer

	if conflict := s.cfg.AdvisoryConflict(); conflict != "" && claimer.Mode() == claim.ModeAdvisory {
		return &claim.SetupError{
			What: conflict + ", but neither ColdFront nor the bakery is installed in the claim database",
			Hint: "connect to the database that the other writers use, or set claim.mode to advisory",
		}
	}
	if claimer.Mode() != claim.ModeNone {
		s.log.Info().Str("claim_mode", string(claimer.Mode())).Msg("connected to the claim backend")
	}
	return nil
}

// explainAmbientClaim adds a hint to err if a variable such as PGHOST selected the claim database.
func (s *session) explainAmbientClaim(err error) error {
	variable := s.cfg.AmbientClaimVariable()
	if variable == "" {
		return err
	}
	return fmt.Errorf("%w (%s selects the claim database; if it is meant for another program, use --claim-mode none)", err, variable)
}

func (s *session) logIfClaimUnconfigured() {
	if s.cfg.ClaimUnconfigured() {
		s.log.Info().Str("claim_mode", string(claim.ModeNone)).Msg(config.NoClaimMessage)
	}
}

// checkRunsWithoutClaim rejects the commands for which the catalog's compare-and-swap is no
// substitute for a claim.
func checkRunsWithoutClaim(c *cli.Context, opts sessionOptions) error {
	switch {
	case opts.mesh:
		return outcome.Usagef("no claim is configured: set claim.postgres to the connection string of a bakery node")
	case opts.claimRequired:
		return outcome.Usagef("no claim is configured: set claim.postgres, or use --claim-mode file with --claim-dir")
	case opts.claim && boolFlag(c, riskFlag):
		// Without a minimum age, only the claim protects the files of a write in progress.
		return outcome.Usagef("--%s: no claim is configured, so nothing protects a write in progress; "+
			"configure the claim that the writers use, or stop them and add --claim-mode none", riskFlag)
	}
	return nil
}
