package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/url"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/iceberg/tablename"
	"compactor/internal/outcome"
	"compactor/internal/redact"
	"compactor/internal/store"
	"compactor/internal/textfmt"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

func doctorCommand(env environment) *cli.Command {
	const category = "Checks:"
	return &cli.Command{
		Name:      "doctor",
		ArgsUsage: "[TABLE]",
		Flags: append([]cli.Flag{
			&cli.StringFlag{Name: "probe", Category: category, Usage: "test permissions with a small object under `URI`; \"table\" uses the table's location"},
			&cli.DurationFlag{Name: "timeout", Category: category, Usage: "wait at most `DURATION` for each check", Value: 15 * time.Second},
			&cli.DurationFlag{Name: "max-skew", Category: category, Usage: "warn when a clock differs from this machine's by more than `DURATION`", Value: 5 * time.Second},
		}, globalFlags()...),
		Action: documentAction(env, runDoctor),
	}
}

type verdict string

const (
	checkOK      verdict = "ok"
	checkWarning verdict = "warning"
	checkError   verdict = "error"   // an operator has to change something
	checkFailed  verdict = "failed"  // unreachable or failed; a retry may succeed
	checkSkipped verdict = "skipped" // a prerequisite is missing
)

type checkResult struct {
	Component string  `json:"part"`
	Name      string  `json:"check"`
	Verdict   verdict `json:"verdict"`
	Message   string  `json:"text"`
	Remedy    string  `json:"remedy,omitempty"`
}

// diagnosticReport is the result of the doctor command.
type diagnosticReport struct {
	Version  string        `json:"version"`
	Healthy  bool          `json:"healthy"`
	ExitCode int           `json:"exit_code"`
	Checks   []checkResult `json:"checks"`
}

// doctorRun holds the state of a doctor run. Checks record failures in the report.
type doctorRun struct {
	session *session
	ident   table.Identifier // the TABLE argument; nil selects the first listed table
	probe   string
	timeout time.Duration // per component
	maxSkew time.Duration
	rep     diagnosticReport
	store   *store.Store
	table   *table.Table
}

const (
	probeTable       = "table"
	componentClaim   = "claim"
	componentCatalog = "catalog"
	componentStore   = "store"
)

func runDoctor(c *cli.Context, env environment) (document, error) {
	d := &doctorRun{
		timeout: c.Duration("timeout"), maxSkew: c.Duration("max-skew"), probe: c.String("probe"),
		rep: diagnosticReport{Version: version.Get().Version, Checks: []checkResult{}},
	}
	if err := d.parseArgs(c); err != nil {
		return nil, err
	}

	d.add("program", "version", checkOK, "compactor "+version.Get().String(), "")
	if d.checkConfig(c, env) {
		defer d.session.close()
		d.checkClaim(c.Context)
		d.checkCatalog(c.Context)
		d.checkStorage(c.Context)
	}
	if c.Err() != nil {
		return nil, fmt.Errorf("run checks: %w", context.Cause(c.Context))
	}

	worst := d.rep.outcome()
	d.rep.Healthy, d.rep.ExitCode = worst == nil, exitCode(worst)
	return d.rep, worst
}

func (d *doctorRun) parseArgs(c *cli.Context) (err error) {
	if d.timeout <= 0 || d.maxSkew <= 0 {
		return outcome.Usagef("--max-skew and --timeout: use more than 0s")
	}
	if c.Args().Len() > 1 {
		return outcome.Usagef("doctor accepts only one TABLE; remove %q", c.Args().Slice()[1])
	}
	if c.Args().Present() {
		if d.ident, err = parseSingleTable(c.Args().First()); err != nil {
			return err
		}
	}

	switch {
	case !c.IsSet("probe") || strings.Contains(d.probe, "://"):
		return nil
	case d.probe != probeTable:
		return outcome.Usagef("--probe %q: use a URI such as s3://bucket/probe, or \"table\"", d.probe)
	case d.ident == nil:
		return outcome.Usagef("--probe table needs a TABLE argument: the test object is written to that table's location")
	}
	return nil
}

