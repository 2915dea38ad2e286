package main

import (
	"context"
	"errors"
	"slices"
	"strings"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/tablename"
	"compactor/pkg/claim"
)

// dsnFlag names a ColdFront server. Every command accepts it.
const dsnFlag = "dsn"

func coldFrontDSNFlag(category string) cli.Flag {
	return &cli.StringFlag{
		Name: dsnFlag, Category: category, DefaultText: "PGHOST and related variables, if no catalog is configured",
		Usage: "read the catalog and the object store from the ColdFront server at `DSN`, and acquire claims there",
	}
}

// coldFrontReader returns a function that reads a server's ColdFront settings.
func coldFrontReader(ctx context.Context) func(config.DSN) (config.ColdFrontServer, error) {
	return func(dsn config.DSN) (config.ColdFrontServer, error) {
		found, err := claim.ReadColdFrontSettings(ctx, dsn.Reveal())
		server := config.ColdFrontServer{
			Address: found.Server, Beta: found.Beta, Installed: found.Installed,
			LakekeeperEndpoint: found.LakekeeperEndpoint, Warehouse: found.Warehouse, StoreErr: found.StoreErr,
		}

		switch st := found.Store; {
		case st.Vended || found.StoreErr != nil:
		case st.Type == "azure":
			server.Azure = &config.Azure{ConnectionString: config.Secret(st.ConnectionString)}
		default:
			server.S3 = &config.ColdFrontS3{
				Endpoint: st.Endpoint, Region: st.Region, URLStyle: st.URLStyle, UseSSL: st.UseSSL,
				KeyID: st.KeyID, Secret: config.Secret(st.Secret),
			}
		}
		return server, err
	}
}

// resolveColdFrontView returns the Iceberg table for the value of --table. As in ColdFront's
// compactor, the value is an Iceberg name. If there is no such table, it may name a view whose table
// has another name, because the table was adopted or the view was renamed.
func resolveColdFrontView(ctx context.Context, s *session, typed table.Identifier) table.Identifier {
	if s.cfg.Claim.Postgres == "" {
		return typed
	}
	log := s.log.With().Str("table", tablename.String(typed)).Logger()
	key, found, err := claim.FindColdFrontView(ctx, s.cfg.Claim.Postgres.Reveal(), typed[0], typed[1])
	if err != nil { // A dry run may have no access to the registry. Other runs have already checked it.
		log.Debug().Err(err).Msg("cannot check whether the name is a ColdFront view")
	}
	viewed := slices.Concat(key.Namespace, []string{key.Table})
	if !found || strings.EqualFold(tablename.String(viewed), tablename.String(typed)) {
		return typed
	}

	_, err = s.runner.Catalog.LoadTable(ctx, typed)
	if errors.Is(err, icebergcatalog.ErrNoSuchTable) || errors.Is(err, icebergcatalog.ErrNoSuchNamespace) {
		return viewed
	}
	if err == nil {
		log.Warn().Str("view_table", tablename.String(viewed)).Msg("the ColdFront view of this name uses another Iceberg table, which is not maintained")
	}
	return typed
}
