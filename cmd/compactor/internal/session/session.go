// Package session turns the global flags into a log, a configuration and a budget, and owns the connections of one
// invocation. A [Command] runs the public API in a session, and publishes its metrics.
package session

import (
	"context"
	"errors"
	"fmt"
	"runtime/debug"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/config"
	"compactor/internal/report/progress"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/textfmt"
	"compactor/pkg/maintenance"
)

// gcPercent trades memory below the limit for CPU time. With Go's default of 100, collections take a tenth of the time of
// planning, and of rewriting small groups.
const gcPercent = 200

// Session holds the configuration and the open connections of one invocation.
type Session struct {
	Env    cmdline.Env
	Config *config.Config
	Log    zerolog.Logger
	// Runner has the budget and, once they are open, the claimer and the catalog.
	Runner *runner.Runner

	// The results of watchShutdown; nil unless Options.HasBudget is set.
	lifetime    context.Context
	endLifetime func()
}

// Options says where a command's configuration comes from.
type Options struct {
	Catalog   CatalogSource
	KeyFlags  []cmdline.KeyFlag // the command's own flags that set keys
	Implied   []cmdline.Setting // further values that its flags stand for
	LogLevel  zerolog.Level     // minimum log level, unless --log-level is set
	HasBudget bool              // the command works on tables, within the limits of its flags, and shows its progress
}

// CatalogSource says how a command finds its catalog.
type CatalogSource int

// CatalogSource values.
const (
	CatalogRequired CatalogSource = iota
	CatalogOptional
	CatalogUnused
	CatalogOfColdFront
)

// Open sets up the log and loads the configuration. It replaces c.Context with a context in which suggested commands
// select the same catalog. The command then opens the connections that it needs.
func Open(c *cli.Context, env cmdline.Env, opts Options) (_ *Session, err error) {
	r := &runner.Runner{
		RunID:       uuid.NewString(),
		Started:     time.Now().UTC(),
		DryRun:      cmdline.Bool(c, "dry-run"),
		QuietErrors: !wantsFullLog(c) && isSameDestination(env.Stdout, env.Stderr),
		TestHook:    env.TestHook,
	}
	s := &Session{Env: env, Runner: r}
	defer func() {
		if err != nil {
			s.Close()
		}
	}()

	logOutput := env.Stderr
	quiet := cmdline.Bool(c, "quiet")
	if opts.HasBudget && canDrawProgress(env) { // Logs and progress bars use the same terminal.
		r.Progress = progress.New(progress.Options{Quiet: quiet, Terminal: env.Stderr})
		logOutput = r.Progress.Writer()
	}
	log, err := newLogger(c, env, logOutput, opts.LogLevel)
	if err != nil {
		return nil, err
	}
	s.Log = log.With().Str("run_id", r.RunID).Logger()
	r.Log = s.Log
	r.QuietWarnings = quiet && cmdline.FlagContext(c, "log-level") == nil
	if opts.HasBudget && r.Progress == nil {
		r.Progress = progress.New(progress.Options{Quiet: quiet, Log: s.Log})
	}

	if r.Config, err = loadConfig(c, env, opts); err != nil {
		return nil, err
	}
	r.Commands = suggestedCommands(c, env, r.Config)
	c.Context = textfmt.WithCommands(c.Context, r.Commands)
	s.logDiscovery(c, r.Config.Discovery)
	for _, w := range r.Config.Warnings {
		s.Log.Warn().Msg(w)
	}

	if opts.HasBudget {
		if r.Budget, err = parseBudget(c, env); err != nil {
			return nil, err
		}
		s.lifetime, s.endLifetime = watchShutdown(c.Context, s.Log)
	}
	if r, err = r.NewRun(); err != nil {
		return nil, err
	}
	if _, set := env.Getenv("GOMEMLIMIT"); opts.HasBudget && !set {
		debug.SetMemoryLimit(r.Budget.Memory - runner.BaseMemory) // A soft limit for the garbage collector.
		if _, set := env.Getenv("GOGC"); !set {
			debug.SetGCPercent(gcPercent)
		}
	}
	s.Runner = r
	s.Config = r.Config
	s.Log.Debug().Str("config", s.Config.Path).Int64("memory", r.Budget.Memory).Int("parallel", r.Budget.ParallelGroups).Msg("start")
	return s, nil
}

// OpenWithCatalog is like Open, but also connects to the catalog. It is for commands that acquire no claim.
func OpenWithCatalog(c *cli.Context, env cmdline.Env, opts Options) (*Session, error) {
	s, err := Open(c, env, opts)
	if err != nil {
		return nil, err
	}
	if err := s.OpenCatalog(c.Context, s.CatalogOptions()); err != nil {
		s.Close()
		return nil, err
	}
	return s, nil
}