// checkConfig loads the configuration and reports whether it is valid.
func (d *doctorRun) checkConfig(c *cli.Context, env environment) bool {
	const part = "configuration"
	ctx, cancel := d.withTimeout(c.Context)
	defer cancel()
	limited := *c
	limited.Context = ctx

	s, err := openSession(&limited, env, sessionOptions{logLevel: zerolog.Disabled}) // Warnings appear in the report instead.
	if _, ok := errors.AsType[*config.ServerError](err); ok {
		d.failPostgres(part, "ColdFront", err)
		return false
	}
	if err != nil {
		d.add(part, "values", checkError, err.Error(), "fix the configuration; \"compactor config validate\" lists all problems")
		return false
	}

	d.session = s
	d.add(part, "values", checkOK, s.cfg.Summary(), "")
	for _, w := range s.cfg.Warnings {
		d.add(part, "setting", checkWarning, w, "compactor config show prints every value and where it came from")
	}
	return true
}

func (d *doctorRun) add(component, name string, v verdict, message, remedy string) {
	d.rep.Checks = append(d.rep.Checks, checkResult{Component: component, Name: name, Verdict: v, Message: message, Remedy: remedy})
}

// hintedError is an error that suggests a remedy.
type hintedError interface {
	error
	Hint() string
	Unreachable() bool
}

// fail records a failed check. remedy is used unless err provides its own.
func (d *doctorRun) fail(component, name string, err error, remedy string) {
	v, message := checkFailed, err.Error()
	var hint hintedError
	switch {
	case errors.Is(err, outcome.ErrUsage):
		v = checkError
	case errors.As(err, &hint) && hint.Hint() != "":
		if !hint.Unreachable() {
			v = checkError
		}
		if hint.Hint() != store.HintDenied {
			message, remedy = strings.Replace(message, "; "+hint.Hint(), "", 1), hint.Hint() // The hint is more specific.
		}
	case errors.Is(err, errNoResponse), errors.Is(err, context.DeadlineExceeded):
		remedy = fmt.Sprintf("timed out after %s: check that the server is running and reachable, or raise --timeout", d.timeout)
	}
	d.add(component, name, v, message, remedy)
}

// record adds a passed check with message if err is nil, and a failed check otherwise. It reports
// whether the check passed.
func (d *doctorRun) record(component, name string, err error, message, remedy string) bool {
	if err != nil {
		d.fail(component, name, err, remedy)
		return false
	}
	d.add(component, name, checkOK, message, "")
	return true
}

func (d *doctorRun) checkClock(component string, skew time.Duration) {
	message := fmt.Sprintf("differs from this machine's by %s", skew.Round(100*time.Millisecond))
	v, remedy := checkOK, ""
	if skew.Abs() > d.maxSkew {
		v, remedy = checkWarning, "synchronize both clocks with NTP: file and snapshot ages, credentials and request signatures depend on them"
	}
	d.add(component, "clock", v, message, remedy)
}

func (d *doctorRun) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d.timeout, fmt.Errorf("%w within %s (--timeout)", errNoResponse, d.timeout))
}

// errNoResponse is the cancellation cause when a component times out.
var errNoResponse = errors.New("no response")

// outcome returns an error for the most severe finding, or nil if all checks passed.
func (r diagnosticReport) outcome() error {
	count := map[verdict]int{}
	for _, c := range r.Checks {
		count[c.Verdict]++
	}

	found := &findingsError{errors: count[checkError], warnings: count[checkWarning]}
	switch {
	case found.errors > 0:
		return found
	case count[checkFailed] > 0:
		return errors.New("some checks could not be completed")
	case found.warnings > 0:
		return found
	}
	return nil
}

