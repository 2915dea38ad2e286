package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"runtime/debug"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/config"
	"compactor/internal/progress"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/version"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// session holds the configuration and the open connections of one invocation.
type session struct {
	env environment
	cfg *config.Config
	log zerolog.Logger
	// runner has the budget and, once they are open, the claimer and the catalog.
	runner *runner.Runner

	// The results of watchShutdown; nil unless sessionOptions.hasBudget is set.
	lifetime    context.Context
	endLifetime func()
}

// sessionOptions says where a command's configuration comes from.
type sessionOptions struct {
	catalogSource catalogSource
	keyFlags      []keyFlag     // the command's own flags that set keys
	implied       []flagSetting // further values that its flags stand for
	logLevel      zerolog.Level // minimum log level, unless --log-level is set
	hasBudget     bool          // the command works on tables, within the limits of its flags, and shows its progress
}

// catalogSource says how a command finds its catalog.
type catalogSource int

// catalogSource values.
const (
	catalogRequired catalogSource = iota
	catalogOptional
	catalogUnused
	catalogOfColdFront
)

// openSession sets up the log and loads the configuration. The command then opens the connections that it needs.
func openSession(c *cli.Context, env environment, opts sessionOptions) (_ *session, err error) {
	r := &runner.Runner{
		RunID:       uuid.NewString(),
		Started:     time.Now().UTC(),
		DryRun:      boolFlag(c, "dry-run"),
		QuietErrors: !wantsFullLog(c) && isSameDestination(env.stdout, env.stderr),
		TestHook:    env.testHook,
	}
	s := &session{env: env, runner: r}
	defer func() {
		if err != nil {
			s.close()
		}
	}()

	logOutput := env.stderr
	quiet := boolFlag(c, "quiet")
	if opts.hasBudget && canDrawProgress(env) { // Logs and progress bars use the same terminal.
		r.Progress = progress.New(progress.Options{Quiet: quiet, Terminal: env.stderr})
		logOutput = r.Progress.Writer()
	}
	log, err := newLogger(c, env, logOutput, opts.logLevel)
	if err != nil {
		return nil, err
	}
	s.log = log.With().Str("run_id", r.RunID).Logger()
	r.Log = s.log
	if opts.hasBudget && r.Progress == nil {
		r.Progress = progress.New(progress.Options{Quiet: quiet, Log: s.log})
	}

	if r.Config, err = loadConfig(c, env, opts); err != nil {
		return nil, err
	}
	s.logDiscovery(c, r.Config.Discovery)
	for _, w := range r.Config.Warnings {
		s.log.Warn().Msg(w)
	}

	if opts.hasBudget {
		if r.Budget, err = parseBudget(c, env); err != nil {
			return nil, err
		}
		s.lifetime, s.endLifetime = watchShutdown(c.Context, s.log)
	}
	if r, err = r.NewRun(); err != nil {
		return nil, err
	}
	if _, set := env.getenv("GOMEMLIMIT"); opts.hasBudget && !set {
		debug.SetMemoryLimit(r.Budget.Memory - runner.BaseMemory) // A soft limit for the garbage collector.
	}
	s.runner = r
	s.cfg = r.Config
	s.log.Debug().Str("config", s.cfg.Path).Int64("memory", r.Budget.Memory).Int("parallel", r.Budget.ParallelGroups).Msg("start")
	return s, nil
}

