package session

import (
	"cmp"
	"context"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/report/metrics"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

// Command is a command that changes tables.
type Command struct {
	Options   Options
	NoMetrics bool
	// Validate, if not nil, checks the configuration before anything is opened.
	Validate func(*config.Config) error
	// Run calls the public API.
	Run func(*Session) (maintenance.Report, error)
}

// Execute opens a session, runs the command, and publishes its metrics. The document is nil if no table was selected.
func (cmd Command) Execute(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	cmd.Options.HasBudget = true
	var public maintenance.Report
	s, err := Open(c, env, cmd.Options)
	if err == nil {
		defer s.Close()
		public, err = cmd.connectAndRun(c.Context, s)
	}
	rep := public.Details()

	if !cmdline.Bool(c, "dry-run") && !cmd.NoMetrics {
		raw := cmp.Or(rep, runner.NewReport(time.Now(), outcome.WithCancelCause(c.Context, err)))
		PublishMetrics(c.Context, c, env, s, func(ctx context.Context, to metrics.Target) error { return metrics.Publish(ctx, to, raw.Run, raw.Gone) })
	}
	if rep == nil {
		return nil, err
	}
	return cmdline.NewReport(c, env, rep, func(o layout.Options) string { return report.FormatRun(rep.Run, o) }), err
}

func (cmd Command) connectAndRun(ctx context.Context, s *Session) (maintenance.Report, error) {
	defer s.Runner.Progress.Close()
	if err := cmd.connect(ctx, s); err != nil {
		return maintenance.Report{}, err
	}
	return cmd.Run(s)
}

// connect validates the configuration, and opens the claimer and the catalog.
func (cmd Command) connect(ctx context.Context, s *Session) error {
	if cmd.Validate != nil {
		if err := cmd.Validate(s.Config); err != nil {
			return err
		}
	}

	// A misconfigured claim fails before any request to the catalog or the object store.
	if !s.Runner.DryRun {
		if err := s.OpenClaim(ctx, 0); err != nil {
			return err
		}
	}
	if err := s.OpenCatalog(ctx, s.CatalogOptions()); err != nil {
		return err
	}
	if !s.Runner.DryRun {
		s.LogIfClaimUnconfigured()
	}
	return nil
}

// PublishMetrics calls publish with the configured target. A failure is logged and does not fail the command. If s
// is nil because it could not be opened, the target is read without the settings of the catalog, if that is possible.
func PublishMetrics(ctx context.Context, c *cli.Context, env cmdline.Env, s *Session, publish func(context.Context, metrics.Target) error) {
	if s == nil {
		var err error
		if s, err = Open(c, env, Options{Catalog: CatalogUnused, LogLevel: zerolog.ErrorLevel}); err != nil {
			return
		}
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 15*time.Second) // Publish even after a signal.
	defer cancel()
	cfg := s.Config.Metrics
	if err := publish(ctx, metrics.Target{Textfile: cfg.Textfile, Pushgateway: string(cfg.Pushgateway), Job: cfg.Job}); err != nil {
		s.Log.Error().Err(err).Msg("publish metrics")
	}
}