// checkClaim connects to the claim backend as a run would, without acquiring a claim.
func (d *doctorRun) checkClaim(ctx context.Context) {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	s := d.session
	configured := claim.Mode(s.cfg.Claim.Mode)
	err := s.openClaim(ctx)
	switch {
	case err != nil:
		d.failPostgres(componentClaim, "mode "+string(configured), err)
	case s.cfg.ClaimUnconfigured():
		d.add(componentClaim, "mode auto", checkOK, noClaimMessage, "")
	default:
		d.reportMode(configured, s.claimer.Mode())
	}

	if _, isSetup := errors.AsType[*claim.SetupError](err); err != nil && !isSetup || s.cfg.Claim.Postgres == "" {
		return
	}
	switch configured {
	case claim.ModeFile, claim.ModeNone:
	default:
		d.checkPostgres(ctx)
	}
}

// failPostgres records an error from the claim backend or ColdFront's server.
func (d *doctorRun) failPostgres(component, name string, err error) {
	var setup *claim.SetupError
	switch {
	case errors.As(err, &setup):
		withoutHint := *setup
		withoutHint.Hint = ""
		d.add(component, name, checkError, withoutHint.Error(), setup.Hint)
	case errors.Is(classifyClaimError(err), outcome.ErrUsage):
		d.add(component, name, checkError, err.Error(), "check the claim settings and the grants of the PostgreSQL role")
	default:
		d.fail(component, name, err, "check that PostgreSQL is running and reachable: the host and port in claim.postgres, the firewall, and pg_hba.conf")
	}
}

// reportMode records the claim mode that a run would use.
func (d *doctorRun) reportMode(configured, got claim.Mode) {
	message := "claims can be acquired"
	if configured == claim.ModeAuto {
		message = fmt.Sprintf("auto chose %s; %s", got, message)
	}
	switch got {
	case claim.ModeNone:
		d.add(componentClaim, "mode none", checkWarning, "claims are disabled: compactor's commits may conflict with those of other writers",
			"set claim.mode to the mode that the other writers use")
		return
	case claim.ModeBakery:
		message += "; run \"compactor claim doctor\" to check the other nodes"
	}
	d.add(componentClaim, "mode "+string(configured), checkOK, message, "")
}

// checkPostgres checks the claim server's version, role, encryption and clock.
func (d *doctorRun) checkPostgres(ctx context.Context) {
	conf, err := pgx.ParseConfig(d.session.cfg.Claim.Postgres.Reveal())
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
	sent := d.session.now()
	err = conn.QueryRow(ctx, `SELECT current_setting('server_version'), current_user, current_database(), clock_timestamp(),
		coalesce((SELECT ssl FROM pg_stat_ssl WHERE pid = pg_backend_pid()), false)`).Scan(&version, &role, &database, &now, &encrypted)
	if err != nil {
		d.fail(componentClaim, "postgresql", fmt.Errorf("query PostgreSQL version: %w", err), "check the server log")
		return
	}

	latency := d.session.now().Sub(sent)
	message := fmt.Sprintf("PostgreSQL %s at %s:%d, database %s, role %s, latency %s", version, conf.Host, conf.Port, database, role, latency.Round(100*time.Microsecond))
	d.add(componentClaim, "postgresql", checkOK, message, "")
	if !isLocal(conf.Host) && !encrypted {
		d.add(componentClaim, "encryption", checkWarning, "the connection to PostgreSQL is not encrypted", "add sslmode=verify-full and sslrootcert to claim.postgres")
	}
	d.checkClock(componentClaim, now.Sub(sent.Add(latency/2)))
}

// doctorAttempts allows one retry of an object store request, so that failures show up quickly.
const doctorAttempts = 2

