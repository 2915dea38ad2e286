package main

import (
	"context"
	"fmt"
	"time"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/pkg/claim"
)

// openClaim connects to the claim backend. It acquires no claim. grace is as in claimConfig.
func (s *session) openClaim(ctx context.Context, grace time.Duration) error {
	if err := s.cfg.ValidateClaim(); err != nil {
		return outcome.Mark(outcome.ErrUsage, s.explainAmbientClaim(err))
	}
	claimer, err := claim.Open(ctx, s.claimConfig(grace))
	if err != nil {
		return fmt.Errorf("open claim: %w", s.explainAmbientClaim(err))
	}
	s.runner.Claimer = claimer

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

// logIfClaimUnconfigured says so if only the catalog's compare-and-swap protects commits.
func (s *session) logIfClaimUnconfigured() {
	if s.cfg.ClaimUnconfigured() {
		s.log.Info().Str("claim_mode", string(claim.ModeNone)).Msg(config.NoClaimMessage)
	}
}
