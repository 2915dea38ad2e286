package ownership_test

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/backoff"
	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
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
		"storage times out":      {loadErr: &fs.PathError{Op: "open", Path: "file:///t/metadata/v1.metadata.json", Err: context.DeadlineExceeded}},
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
			require.ErrorContains(t, err, "compactor restore")
			f.Commit.Catalog = &failing
			f.AgeTrash(3 * steptest.TenDays)
			rep, err = f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Contains(t, rep.Notes[0], "a table has recently needed files of the trash", "another outage does not hide it again")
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

// A table that never loads must not block the repair, so the trash protects an entry that an outage has hidden.
func TestCatalogSearch_DiscardDuringAnOutageCanBeUndone(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.UseTrash()
	f.CreateWithFiles(2)
	ahead := tabletest.AppendFiles(t, f.InSecondCatalog().Load(), 1, 2).MetadataLocation()
	f.RegisterMetadata(table.Identifier{"other", "alias"}, ahead)
	f.Commit.Catalog = &otherTablesFail{Catalog: f.Catalog, own: f.Ident, loadErr: rest.ErrServiceUnavailable}

	rep, err := f.Apply(maintenance.RepairOptions{DiscardCommits: []string{ahead}})
	require.NoError(t, err)
	require.Contains(t, rep.Notes[0], "other.alias")

	f.Commit.Catalog = f.Catalog
	f.AgeTrash(3 * steptest.TenDays)
	_, err = f.Apply(maintenance.ExpireOptions{RetainLast: 10})
	require.ErrorContains(t, err, "the only copy of the metadata file of table other.alias")
	_, err = f.Apply(maintenance.RestoreOptions{AllRuns: true})
	require.NoError(t, err)
	require.FileExists(t, strings.TrimPrefix(ahead, "file://"))
}

// fakeCatalog lists any number of unrelated tables, followed by one that matters.
type fakeCatalog struct {
	names []string
	other *table.Table

	emptyNamespaces int // how many namespaces without tables a walk visits first

	walkErr, loadErr, entryErr error // loadErr does not apply to headers.
	beforeHeader               func(ctx context.Context)
}

func numbered(format string, n int) (names []string) {
	for i := range n {
		names = append(names, fmt.Sprintf(format, i))
	}
	return names
}

func (*fakeCatalog) IsMetastore() bool { return false }

func (c *fakeCatalog) EntryID(_ context.Context, ident table.Identifier) (string, error) {
	if c.entryErr != nil {
		return "", c.entryErr
	}
	return tablename.String(ident), nil
}

func (c *fakeCatalog) LoadTable(context.Context, table.Identifier) (*table.Table, error) {
	return c.other, c.loadErr
}

func (c *fakeCatalog) LoadHeader(ctx context.Context, ident table.Identifier) (*metadatafile.Header, error) {
	if c.beforeHeader != nil {
		c.beforeHeader(ctx)
	}
	if slices.Equal(ident, c.other.Identifier()) {
		return metadatafile.HeaderOf(c.other), ctx.Err()
	}
	return &metadatafile.Header{Location: "s3://b/" + tablename.String(ident)}, ctx.Err()
}

func (c *fakeCatalog) ListTables(ctx context.Context, namespace table.Identifier) iter.Seq2[table.Identifier, error] {
	return c.list(ctx.Err(), func(other table.Identifier) bool { return slices.Equal(other, namespace) })
}

func (c *fakeCatalog) Walk(ctx context.Context, within func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	for _, name := range numbered("empty%d", c.emptyNamespaces) {
		within(table.Identifier{name})
	}
	return c.list(cmp.Or(ctx.Err(), c.walkErr), within)
}

func (c *fakeCatalog) list(err error, within func(table.Identifier) bool) iter.Seq2[table.Identifier, error] {
	return func(yield func(table.Identifier, error) bool) {
		if err != nil {
			yield(nil, err)
			return
		}
		names := slices.Clone(c.names)
		if c.other != nil {
			names = append(names, tablename.Of(c.other))
		}
		isWithin := map[string]bool{}
		for _, name := range names {
			ident := strings.Split(name, ".")
			if _, asked := isWithin[ident[0]]; !asked {
				isWithin[ident[0]] = within(ident[:1])
			}
			if isWithin[ident[0]] && !yield(ident, nil) {
				return
			}
		}
	}
}