func (d *doctorRun) checkCatalog(ctx context.Context) {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	s := d.session
	o := s.catalogOptions()
	o.Storage.S3.MaxAttempts, o.Storage.RetryThrottled = doctorAttempts, false
	if err := s.openCatalog(ctx, o); err != nil {
		d.fail(componentCatalog, "connection", err, "check catalog.uri, catalog.warehouse and the catalog's own log")
		return
	}

	cat := s.catalog
	d.store = cat.Store()
	server, _ := cat.Server()
	message := cat.Type() + " catalog"
	if uri := s.cfg.Catalog.URI.String(); uri != "" {
		message += " at " + uri
	}
	if server.Name != "" {
		message += " (" + server.Name + ")"
	}
	d.add(componentCatalog, "connection", checkOK, message, "")
	if err := cat.CheckWritable(); err != nil {
		d.fail(componentCatalog, "permissions", err, "check the role's privileges")
	}

	d.warnIfUnencrypted(componentCatalog, "catalog.uri", string(s.cfg.Catalog.URI))
	d.checkTable(ctx)
	if server, known := cat.Server(); known && server.HasClock {
		d.checkClock(componentCatalog, server.ClockOffset)
	}
}

// checkTable loads the table that the object store checks use.
func (d *doctorRun) checkTable(ctx context.Context) {
	ident := d.ident
	if ident == nil {
		for first, err := range d.session.catalog.Walk(ctx, allNamespaces) {
			if err != nil {
				d.fail(componentCatalog, "tables", fmt.Errorf("list tables: %w", err), "grant these credentials permission to list namespaces and tables")
				return
			}
			ident = first
			break
		}
	}
	if ident == nil {
		d.add(componentCatalog, "tables", checkWarning, "the catalog lists no table", "check catalog.warehouse; --all fails on an empty catalog")
		return
	}

	tgt, err := d.session.load(ctx, ident)
	if err != nil {
		d.fail(componentCatalog, "table", err, "check the table name and your permission to load it")
		return
	}
	d.table = tgt.Table
	d.add(componentCatalog, "table", checkOK, fmt.Sprintf("%s loaded, format version %d, at %s; compactor check verifies its files",
		tablename.String(d.table.Identifier()), d.table.Metadata().Version(), d.table.Location()), "")
	if err := tgt.ValidateProperties(""); err != nil {
		d.fail(componentCatalog, "table", err, "fix the table properties")
	}
	if err := d.session.catalog.CheckAtomicCommits(ctx, ident); err != nil {
		d.fail(componentCatalog, "commits", err, "check the metastore's log and your permission to alter the table")
	}
}

// warnIfUnencrypted warns if credentials would be sent to a remote host over plain HTTP.
func (d *doctorRun) warnIfUnencrypted(component, setting, address string) {
	u, err := url.Parse(address)
	if err != nil || u.Scheme != "http" || isLocal(u.Hostname()) {
		return
	}
	d.add(component, "encryption", checkWarning, setting+" uses http: credentials are sent unencrypted", "use https; set ca_cert for a private certificate authority")
}

func (r diagnosticReport) WriteText(w io.Writer) error { return r.render(w, 0) }

// findingIndent is the column at which the message of a finding starts.
const findingIndent = 11

// render writes the checks grouped by component, wrapped to width columns unless width is 0.
func (r diagnosticReport) render(w io.Writer, width int) error {
	wrap := func(s string) string { return strings.Join(textfmt.Wrap(redact.String(s), width-findingIndent), "\n") }

	var b strings.Builder
	component := ""
	for _, c := range r.Checks {
		if c.Component != component {
			component = c.Component
			b.WriteString(component + "\n")
		}
		if c.Remedy != "" {
			c.Remedy = "hint: " + c.Remedy
		}
		writeFinding(&b, string(c.Verdict), wrap(c.Name+": "+c.Message), wrap(c.Remedy))
	}
	return writeLines(w, b.String())
}

// writeFinding writes an indented finding, followed by its remedy.
func writeFinding(b *strings.Builder, verdict, message, remedy string) {
	margin := strings.Repeat(" ", findingIndent)
	fmt.Fprintf(b, "  %-8s %s\n", verdict, strings.ReplaceAll(tablename.EscapeMultiline(message), "\n", "\n"+margin))
	if remedy != "" {
		fmt.Fprintf(b, "%s%s\n", margin, strings.ReplaceAll(remedy, "\n", "\n"+margin))
	}
}
