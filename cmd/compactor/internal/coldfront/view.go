package coldfront

import (
	"context"
	"errors"
	"slices"
	"strings"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/cmd/compactor/internal/session"
	"compactor/internal/tablename"
	"compactor/pkg/claim"
)

// resolveView returns the Iceberg table for the value of --table. As in ColdFront's
// compactor, the value is an Iceberg name. If there is no such table, it may name a view whose table
// has another name, because the table was adopted or the view was renamed.
func resolveView(ctx context.Context, s *session.Session, typed table.Identifier) table.Identifier {
	if s.Config.Claim.Postgres == "" {
		return typed
	}
	log := s.Log.With().Str("table", tablename.String(typed)).Logger()
	key, found, err := claim.FindColdFrontView(ctx, s.Config.Claim.Postgres.Reveal(), typed[0], typed[1])
	if err != nil { // A dry run may have no access to the registry. Other runs have already checked it.
		log.Debug().Err(err).Msg("cannot check whether the name is a ColdFront view")
	}
	viewed := slices.Concat(key.Namespace, []string{key.Table})
	if !found || strings.EqualFold(tablename.String(viewed), tablename.String(typed)) {
		return typed
	}

	_, err = s.Runner.Catalog.LoadTable(ctx, typed)
	if errors.Is(err, icebergcatalog.ErrNoSuchTable) || errors.Is(err, icebergcatalog.ErrNoSuchNamespace) {
		return viewed
	}
	if err == nil {
		log.Warn().Str("view_table", tablename.String(viewed)).Msg("the ColdFront view of this name uses another Iceberg table, which is not maintained")
	}
	return typed
}
