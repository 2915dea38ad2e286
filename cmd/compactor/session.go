package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/google/uuid"
	"github.com/rs/zerolog"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/progress"
	"compactor/internal/runner"
	"compactor/internal/store"
	"compactor/internal/version"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

// session holds the configuration and the open connections of one invocation.
type session struct {
	env          environment
	cfg          *config.Config
	runID        string
	started      time.Time
	dryRun       bool
	log          zerolog.Logger
	quietErrors  bool // the log and the report go to the same place, so errors are not logged as well
	budget       *runner.Budget
	maxRequests  int // object store requests in flight, for all tables
	tempDir      string
	rateLimit    int
	bandwidth    int64                     // bytes per second; 0 means unlimited
	deleteBudget *maintenance.DeleteBudget // shared by all tables; nil means unlimited
	now          func() time.Time
	progress     *progress.Sink // nil for commands that do no work on tables
	claimer      claim.Claimer  // nil in a dry run
	mesh         *claim.Mesh
	catalog      *catalog.Catalog
	runner       *runner.Runner // set with catalog
	// claimLossGrace is how long work may continue after its claim is lost.
	claimLossGrace time.Duration
	graceIsDefault bool // claimLossGrace may be shortened to fit the mesh's window

	// The results of watchShutdown; nil for commands that run no steps.
	lifetime    context.Context
	endLifetime func()
}

// sessionOptions selects what openSession sets up in addition to the configuration.
type sessionOptions struct {
	runsSteps       bool // budgets and progress, for steps on tables
	claim           bool // the claim backend
	mesh            bool // the configured bakery nodes
	catalog         bool
	catalogOptional bool          // without a catalog, use table names as given
	logLevel        zerolog.Level // minimum log level, unless --log-level is set
	claimRequired   bool          // fail if no claim is configured
	coldFront       bool          // take the catalog from ColdFront
}

// openSession loads the configuration and connects. It checks the claim backend first, so that a
// misconfigured claim fails before any request to the catalog or the object store.
func openSession(c *cli.Context, env environment, opts sessionOptions) (*session, error) {
	s := &session{runID: uuid.NewString(), started: time.Now().UTC(), dryRun: boolFlag(c, "dry-run"), now: env.clock(), env: env}
	s.budget = &runner.Budget{Now: s.now}
	err := s.configure(c, opts)
	if err == nil && opts.runsSteps {
		s.lifetime, s.endLifetime = watchShutdown(c.Context, s.log)
	}
	if err == nil && s.cfg.ClaimUnconfigured() {
		err = checkRunsWithoutClaim(c, opts)
	}
	if err == nil && opts.claim {
		err = s.openClaim(c.Context)
	}
	if err == nil && opts.mesh {
		err = s.openMesh(c.Context)
	}

	switch {
	case err != nil || !opts.catalog:
	case opts.catalogOptional && boolFlag(c, noCatalogFlag):
		s.log.Info().Msg("catalog lookup is disabled: using the table name as given")
	case opts.catalogOptional && !s.cfg.HasCatalog():
		s.log.Warn().Str("realm", s.cfg.Claim.Realm).Msg("no catalog is configured: using the table name as given")
	default:
		err = s.openCatalog(c.Context, s.catalogOptions())
		if modifiesTables := opts.runsSteps && opts.claim && !s.dryRun; err == nil && modifiesTables {
			err = s.catalog.CheckWritable()
		}
	}
	if err != nil {
		s.close()
		return nil, err
	}

	if opts.claim {
		s.logIfClaimUnconfigured()
	}
	return s, nil
}

// withSession wraps a command so that it runs with an open session.
func withSession(opts sessionOptions, action func(*session, *cli.Context) (document, error)) func(*cli.Context, environment) (document, error) {
	return func(c *cli.Context, env environment) (document, error) {
		s, err := openSession(c, env, opts)
		if err != nil {
			return nil, err
		}
		defer s.close()
		return action(s, c)
	}
}

func (s *session) configure(c *cli.Context, opts sessionOptions) error {
	env := s.env
	logOutput, quiet := env.stderr, boolFlag(c, "quiet")
	if opts.runsSteps && canDrawProgress(env) { // Logs and progress bars use the same terminal.
		s.progress = progress.New(progress.Options{Quiet: quiet, Terminal: env.stderr})
		logOutput = s.progress.Writer()
	}

	log, err := newLogger(c, env, logOutput, opts.logLevel)
	if err != nil {
		return err
	}
	s.log = log.With().Str("run_id", s.runID).Logger()
	s.quietErrors = !wantsFullLog(c) && isSameDestination(env.stdout, env.stderr)
	if opts.runsSteps && s.progress == nil {
		s.progress = progress.New(progress.Options{Quiet: quiet, Log: s.log})
	}

	if s.cfg, err = loadConfig(c, env, opts); err != nil {
		return err
	}
	if shard, err := parseShard(c); err == nil && shard != nil && shard.Index > 0 {
		s.cfg.Metrics = config.Metrics{} // Only the shard that commits exports metrics.
	}
	s.logDiscovery(c)
	for _, w := range s.cfg.Warnings {
		s.log.Warn().Msg(w)
	}

	if opts.runsSteps {
		err = s.readBudgets(c, env)
	}
	s.claimLossGrace, s.graceIsDefault = claimLossGracePeriod(c), !c.IsSet(graceFlag)
	s.log.Debug().Str("config", s.cfg.Path).Int64("memory", s.budget.Memory).Int("parallel", s.budget.ParallelGroups).Msg("start")
	return err
}

func (s *session) openMesh(ctx context.Context) error {
	if err := s.cfg.ValidateClaimBackend(); err != nil {
		return outcome.Mark(outcome.ErrUsage, err)
	}
	mesh, err := claim.OpenMesh(ctx, s.claimConfig())
	if err != nil {
		return fmt.Errorf("open mesh: %w", err)
	}
	s.mesh = mesh
	return nil
}

func (s *session) openCatalog(ctx context.Context, o catalog.Options) error {
	cat, err := registry.Open(ctx, o)
	if err != nil {
		return s.withConfigSource(err)
	}
	s.catalog = cat
	s.runner = &runner.Runner{
		Config: s.cfg, Catalog: cat, Index: &ownership.Index{}, Budget: s.budget, RunID: s.runID, DryRun: s.dryRun, Log: s.log, Progress: s.progress, QuietErrors: s.quietErrors,
	}
	return nil
}

func (s *session) claimConfig() claim.Config {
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
		Holder:   fmt.Sprintf("compactor@%s %d %s", host, os.Getpid(), s.runID),
		Logger:   log,
		Timing:   claim.Timing{Grace: s.claimLossGrace},
	}
}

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
	o := store.Options{
		MaxRequests: s.maxRequests, RequestsPerSecond: s.rateLimit, BytesPerSecond: s.bandwidth, ManifestCacheBytes: runner.ManifestMemory,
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

func (s *session) close() {
	if s.endLifetime != nil {
		s.endLifetime()
	}
	if s.progress != nil {
		s.progress.Close()
	}

	var errs []error
	if s.claimer != nil {
		errs = append(errs, s.claimer.Close())
	}
	if s.catalog != nil {
		errs = append(errs, s.catalog.Close())
	}
	if err := errors.Join(errs...); err != nil {
		s.log.Warn().Err(err).Msg("failed to close connections")
	}
}
