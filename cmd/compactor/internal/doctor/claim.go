package doctor

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// checkClaim connects to the claim backend as a run would, without claiming any table.
func (d *doctor) checkClaim(ctx context.Context) {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	configured := claim.Mode(d.cfg.Claim.Mode)
	mode, err := d.setup.OpenClaim(ctx)
	switch {
	case err != nil:
		d.failPostgres(componentClaim, "mode "+string(configured), err)
	case d.cfg.ClaimUnconfigured():
		d.add(componentClaim, "mode auto", OK, config.NoClaimMessage, "")
	default:
		d.reportMode(configured, mode)
	}

	if _, isSetup := errors.AsType[*claim.SetupError](err); (err != nil && !isSetup) || d.cfg.Claim.Postgres == "" {
		return
	}
	if configured != claim.ModeFile && configured != claim.ModeNone {
		d.checkPostgres(ctx)
	}
}

// failPostgres records an error from the claim backend or ColdFront's server.
func (d *doctor) failPostgres(component, name string, err error) {
	var setup *claim.SetupError
	switch {
	case errors.As(err, &setup):
		withoutAdvice := *setup
		withoutAdvice.Advice = ""
		d.add(component, name, Error, withoutAdvice.Error(), setup.Advice)
	case errors.Is(err, outcome.ErrUsage):
		d.add(component, name, Error, err.Error(), "check the claim settings and the grants of the PostgreSQL role")
	default:
		d.fail(component, name, err, "check that PostgreSQL is running and reachable: the host and port in claim.postgres, the firewall, and pg_hba.conf")
	}
}

// reportMode records the claim mode that a run would use.
func (d *doctor) reportMode(configured, got claim.Mode) {
	message := "claims can be acquired"
	if configured == claim.ModeAuto {
		message = fmt.Sprintf("auto chose %s; %s", got, message)
	}
	switch got {
	case claim.ModeNone:
		message = "claims are disabled, so other writers must retry after a conflict"
	case claim.ModeBakery:
		message += "; to check the other nodes, run " + d.setup.Commands().Plain("claim doctor")
	}
	d.add(componentClaim, "mode "+string(configured), OK, message, "")
}

// checkPostgres checks the claim server's version, role, encryption and clock.
func (d *doctor) checkPostgres(ctx context.Context) {
	conf, err := bakery.ParseDSN(d.cfg.Claim.Postgres.Reveal())
	if err != nil {
		return // checkClaim has reported the error.
	}
	conf.DefaultQueryExecMode = pgx.QueryExecModeSimpleProtocol // A pooler may switch sessions between transactions.
	conf.RuntimeParams["datestyle"] = "ISO"                     // The only text format for timestamps that pgx parses.
	conn, err := pgx.ConnectConfig(ctx, conf)
	if err != nil {
		return // checkClaim has reported the error.
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }() // A close error does not affect the checks.

	var version, role, database string
	var now time.Time
	var encrypted bool
	sent := d.opts.Now()
	// Every name is qualified, because other roles may control the search path.
	err = conn.QueryRow(ctx, `SELECT pg_catalog.current_setting('server_version'), current_user, current_catalog, pg_catalog.clock_timestamp(),
		coalesce((SELECT ssl FROM pg_catalog.pg_stat_ssl WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()), false)`).Scan(&version, &role, &database, &now, &encrypted)
	if err != nil {
		d.fail(componentClaim, "postgresql", fmt.Errorf("query PostgreSQL version: %w", err), "check the server log")
		return
	}

	latency := d.opts.Now().Sub(sent)
	message := fmt.Sprintf("PostgreSQL %s at %s:%d, database %s, role %s, latency %s", version, conf.Host, conf.Port, database, role, latency.Round(100*time.Microsecond))
	d.add(componentClaim, "postgresql", OK, message, "")
	if !config.IsLocalHost(conf.Host) && !encrypted {
		d.add(componentClaim, "encryption", Warning, "the connection to PostgreSQL is not encrypted", "add sslmode=verify-full and sslrootcert to claim.postgres")
	}
	d.checkClock(componentClaim, now.Sub(sent.Add(latency/2)))
}
