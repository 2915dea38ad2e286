package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/doctor"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/report/layout"
	"compactor/internal/runner"
	"compactor/internal/textfmt"
	"compactor/pkg/claim"
)

func doctorCommand(env cmdline.Env) *cli.Command {
	const category = "Checks:"
	return &cli.Command{
		Name:      "doctor",
		ArgsUsage: "[TABLE]",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "probe", Category: category, Usage: "test commits, and test writes, deletes and the trash with small objects under `URI`; \"table\" uses the table's location"},
			&cli.DurationFlag{Name: "timeout", Category: category, Usage: "wait at most `DURATION` for each check", Value: 15 * time.Second},
			&cli.DurationFlag{Name: "max-skew", Category: category, Usage: "warn when a clock differs from this machine's by more than `DURATION`", Value: 5 * time.Second},
		}, cmdline.GlobalFlags()...),
		Action: cmdline.DocumentAction(env, runDoctor),
	}
}

func runDoctor(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
	o, err := doctorOptions(c)
	if err != nil {
		return nil, err
	}

	o.Now = env.Clock()

	var s *session.Session
	rep, err := doctor.Run(c.Context, o, func(ctx context.Context) (_ doctor.Setup, err error) {
		limited := *c
		limited.Context = ctx
		s, err = session.Open(&limited, env, session.Options{LogLevel: zerolog.Disabled}) // Warnings appear in the report instead.
		return doctorSetup{s}, runner.ClassifyClaimError(err)
	})
	if s != nil {
		s.Close()
	}

	if c.Err() != nil {
		return nil, fmt.Errorf("run checks: %w", context.Cause(c.Context))
	}
	return cmdline.NewReport(c, env, rep, func(o layout.Options) string { return doctor.Format(rep.Checks, o) }), err
}

func doctorOptions(c *cli.Context) (o doctor.Options, err error) {
	o = doctor.Options{Timeout: c.Duration("timeout"), MaxSkew: c.Duration("max-skew"), Probe: c.String("probe")}
	if o.Timeout <= 0 || o.MaxSkew <= 0 {
		return o, outcome.Usagef("--max-skew and --timeout: use more than 0s")
	}
	if c.Args().Len() > 1 {
		return o, outcome.Usagef("doctor accepts only one TABLE; remove %q", c.Args().Slice()[1])
	}
	if c.Args().Present() {
		if o.Table, err = cmdline.ParseSingleTable(c.Args().First()); err != nil {
			return o, err
		}
	}

	switch {
	case !c.IsSet("probe") || strings.Contains(o.Probe, "://"):
		return o, nil
	case o.Probe != doctor.ProbeTable:
		return o, outcome.Usagef("--probe %q: use a URI such as s3://bucket/probe, or \"table\"", o.Probe)
	case o.Table == nil:
		return o, outcome.Usagef("--probe table needs a TABLE argument: the test objects are written to that table's location")
	}
	return o, nil
}

// doctorSetup lets package doctor open the connections of a session.
type doctorSetup struct{ session *session.Session }

func (d doctorSetup) Commands() textfmt.Commands      { return d.session.Runner.Commands }
func (d doctorSetup) Config() *config.Config          { return d.session.Config }
func (d doctorSetup) CatalogOptions() catalog.Options { return d.session.CatalogOptions() }

func (d doctorSetup) OpenClaim(ctx context.Context) (claim.Mode, error) {
	if err := d.session.OpenClaim(ctx, 0); err != nil {
		return "", runner.ClassifyClaimError(err)
	}

	// ColdFront checks its mesh, such as the peers' replication slots, only when it is asked for a claim.
	claimer := d.session.Runner.Claimer
	if claimer.Mode() != claim.ModeColdFront {
		return claimer.Mode(), nil
	}
	held, err := claimer.Acquire(ctx, claim.Key{Namespace: []string{"_compactor"}, Table: "doctor"}, claim.AcquireOptions{})
	if err == nil {
		err = held.Release(ctx)
	}
	return claim.ModeColdFront, runner.ClassifyClaimError(err)
}

func (d doctorSetup) OpenCatalog(ctx context.Context, o catalog.Options) (*catalog.Catalog, error) {
	err := d.session.OpenCatalog(ctx, o)
	return d.session.Runner.Catalog, err
}

func (d doctorSetup) UnmatchedEntries(ctx context.Context) ([]config.TablePolicy, error) {
	return d.session.Runner.UnmatchedEntries(ctx)
}
