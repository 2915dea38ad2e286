// Package doctor checks that compactor can reach and use its configuration, the claim backend, the catalog
// and the object store. It neither claims nor changes any table. Every finding has a remedy.
package doctor

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/textfmt"
	"compactor/internal/version"
	"compactor/pkg/claim"
)

// ProbeTable is the value of Options.Probe that selects the table's location.
const ProbeTable = "table"

// Options configures Run.
type Options struct {
	Table   table.Identifier // nil selects the first listed table
	Probe   string           // a URI or ProbeTable, under which test objects are written; empty writes nothing
	Timeout time.Duration    // per component
	MaxSkew time.Duration    // of clocks
	Now     func() time.Time // the local clock
}

// Setup connects to the servers as a run would. Its owner closes the connections.
type Setup interface {
	Config() *config.Config
	// Commands builds the commands that the report suggests.
	Commands() textfmt.Commands
	// OpenClaim returns the mode that the claim uses. Its error has a class of package outcome, if one applies.
	OpenClaim(ctx context.Context) (claim.Mode, error)
	CatalogOptions() catalog.Options
	OpenCatalog(ctx context.Context, o catalog.Options) (*catalog.Catalog, error)
	// UnmatchedEntries returns the tables entries of the configuration that match no table of the open catalog.
	UnmatchedEntries(ctx context.Context) ([]config.TablePolicy, error)
}

// doctor holds the state of one Run. Checks record failures in the report.
type doctor struct {
	opts  Options
	setup Setup
	cfg   *config.Config
	rep   Report

	catalog *catalog.Catalog // nil until it is open
	store   *backends.Store
	table   *table.Table
}

const (
	componentConfig  = "configuration"
	componentClaim   = "claim"
	componentCatalog = "catalog"
	componentStore   = "store"
)

// Run runs all checks. configure loads the configuration. The error determines the exit code, and is
// nil if all checks passed.
func Run(ctx context.Context, o Options, configure func(context.Context) (Setup, error)) (Report, error) {
	d := &doctor{opts: o, rep: Report{Version: version.Get().Version}}
	d.add("program", "version", OK, "compactor "+version.Get().String(), "")
	if d.checkConfig(ctx, configure) {
		d.checkClaim(ctx)
		d.checkCatalog(ctx)
		d.checkTableEntries(ctx)
		d.checkTTLs(ctx)
		d.checkStorage(ctx)
	}

	err := d.rep.err()
	d.rep.Healthy = err == nil
	d.rep.ExitCode = outcome.Of(err).ExitCode
	return d.rep, err
}

// checkConfig loads the configuration and reports whether it is valid.
func (d *doctor) checkConfig(ctx context.Context, configure func(context.Context) (Setup, error)) bool {
	ctx, cancel := d.withTimeout(ctx)
	defer cancel()

	setup, err := configure(ctx)
	if _, ok := errors.AsType[*config.ServerError](err); ok {
		d.failPostgres(componentConfig, "ColdFront", err)
		return false
	}
	if err != nil {
		d.add(componentConfig, "values", Error, err.Error(), "fix the configuration; the command config validate lists all problems")
		return false
	}

	d.setup = setup
	d.cfg = setup.Config()
	d.add(componentConfig, "values", OK, d.cfg.Summary(), "")
	for _, w := range d.cfg.Warnings {
		verdict := Warning
		if slices.Contains(d.cfg.Ignored(), w) { // It stops deletions.
			verdict = Error
		}
		d.add(componentConfig, "setting", verdict, w, setup.Commands().Plain("config show")+" prints every value and where it came from")
	}
	return true
}

func (d *doctor) add(component, name string, v Verdict, message, remedy string) {
	d.rep.Checks = append(d.rep.Checks, Check{Component: component, Name: name, Verdict: v, Message: message, Remedy: remedy})
}

// remediableError is an error that suggests a remedy.
type remediableError interface {
	error
	Remedy() string
	Unreachable() bool
}

// fail records a failed check. remedy is used unless err provides its own.
func (d *doctor) fail(component, name string, err error, remedy string) {
	v := Failed
	message := err.Error()
	var remediable remediableError
	switch {
	case errors.Is(err, outcome.ErrUsage):
		v = Error
	case errors.As(err, &remediable) && remediable.Remedy() != "":
		if !remediable.Unreachable() {
			v = Error
		}
		// The remedy is more specific, except that the caller knows which storage permission is missing.
		if storageErr, ok := errors.AsType[*store.Error](remediable); !ok || !store.IsDenied(storageErr) {
			message = strings.Replace(message, "; "+remediable.Remedy(), "", 1)
			remedy = remediable.Remedy()
		}
	case errors.Is(err, errNoResponse), errors.Is(err, context.DeadlineExceeded):
		remedy = fmt.Sprintf("timed out after %s: check that the server is running and reachable, or raise --timeout", d.opts.Timeout)
	}
	d.add(component, name, v, message, remedy)
}

func (d *doctor) checkClock(component string, skew time.Duration) {
	message := fmt.Sprintf("differs from this machine's by %s", skew.Round(100*time.Millisecond))
	v := OK
	remedy := ""
	if skew.Abs() > d.opts.MaxSkew {
		v = Warning
		remedy = "synchronize both clocks with NTP: file and snapshot ages, credentials and request signatures depend on them"
	}
	d.add(component, "clock", v, message, remedy)
}

func (d *doctor) withTimeout(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeoutCause(ctx, d.opts.Timeout, fmt.Errorf("%w within %s (--timeout)", errNoResponse, d.opts.Timeout))
}

// errNoResponse is the cancellation cause when a component times out.
var errNoResponse = errors.New("no response")