// OpenCatalog connects to the catalog. o is the result of CatalogOptions, which the caller may have changed.
func (s *Session) OpenCatalog(ctx context.Context, o catalog.Options) error {
	cat, err := registry.Open(ctx, o)
	if fallback := s.Config.FallbackCatalogURI(); fallback != "" && mayHaveWrongPath(ctx, err) {
		first := err
		o.Catalog.URI = fallback
		if cat, err = registry.Open(ctx, o); err != nil {
			return s.withConfigSource(fmt.Errorf("%w; %w", first, err))
		}
		s.Config.Catalog.URI = config.URL(fallback)
	}
	if err != nil {
		return s.withConfigSource(err)
	}
	s.Runner.Catalog = cat
	return nil
}

// mayHaveWrongPath reports whether a catalog that failed to open with err may be at another path of the same server.
// Servers reject an unknown path with various statuses, and the first request can be for a token.
func mayHaveWrongPath(ctx context.Context, err error) bool {
	return err != nil && ctx.Err() == nil && !store.CannotConnect(err) && !errors.Is(err, context.DeadlineExceeded)
}

// Maintainer returns the public API with the session's settings and connections.
func (s *Session) Maintainer() *maintenance.Maintainer { return maintenance.NewFromRunner(s.Runner) }

// CatalogOptions returns the settings of the catalog and its object stores.
func (s *Session) CatalogOptions() catalog.Options {
	c := s.Config.Catalog
	o := s.Runner.Budget.CatalogOptions(catalog.Settings{
		Type: c.Type, Name: c.Name, URI: string(c.URI), Warehouse: c.Warehouse,
		Credential: c.Credential.Reveal(), Token: c.Token.Reveal(),
		CredentialFile: s.Config.SecretFile("catalog.credential"), TokenFile: s.Config.SecretFile("catalog.token"),
		OAuth2ServerURI: string(c.OAuth2ServerURI), Scope: c.Scope,
		SigV4: c.SigV4, SigningName: c.SigningName, SigningRegion: c.SigningRegion,
		CACert: c.CACert, ClientCert: c.ClientCert, ClientKey: c.ClientKey,
		Timeout: time.Duration(c.Timeout), Properties: c.Properties.Reveal(),
	})
	o.Log = s.Log
	o.Storage = s.storeOptions(o.Storage)
	return o
}

// storeOptions returns o with the session's log, lifetime and storage configuration.
func (s *Session) storeOptions(o store.Options) store.Options {
	o.Log = s.Log
	o.Lifetime = s.lifetime
	if a := s.Config.Storage.Azure; a != nil {
		o.Azure = store.AzureOptions{
			ConnectionString: a.ConnectionString.Reveal(), AccountName: a.AccountName, AccountKey: a.AccountKey.Reveal(),
			SASToken: a.SASToken.Reveal(), Endpoint: string(a.Endpoint), ManagedIdentity: a.ManagedIdentity, ClientID: a.ClientID,
		}
	}
	if g := s.Config.Storage.GCS; g != nil {
		o.GCS = store.GCSOptions{Endpoint: string(g.Endpoint), CredentialsFile: g.CredentialsFile, NoAuth: g.NoAuth}
	}
	if c := s.Config.Storage.S3; c != nil {
		o.S3 = store.S3Options{
			Endpoint: string(c.Endpoint), Region: s.Config.S3RegionOverride(), Profile: c.Profile, AccessKeyID: c.AccessKeyID,
			SecretAccessKey: c.SecretAccessKey.Reveal(), SessionToken: c.SessionToken.Reveal(), URLStyle: c.URLStyle,
			CACert: c.CACert, Interop: c.UseGCSInterop(), MaxAttempts: c.MaxRetries + 1, VersionRetention: time.Duration(c.VersionRetention),
		}
	}
	return o
}

// Close ends the progress display and closes the connections.
func (s *Session) Close() {
	if s.endLifetime != nil {
		s.endLifetime()
	}
	if s.Runner.Progress != nil {
		s.Runner.Progress.Close()
	}

	var errs []error
	if s.Runner.Claimer != nil {
		errs = append(errs, s.Runner.Claimer.Close())
	}
	if s.Runner.Catalog != nil {
		errs = append(errs, s.Runner.Catalog.Close())
	}
	if err := errors.Join(errs...); err != nil {
		s.Log.Warn().Err(err).Msg("failed to close connections")
	}
}
