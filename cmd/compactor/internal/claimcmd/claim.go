// Package claimcmd is "compactor claim": the commands that show, hold and release claims, and that install the bakery.
package claimcmd

import (
	"context"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/catalog"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
	"compactor/pkg/claim"
)

// Command returns the claim command with its subcommands.
func Command(env cmdline.Env) *cli.Command {
	return &cli.Command{
		Name:   "claim",
		Action: cmdline.RequireSubcommand,
		Subcommands: []*cli.Command{
			claimStatusCommand(env), claimListCommand(env), claimExecCommand(env), claimInstallCommand(env), claimUninstallCommand(env),
			claimDoctorCommand(env), claimAdoptCommand(env), claimRegistryCommand(env), claimReleaseCommand(env),
		},
	}
}

const noCatalogFlag = "no-catalog"

func claimFlagSet() []cli.Flag {
	return append([]cli.Flag{&cli.BoolFlag{
		Name: noCatalogFlag, Category: "Claim:",
		Usage: "use table names exactly as typed, without resolving them in the catalog",
	}}, cmdline.GlobalFlags()...)
}

// withSession wraps a subcommand that needs no catalog, so that it runs with an open session.
func withSession(action func(*session.Session, *cli.Context) (cmdline.Document, error)) func(*cli.Context, cmdline.Env) (cmdline.Document, error) {
	return func(c *cli.Context, env cmdline.Env) (cmdline.Document, error) {
		s, err := session.Open(c, env, session.Options{Catalog: session.CatalogUnused})
		if err != nil {
			return nil, err
		}
		defer s.Close()
		return action(s, c)
	}
}

// connect opens the claim backend, and the catalog if it is to resolve table names. grace is how long work may
// continue after its claim is lost.
func connect(c *cli.Context, s *session.Session, grace time.Duration) error {
	if s.Config.ClaimUnconfigured() {
		return outcome.Usagef("no claim is configured: set claim.postgres, or use --claim-mode file with --claim-dir")
	}
	if err := s.OpenClaim(c.Context, grace); err != nil {
		return err
	}

	switch {
	case cmdline.Bool(c, noCatalogFlag):
		s.Log.Info().Msg("catalog lookup is disabled: using the table name as given")
	case !s.Config.HasCatalog():
		s.Log.Warn().Str("realm", s.Config.Claim.Realm).Msg("no catalog is configured: using the table name as given")
	default:
		return s.OpenCatalog(c.Context, s.CatalogOptions())
	}
	return nil
}

// openMesh connects to the configured bakery node.
func openMesh(ctx context.Context, s *session.Session) (*claim.Mesh, error) {
	if s.Config.ClaimUnconfigured() {
		return nil, outcome.Usagef("no claim is configured: set claim.postgres to the connection string of a bakery node")
	}
	if err := s.Config.ValidateClaimBackend(); err != nil {
		return nil, outcome.Mark(outcome.ErrUsage, err)
	}
	mesh, err := claim.OpenMesh(ctx, s.ClaimConfig(0))
	if err != nil {
		return nil, fmt.Errorf("open mesh: %w", err)
	}
	return mesh, nil
}

// Sources of the table name used in a claim key.
const (
	namesFromCatalog = "catalog"
	namesAsTyped     = "command line"
)

// claimedTable is the table that a claim subcommand refers to.
type claimedTable struct {
	name      string // quoted as on the command line
	key       claim.Key
	namesFrom string
}

// resolveClaimedTable checks that the table exists and looks up its canonical name and its UUID.
// Without a catalog it uses the name as typed.
func resolveClaimedTable(ctx context.Context, s *session.Session, typed table.Identifier) (claimedTable, error) {
	if s.Runner.Catalog == nil {
		return claimedTable{name: tablename.String(typed), key: s.Runner.ClaimKey(typed, ""), namesFrom: namesAsTyped}, nil
	}

	tbl, err := s.Runner.Catalog.LoadTable(ctx, typed)
	if err != nil {
		return claimedTable{}, fmt.Errorf("%w (use --%s to skip the catalog lookup)", err, noCatalogFlag)
	}
	ident := s.Runner.CanonicalName(ctx, typed)
	return claimedTable{name: tablename.String(ident), key: s.Runner.ClaimKey(ident, catalog.IdentityOf(tbl).UUID()), namesFrom: namesFromCatalog}, nil
}
