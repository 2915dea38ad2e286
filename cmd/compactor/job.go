package main

import (
	"cmp"
	"context"
	"io"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/metrics"
	"compactor/internal/outcome"
	"compactor/internal/report"
	"compactor/internal/runner"
	"compactor/pkg/maintenance"
)

// job is a command that changes tables.
type job struct {
	Options   sessionOptions
	NoMetrics bool
	// Validate, if not nil, checks the configuration before anything is opened.
	Validate func(*config.Config) error
	// Run calls the public API.
	Run func(*session) (maintenance.Report, error)
}

// Execute opens a session, runs the job, and publishes its metrics. The document is nil if no table was selected.
func (j job) Execute(c *cli.Context, env environment) (document, error) {
	j.Options.hasBudget = true
	s, err := openSession(c, env, j.Options)
	var rep maintenance.Report
	if err == nil {
		defer s.close()
		rep, err = j.connectAndRun(c.Context, s)
	}

	if !boolFlag(c, "dry-run") && !j.NoMetrics {
		raw := cmp.Or(rep.Raw(), runner.NewReport(time.Now(), outcome.WithCancelCause(c.Context, err)))
		publishMetrics(c, env, s, func(ctx context.Context, to metrics.Target) error { return metrics.Publish(ctx, to, raw.Run, raw.Gone) })
	}
	if rep.Raw() == nil {
		return nil, err
	}
	return newDocument(rep.Raw(), func(w io.Writer) error { return report.Write(w, rep.Raw().Run, reportOptions(c, env)) }), err
}

func (j job) connectAndRun(ctx context.Context, s *session) (rep maintenance.Report, err error) {
	defer s.runner.Progress.Close()
	if j.Validate != nil {
		if err := j.Validate(s.cfg); err != nil {
			return rep, err
		}
	}

	// A misconfigured claim fails before any request to the catalog or the object store.
	if !s.runner.DryRun {
		if err := s.openClaim(ctx, 0); err != nil {
			return rep, err
		}
	}
	if err := s.openCatalog(ctx, s.catalogOptions()); err != nil {
		return rep, err
	}
	if !s.runner.DryRun {
		s.logIfClaimUnconfigured()
	}
	return j.Run(s)
}

// publishMetrics calls publish with the configured target. A failure is logged and does not fail the command. If s
// is nil because it could not be opened, the target is read without the settings of the catalog, if that is possible.
func publishMetrics(c *cli.Context, env environment, s *session, publish func(context.Context, metrics.Target) error) {
	if s == nil {
		var err error
		if s, err = openSession(c, env, sessionOptions{catalogSource: catalogUnused, logLevel: zerolog.ErrorLevel}); err != nil {
			return
		}
	}

	ctx, cancel := context.WithTimeout(context.WithoutCancel(c.Context), 15*time.Second) // Publish even after a signal.
	defer cancel()
	cfg := s.cfg.Metrics
	if err := publish(ctx, metrics.Target{Textfile: cfg.Textfile, Pushgateway: string(cfg.Pushgateway), Job: cfg.Job}); err != nil {
		s.log.Error().Err(err).Msg("publish metrics")
	}
}