func TestIndex_OmitsOneSpellingOfTheTable(t *testing.T) {
	t.Parallel()
	l, same := newLake(t), committed(1, "a")
	lower, upper := l.table("ns.events", same), l.table("ns.EVENTS", same)

	found, err := new(ownership.Index).Search(t.Context(), &fakeCatalog{other: upper}, lower, ownership.Complete)
	require.NoError(t, err)
	require.Empty(t, found.SecondName, "the catalog ignores case")

	found, err = new(ownership.Index).Search(t.Context(), &fakeCatalog{names: []string{"ns.events"}, other: upper}, lower, ownership.Complete)
	require.NoError(t, err)
	require.Equal(t, "ns.EVENTS", found.SecondName)
}

// If a search misses the second name of ns.events, a step deletes files that the other entry needs.
func TestIndex_FindsSecondName(t *testing.T) {
	t.Parallel()
	l, same := newLake(t), committed(1, "a")
	copied := same.storedAs("u/metadata/00001-a.metadata.json").locatedIn("u")
	moved := committed(2, "b", same).storedAs("u/metadata/00002-b.metadata.json").locatedIn("u")
	own, far := l.table("ns.events", same), l.table("zz.zz", same)
	siblings, namespaces := numbered("ns.a%d", 300), numbered("a%d.t", 100)

	search := func(t *testing.T, idx *ownership.Index, cat *fakeCatalog, tbl *table.Table, scope ownership.Scope) *ownership.Neighbors {
		t.Helper()
		found, err := idx.Search(t.Context(), cat, tbl, scope)
		require.NoError(t, err)
		return found
	}

	for name, cat := range map[string]*fakeCatalog{
		"the last of 150 tables":                   {names: numbered("aa.a%d", 150), other: far},
		"a longer name in a large namespace":       {names: siblings, other: l.table("ns.events_old", same)},
		"a shorter name in a large namespace":      {names: siblings, other: l.table("ns.event", same)},
		"the same name in another namespace":       {names: siblings, other: l.table("zz.events", same)},
		"a sibling in a large catalog":             {names: numbered("aa.events%d", 300), other: l.table("ns.zz", same)},
		"a sibling among many empty namespaces":    {emptyNamespaces: 150, other: l.table("ns.zz", same)},
		"early in a namespace too large to list":   {names: append([]string{"ns.events_old"}, numbered("ns.a%d", 24_000)...), other: l.table("ns.events_old", same)},
		"moved, with its history still here":       {other: l.table("ns.zz", moved)},
		"moved, and unavailable for a closer look": {other: l.table("ns.zz", moved), loadErr: rest.ErrServiceUnavailable},
		"forbidden for a closer look":              {other: far, loadErr: rest.ErrForbidden},
		"not known to be a link":                   {other: far, entryErr: rest.ErrServiceUnavailable},
	} {
		t.Run(name, func(t *testing.T) {
			require.Equal(t, tablename.Of(cat.other), search(t, &ownership.Index{}, cat, own, ownership.Nearest).SecondName)
		})
	}

	t.Run("a copy that shares no files is none", func(t *testing.T) {
		require.Empty(t, search(t, &ownership.Index{}, &fakeCatalog{other: l.table("ns.zz", copied)}, own, ownership.Nearest).SecondName)
	})

	t.Run("without a UUID", func(t *testing.T) {
		v := same.with(object{"table-uuid": nil})
		require.Equal(t, "ns.zz", search(t, &ownership.Index{}, &fakeCatalog{other: l.table("ns.zz", v)}, l.table("ns.events", v), ownership.Nearest).SecondName)
	})

	t.Run("beyond the limits", func(t *testing.T) {
		for _, names := range [][]string{siblings, namespaces} {
			idx, cat := &ownership.Index{}, &fakeCatalog{names: names, other: far}
			require.NotEmpty(t, search(t, idx, cat, own, ownership.Nearest).Gaps)
			require.Equal(t, "zz.zz", search(t, idx, cat, own, ownership.Complete).SecondName)
		}
	})

	t.Run("beyond the limits, but loaded earlier in the run", func(t *testing.T) {
		idx := &ownership.Index{}
		idx.Add(far)
		require.Equal(t, "zz.zz", search(t, idx, &fakeCatalog{names: siblings, other: far}, own, ownership.Nearest).SecondName)
	})

	t.Run("beyond the time limit", func(t *testing.T) {
		synctest.Test(t, func(t *testing.T) {
			cat := &fakeCatalog{names: siblings, other: far, beforeHeader: func(ctx context.Context) { _ = backoff.Wait(ctx, time.Second) }}
			require.Equal(t, "zz.zz", search(t, &ownership.Index{}, cat, own, ownership.Complete).SecondName)

			require.Empty(t, search(t, &ownership.Index{}, cat, own, ownership.Nearest).Doubt, "the limit on requests is no failure")
			cat.names = siblings[:200]
			require.Contains(t, search(t, &ownership.Index{}, cat, own, ownership.Nearest).Doubt, "too slow")
		})
	})

	t.Run("namespaces may not be listed", func(t *testing.T) {
		idx, cat := &ownership.Index{}, &fakeCatalog{other: l.table("ns.zz", same), walkErr: rest.ErrForbidden}
		search(t, idx, cat, l.table("earlier.t", copied), ownership.Nearest)
		require.Equal(t, "ns.zz", search(t, idx, cat, own, ownership.Nearest).SecondName)
	})

	// The index outlives the step whose time ran out.
	for name, whileListing := range map[string]bool{"after a canceled listing": true, "after a canceled load": false} {
		t.Run(name, func(t *testing.T) {
			ctx, cancel := context.WithCancel(t.Context())
			defer cancel()
			if whileListing {
				cancel()
			}
			idx, cat := &ownership.Index{}, &fakeCatalog{other: far, beforeHeader: func(context.Context) { cancel() }}
			_, err := idx.Search(ctx, cat, own, ownership.Nearest)
			require.ErrorIs(t, err, context.Canceled)
			require.Equal(t, "zz.zz", search(t, idx, cat, own, ownership.Nearest).SecondName)
		})
	}
}

