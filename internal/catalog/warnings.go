package catalog

import (
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/store"
	"compactor/internal/tablename"
)

// warnIgnoredProperties logs each storage setting that has no effect, once. Values may be secret and are not logged.
func (c *Catalog) warnIgnoredProperties(ctx context.Context, ident table.Identifier, tableProps, config map[string]string) {
	if ctx.Value(withoutWarningsKey{}) != nil {
		return
	}

	firstTime := func(scope, name string) bool {
		_, seen := c.warned.LoadOrStore([2]string{scope, name}, true)
		return !seen
	}

	for _, name := range slices.Sorted(maps.Keys(config)) {
		if advice, unsupported := store.UnsupportedProperty(name, config[name]); unsupported && firstTime("", name) {
			c.log.Warn().Str("property", name).Str("advice", advice).Msg("ignoring unsupported FileIO property")
		}
	}

	tableName := tablename.String(ident)
	for _, name := range slices.Sorted(maps.Keys(tableProps)) {
		family, _, _ := strings.Cut(name, ".")
		isStorageSetting := slices.Contains([]string{"s3", "gcs", "adls", "signer", "client", "http-client"}, family)
		if isStorageSetting && config[name] != tableProps[name] && firstTime(tableName, name) {
			c.log.Warn().Str("table", tableName).Str("property", name).
				Msg("ignoring storage setting in table properties; set it in catalog.properties if you trust it")
		}
	}
}

type withoutWarningsKey struct{}

// WithoutWarnings returns a context for loading tables that the caller does not maintain. LoadTable
// then logs nothing about their properties.
func WithoutWarnings(ctx context.Context) context.Context {
	return context.WithValue(ctx, withoutWarningsKey{}, true)
}
