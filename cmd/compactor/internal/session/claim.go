package session

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/pkg/claim"
)

// OpenClaim connects to the claim backend. It acquires no claim. grace is as in ClaimConfig.
func (s *Session) OpenClaim(ctx context.Context, grace time.Duration) error {
	if err := s.Config.ValidateClaim(); err != nil {
		return outcome.Mark(outcome.ErrUsage, s.explainAmbientClaim(err))
	}
	claimer, err := claim.Open(ctx, s.ClaimConfig(grace))
	if err != nil {
		return fmt.Errorf("open claim: %w", s.explainAmbientClaim(err))
	}
	s.Runner.Claimer = claimer

	if conflict := s.Config.AdvisoryConflict(); conflict != "" && claimer.Mode() == claim.ModeAdvisory {
		return &claim.SetupError{
			What:   conflict + ", but neither ColdFront nor the bakery is installed in the claim database",
			Advice: "connect to the database that the other writers use, or set claim.mode to advisory",
		}
	}
	if claimer.Mode() != claim.ModeNone {
		s.Log.Info().Str("claim_mode", string(claimer.Mode())).Msg("connected to the claim backend")
	}
	return nil
}

// ClaimConfig returns the settings of the claim backend. grace is how long work may continue after its claim is lost.
func (s *Session) ClaimConfig(grace time.Duration) claim.Config {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	log := s.Log
	if claim.Mode(s.Config.Claim.Mode) == claim.ModeNone {
		log = log.Level(zerolog.ErrorLevel) // The session already warns about this mode.
	}
	return claim.Config{
		Mode:     claim.Mode(s.Config.Claim.Mode),
		DSN:      s.Config.Claim.Postgres.Reveal(),
		Dir:      s.Config.Claim.Dir,
		Pooler:   s.Config.Claim.Pooler,
		DeadPeer: claim.DeadPeer(s.Config.Claim.DeadPeer),
		Window:   time.Duration(s.Config.Claim.Window),
		Holder:   fmt.Sprintf("compactor@%s %d %s", host, os.Getpid(), s.Runner.RunID),
		Logger:   log,
		Timing:   claim.Timing{Grace: grace},
	}
}

// explainAmbientClaim adds advice to err if a variable such as PGHOST selected the claim database.
func (s *Session) explainAmbientClaim(err error) error {
	variable := s.Config.AmbientClaimVariable()
	if variable == "" {
		return err
	}
	return fmt.Errorf("%w (%s selects the claim database; if it is meant for another program, use --claim-mode none)", err, variable)
}

// LogIfClaimUnconfigured says so if only the catalog's compare-and-swap protects commits.
func (s *Session) LogIfClaimUnconfigured() {
	if s.Config.ClaimUnconfigured() {
		s.Log.Info().Str("claim_mode", string(claim.ModeNone)).Msg(config.NoClaimMessage)
	}
}
