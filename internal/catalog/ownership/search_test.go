package ownership_test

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
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/tablename"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// otherTablesFail is a catalog in which only one table can be loaded, or no namespace can be listed.
type otherTablesFail struct {
	*steptest.Catalog

	own              table.Identifier
	loadErr, walkErr error
}

func (f *otherTablesFail) LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error) {
	if f.loadErr != nil && !slices.Equal(ident, f.own) {
		return nil, fmt.Errorf("load table %s: %w", tablename.String(ident), f.loadErr)
	}
	return f.Catalog.LoadHeader(ctx, ident)
}

func (f *otherTablesFail) Walk(ctx context.Context, within func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	if f.walkErr != nil {
		return func(yield func(table.Identifier, error) bool) { yield(nil, f.walkErr) }
	}
	return f.Catalog.Walk(ctx, within)
}

func TestCatalogSearch_SecondNameHoldsTheTrash(t *testing.T) {
	for name, failing := range map[string]otherTablesFail{
		"load times out":         {loadErr: context.DeadlineExceeded},
		"load is unavailable":    {loadErr: rest.ErrServiceUnavailable},
		"listing is unavailable": {walkErr: rest.ErrServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.UseTrash()
			tbl := f.CreateExpirable(3)
			f.RegisterMetadata(table.Identifier{"other", "alias"}, tbl.MetadataLocation())
			f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			before := f.AllFiles()
			failing.Catalog, failing.own = f.Catalog, f.Ident
			f.Commit.Catalog = &failing

			rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Contains(t, rep.Notes[0], "to check for shared files")
			rep, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.Equal(t, 1, rep.Orphans.Deleted)

			// After the outage, the second name stops the purge, and everything can be put back.
			f.Commit.Catalog = f.Catalog
			f.AgeTrash(steptest.TenDays)
			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.ErrorContains(t, err, "other.alias")
			f.Commit.Catalog = &failing
			_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.ErrorContains(t, err, "compactor restore", "another outage does not hide it again")
			_, err = f.Apply(maintenance.RestoreOptions{AllRuns: true})
			require.NoError(t, err)
			require.Subset(t, f.AllFiles(), before)
		})
	}
}

// A table that can never be loaded must not stop the cleanup of every other table.
func TestCatalogSearch_SkipsUnusableTables(t *testing.T) {
	overwrite := func(old, replacement string) func(*steptest.Fixture, string) {
		return func(f *steptest.Fixture, path string) {
			document, err := os.ReadFile(path)
			require.NoError(f.T, err)
			require.Contains(f.T, string(document), old)
			require.NoError(f.T, os.WriteFile(path, []byte(strings.Replace(string(document), old, replacement, 1)), 0o600))
		}
	}
	for name, breakTable := range map[string]func(f *steptest.Fixture, metadataFile string){
		"missing metadata": func(f *steptest.Fixture, path string) { require.NoError(f.T, os.Remove(path)) },
		"invalid JSON":     overwrite("{", "?"),
		"another kind of storage": func(f *steptest.Fixture, _ string) {
			unreachable := &fs.PathError{Op: "open", Path: "s3://b/t/metadata/v1.metadata.json", Err: context.DeadlineExceeded}
			f.Commit.Catalog = &otherTablesFail{Catalog: f.Catalog, own: f.Ident, loadErr: unreachable}
		},
		"no permission": func(f *steptest.Fixture, _ string) {
			f.Commit.Catalog = &otherTablesFail{Catalog: f.Catalog, own: f.Ident, loadErr: rest.ErrForbidden}
		},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.CreateExpirable(3)
			breakTable(f, strings.TrimPrefix(f.CreateTable(table.Identifier{"other", "t"}).MetadataLocation(), "file://"))

			rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Positive(t, rep.Expire.Files.Deleted)
			require.Equal(t, []string{"1 other table could not be loaded to check for shared files, such as other.t"}, rep.Notes)
		})
	}
}

func TestCatalogSearch_LogsNoWarningsAboutOtherTables(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateExpirable(3)
	f.CreateTable(table.Identifier{"other", "t"}, steptest.WithProps("s3.endpoint", "http://localhost"))

	var log bytes.Buffer
	settings := catalog.Settings{Type: "sql", Name: "test", URI: "sqlite:" + f.Dir + "/catalog.db"}
	cat, err := registry.Open(t.Context(), catalog.Options{Catalog: settings, Log: zerolog.New(&log).Level(zerolog.WarnLevel)})
	require.NoError(t, err)
	defer func() { require.NoError(t, cat.Close()) }()
	f.Catalog.Catalog = cat

	_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
	require.NoError(t, err)
	require.Empty(t, log.String())

	_, err = cat.LoadTable(t.Context(), table.Identifier{"other", "t"})
	require.NoError(t, err)
	require.Contains(t, log.String(), "ignoring storage setting")
}

func TestCatalogSearch_OutageStopsDiscard(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreateWithFiles(2)
	ahead := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2).MetadataLocation()
	f.RegisterMetadata(table.Identifier{"other", "alias"}, ahead)
	f.Commit.Catalog = &otherTablesFail{Catalog: f.Catalog, own: f.Ident, loadErr: rest.ErrServiceUnavailable}

	_, err := f.Apply(maintenance.RepairOptions{DiscardCommits: []string{ahead}})
	require.ErrorContains(t, err, "other.alias is unavailable")
	require.Empty(t, f.TrashFiles())
}