// Only the table itself, under another name, is no guest. The files of any other table must be kept.
func TestNeighbors_GuestsThatResembleTheTable(t *testing.T) {
	t.Parallel()
	l, v := newLake(t), committed(1, "a")
	withoutUUID := v.with(object{"table-uuid": nil})
	for name, c := range map[string]struct{ own, guest version }{
		"the same UUID in another location":  {v, v.locatedIn("u").withPath(table.WriteDataPathKey, "t/data")},
		"the same location without any UUID": {withoutUUID, withoutUUID},
	} {
		own := l.table("ns.events", c.own)
		found, err := new(ownership.Index).Search(t.Context(), &fakeCatalog{other: l.table("ns.guest", c.guest)}, own, ownership.Nearest)
		require.NoError(t, err)
		require.NotEmpty(t, found.Guests(own, []string{own.Location()}), name)
	}
}

// The operator would be advised to permit deletes in a directory that has no owner.
func TestOwnerOf_WritePathOfAnotherTable(t *testing.T) {
	t.Parallel()
	l := newLake(t)
	own, other := l.table("ns.events", committed(1, "a")), committed(1, "b").with(otherUUID).locatedIn("u").withPath(table.WriteDataPathKey, "shared/u")
	checker := newChecker(own, ownership.Options{Catalog: &fakeCatalog{other: l.table("ns.other", other)}})
	for dir, want := range map[string]string{"shared/u/day=1": "ns.other", "shared": "ns.other", "shared/v": ""} {
		owner, err := checker.OwnerOf(t.Context(), own, l.root+dir)
		require.NoError(t, err)
		require.Equal(t, want, owner, dir)
	}
}