// openWithCatalog is like openSession, but also connects to the catalog. It is for commands that acquire no claim.
func openWithCatalog(c *cli.Context, env environment, opts sessionOptions) (*session, error) {
	s, err := openSession(c, env, opts)
	if err != nil {
		return nil, err
	}
	if err := s.openCatalog(c.Context, s.catalogOptions()); err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

// openCatalog connects to the catalog. o is the result of catalogOptions, which the caller may have changed.
func (s *session) openCatalog(ctx context.Context, o catalog.Options) error {
	cat, err := registry.Open(ctx, o)
	if err != nil {
		return s.withConfigSource(err)
	}
	s.runner.Catalog = cat
	return nil
}

// maintainer returns the public API with the session's settings and connections.
func (s *session) maintainer() *maintenance.Maintainer { return maintenance.FromRunner(s.runner) }

// claimConfig returns the settings of the claim backend. grace is how long work may continue after its claim is lost.
func (s *session) claimConfig(grace time.Duration) claim.Config {
	host, err := os.Hostname()
	if err != nil {
		host = "unknown"
	}
	log := s.log
	if claim.Mode(s.cfg.Claim.Mode) == claim.ModeNone {
		log = log.Level(zerolog.ErrorLevel) // The session already warns about this mode.
	}
	return claim.Config{
		Mode:     claim.Mode(s.cfg.Claim.Mode),
		DSN:      s.cfg.Claim.Postgres.Reveal(),
		Dir:      s.cfg.Claim.Dir,
		Pooler:   s.cfg.Claim.Pooler,
		DeadPeer: claim.DeadPeer(s.cfg.Claim.DeadPeer),
		Window:   time.Duration(s.cfg.Claim.Window),
		Holder:   fmt.Sprintf("compactor@%s %d %s", host, os.Getpid(), s.runner.RunID),
		Logger:   log,
		Timing:   claim.Timing{Grace: grace},
	}
}

// catalogOptions returns the settings of the catalog and its object stores.
func (s *session) catalogOptions() catalog.Options {
	c := s.cfg.Catalog
	return catalog.Options{
		Catalog: catalog.Settings{
			Type: c.Type, MustExist: true, Name: c.Name, URI: string(c.URI), Warehouse: c.Warehouse,
			Credential: c.Credential.Reveal(), Token: c.Token.Reveal(),
			OAuth2ServerURI: string(c.OAuth2ServerURI), Scope: c.Scope,
			SigV4: c.SigV4, SigningName: c.SigningName, SigningRegion: c.SigningRegion,
			CACert: c.CACert, Timeout: time.Duration(c.Timeout), Properties: c.Properties.Reveal(),
		},
		Storage:   s.storeOptions(),
		UserAgent: "compactor/" + version.Get().Version,
		Log:       s.log,
	}
}

func (s *session) storeOptions() store.Options {
	b := s.runner.Budget
	o := store.Options{
		MaxRequests: runner.RequestLimit(b.Memory), RequestsPerSecond: b.RequestsPerSecond, BytesPerSecond: b.BytesPerSecond, ManifestCacheBytes: runner.ManifestMemory,
		RetryThrottled: true, Lifetime: s.lifetime, Log: s.log,
	}
	if a := s.cfg.Storage.Azure; a != nil {
		o.Azure = store.AzureOptions{
			ConnectionString: a.ConnectionString.Reveal(), AccountName: a.AccountName, AccountKey: a.AccountKey.Reveal(),
			SASToken: a.SASToken.Reveal(), Endpoint: string(a.Endpoint), ManagedIdentity: a.ManagedIdentity, ClientID: a.ClientID,
		}
	}
	if g := s.cfg.Storage.GCS; g != nil {
		o.GCS = store.GCSOptions{Endpoint: string(g.Endpoint), CredentialsFile: g.CredentialsFile, NoAuth: g.NoAuth}
	}
	if c := s.cfg.Storage.S3; c != nil {
		o.S3 = store.S3Options{
			Endpoint: string(c.Endpoint), Region: c.Region, Profile: c.Profile, AccessKeyID: c.AccessKeyID,
			SecretAccessKey: c.SecretAccessKey.Reveal(), SessionToken: c.SessionToken.Reveal(), URLStyle: c.URLStyle,
			CACert: c.CACert, Interop: c.UseGCSInterop(), MaxAttempts: c.MaxRetries + 1,
		}
	}
	return o
}

// close ends the progress display and closes the connections.
func (s *session) close() {
	if s.endLifetime != nil {
		s.endLifetime()
	}
	if s.runner.Progress != nil {
		s.runner.Progress.Close()
	}

	var errs []error
	if s.runner.Claimer != nil {
		errs = append(errs, s.runner.Claimer.Close())
	}
	if s.runner.Catalog != nil {
		errs = append(errs, s.runner.Catalog.Close())
	}
	if err := errors.Join(errs...); err != nil {
		s.log.Warn().Err(err).Msg("failed to close connections")
	}
}
