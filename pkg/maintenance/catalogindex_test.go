package maintenance

import (
	"bytes"
	"context"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
)

// otherTablesFail is a catalog in which only one table can be loaded, or no namespace can be listed.
type otherTablesFail struct {
	*hookedCatalog

	own              table.Identifier
	loadErr, walkErr error
}

func (c *otherTablesFail) LoadTable(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if c.loadErr != nil && !slices.Equal(ident, c.own) {
		return nil, fmt.Errorf("load table %s: %w", identString(ident), c.loadErr)
	}
	return c.hookedCatalog.LoadTable(ctx, ident)
}

func (c *otherTablesFail) Walk(ctx context.Context, within func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	if c.walkErr != nil {
		return func(yield func(table.Identifier, error) bool) { yield(nil, c.walkErr) }
	}
	return c.hookedCatalog.Walk(ctx, within)
}

func TestCatalogSearch_FailureIsNotEvidence(t *testing.T) {
	for name, failing := range map[string]otherTablesFail{
		"load times out":         {loadErr: context.DeadlineExceeded},
		"load is unavailable":    {loadErr: rest.ErrServiceUnavailable},
		"listing is unavailable": {walkErr: rest.ErrServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			tbl := f.createExpirable(3)
			f.registerMetadata(table.Identifier{"other", "alias"}, tbl.MetadataLocation())
			f.writeOrphan(tbl.Location(), "data/stray.parquet", tenDays)
			before := f.allFiles()
			failing.hookedCatalog, failing.own = f.cat, f.ident
			f.maintainer.Catalog, f.maintainer.CatalogIndex = &failing, &CatalogIndex{}

			_, err := f.expire(ExpireOptions{RetainLast: 1})
			require.ErrorContains(t, err, "cannot rule out")
			_, err = f.removeOrphans(OrphanOptions{})
			require.ErrorContains(t, err, "cannot rule out")
			f.requireDeleted(before)

			// The failure is not cached.
			failing.loadErr, failing.walkErr = nil, nil
			f.requireDeletesRejected(f, "other.alias")
		})
	}
}

// A table that can never be loaded must not stop the cleanup of every other table.
func TestCatalogSearch_SkipsUnusableTables(t *testing.T) {
	overwrite := func(old, replacement string) func(*fixture, string) {
		return func(f *fixture, path string) {
			document, err := os.ReadFile(path)
			require.NoError(f.t, err)
			require.Contains(f.t, string(document), old)
			require.NoError(f.t, os.WriteFile(path, []byte(strings.Replace(string(document), old, replacement, 1)), 0o600))
		}
	}
	for name, breakTable := range map[string]func(f *fixture, metadataFile string){
		"missing metadata": func(f *fixture, path string) { require.NoError(f.t, os.Remove(path)) },
		"invalid JSON":     overwrite("{", "?"),
		"unknown type":     overwrite(`"long"`, `"quaternion"`),
		"newer format":     overwrite(`"format-version":2`, `"format-version":9`),
		"another kind of storage": func(f *fixture, _ string) {
			unreachable := &fs.PathError{Op: "open", Path: "s3://b/t/metadata/v1.metadata.json", Err: context.DeadlineExceeded}
			f.maintainer.Catalog = &otherTablesFail{hookedCatalog: f.cat, own: f.ident, loadErr: unreachable}
		},
		"no permission": func(f *fixture, _ string) {
			f.maintainer.Catalog = &otherTablesFail{hookedCatalog: f.cat, own: f.ident, loadErr: rest.ErrForbidden}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := newFixture(t, fixtureOptions{})
			f.createExpirable(3)
			breakTable(f, strings.TrimPrefix(f.createTable(table.Identifier{"other", "t"}).MetadataLocation(), "file://"))

			rep, err := f.expire(ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Positive(t, rep.Expire.Files.Deleted)
			require.Equal(t, []string{"1 other table could not be loaded to check for shared files, such as other.t"}, rep.Notes)
		})
	}
}

func TestCatalogSearch_LogsNoWarningsAboutOtherTables(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createExpirable(3)
	f.createTable(table.Identifier{"other", "t"}, withProps("s3.endpoint", "http://localhost"))

	var log bytes.Buffer
	settings := catalog.Settings{Type: "sql", Name: "test", URI: "sqlite:" + f.dir + "/catalog.db"}
	cat, err := registry.Open(t.Context(), catalog.Options{Catalog: settings, Log: zerolog.New(&log).Level(zerolog.WarnLevel)})
	require.NoError(t, err)
	defer func() { require.NoError(t, cat.Close()) }()
	f.cat.Catalog = cat

	_, err = f.expire(ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Empty(t, log.String())

	_, err = cat.LoadTable(t.Context(), table.Identifier{"other", "t"})
	require.NoError(t, err)
	require.Contains(t, log.String(), "ignoring storage setting")
}

func TestWithoutTable_RemovesOneSpelling(t *testing.T) {
	lower, upper := table.Identifier{"db", "t"}, table.Identifier{"db", "T"}
	require.Equal(t, []table.Identifier{upper}, withoutTable([]table.Identifier{upper, lower}, lower))
	require.Empty(t, withoutTable([]table.Identifier{upper}, lower), "the catalog ignores case")
}
