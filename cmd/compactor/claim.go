package main

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/tablename"
	"compactor/pkg/claim"
)

func claimCommand(env environment) *cli.Command {
	return &cli.Command{
		Name:   "claim",
		Action: requireSubcommand,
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
	}}, globalFlags()...)
}

// claimSessionOptions returns the options for commands that acquire or inspect a table's claim.
func claimSessionOptions() sessionOptions {
	return sessionOptions{claim: true, claimRequired: true, catalog: true, catalogOptional: true}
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
func (s *session) resolveClaimedTable(ctx context.Context, typed table.Identifier) (claimedTable, error) {
	if s.catalog == nil {
		return claimedTable{name: tablename.String(typed), key: s.claimKey(typed, nil), namesFrom: namesAsTyped}, nil
	}

	tbl, err := s.catalog.LoadTable(ctx, typed)
	if err != nil {
		return claimedTable{}, fmt.Errorf("%s: %w (use --%s to skip the catalog lookup)", tablename.String(typed), err, noCatalogFlag)
	}
	ident := s.runner.CanonicalName(ctx, typed)
	return claimedTable{name: tablename.String(ident), key: s.claimKey(ident, tbl), namesFrom: namesFromCatalog}, nil
}
