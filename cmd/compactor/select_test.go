package main

import (
	"database/sql"
	"errors"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func itoa[N int | int64](n N) string { return strconv.FormatInt(int64(n), 10) }

func writeTextFile(t *testing.T, path, content string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(content), 0o600))
}

func TestSelect_NamesAndGlobs(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t, "sales.orders", "sales.items", "sales.eu.orders", "hr.people", `hr."odd.name"`, `hr."star*"`, `sales."5"" pipe"`)
	f := &fixture{t: t, env: map[string]string{}, config: config}

	for _, c := range []struct {
		args    []string
		want    []string // nil if the command line is invalid
		wantErr string
	}{
		{args: []string{"sales.orders"}, want: []string{"sales.orders"}},
		{args: []string{"sales.*"}, want: []string{`sales."5"" pipe"`, "sales.eu.orders", "sales.items", "sales.orders"}},
		{args: []string{"sales.?????s"}, want: []string{"sales.orders"}},
		{args: []string{"*.orders", "sales.orders"}, want: []string{"sales.eu.orders", "sales.orders"}},
		{args: []string{"sales.eu.*"}, want: []string{"sales.eu.orders"}},
		{args: []string{"[gh]r.p*"}, want: []string{"hr.people"}},
		{args: []string{`hr."star*"`}, want: []string{`hr."star*"`}},
		{args: []string{`hr."odd.name"`, "hr.odd*"}, want: []string{`hr."odd.name"`}},
		{args: []string{"--all", "--exclude", "sales.*"}, want: []string{`hr."odd.name"`, `hr."star*"`, "hr.people"}},
		{args: []string{"--exclude", "*.orders", "--exclude", "hr.*", "--exclude", `sales."5"" pipe"`, "--all"}, want: []string{"sales.items"}},
		{args: []string{"--all"}, want: []string{`hr."odd.name"`, `hr."star*"`, "hr.people", `sales."5"" pipe"`, "sales.eu.orders", "sales.items", "sales.orders"}},
		{args: []string{"sales.*", "nowhere.*"}, wantErr: `"nowhere.*" matches no table`},
		{args: []string{"sales.*", "--exclude", "sales.*"}, wantErr: "--exclude leaves no table"},
		{args: []string{"--all", "--exclude", "*"}, wantErr: "--exclude leaves no table"},
		{args: []string{"sales.*", "nowhere.*", "--exclude", "hr.*"}, wantErr: `"nowhere.*" matches no table`},
		{args: []string{"--all", "sales.orders"}, wantErr: "--all cannot be combined with a table name"},
		{args: []string{"sales.[a"}, wantErr: "is not a glob"},
		{args: []string{"--all", "--exclude", "sales.[a"}, wantErr: "--exclude: "},
		{args: []string{"sales..*"}, wantErr: "an empty name"},
		{args: []string{"orders"}, wantErr: "has no namespace"},
		{args: []string{}, wantErr: "or use a glob or --all"},
		{args: []string{"--all", "--parallel", "0"}, wantErr: "--parallel 0: use 1 or more"},
		{args: []string{"--all", "--max-duration", "0s"}, wantErr: "--max-duration"},
		{args: []string{"--all", "--rate-limit", "-1"}, wantErr: "--rate-limit -1"},
		{args: []string{"--all", "--bandwidth", "1"}, wantErr: "--bandwidth \"1\": use 1MiB or more"},
		{args: []string{"--all", "--bandwidth", "fast"}, wantErr: "--bandwidth: \"fast\""},
	} {
		r := f.compactor(append([]string{"expire", "--config", config, "-o", "json"}, c.args...)...)
		if c.want == nil {
			require.Equal(t, 2, r.code, "%v: %s", c.args, r.stderr)
			require.Contains(t, r.stderr, c.wantErr, "%v", c.args)
			continue
		}
		require.Equal(t, 0, r.code, "%v: %s", c.args, r.stderr)
		require.Equal(t, c.want, slices.Sorted(maps.Keys(r.multiTableReport(t).exitCodes())), "%v", c.args)
	}
}

// Without a warning, a misspelled glob would silently exclude nothing.
func TestSelect_WarnsAboutUnmatchedGlobs(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t, "sales.orders", "hr.people", "hr.pay")
	content, err := os.ReadFile(config)
	require.NoError(t, err)
	writeTextFile(t, config, string(content)+"tables:\n- {match: slaes.*, disabled: true}\n- {match: hr.pay, disabled: true}\n- {match: sales.*, disabled: true}\n")
	f := &fixture{t: t, env: map[string]string{}}

	r := f.compactor("expire", "--config", config, "--all", "--exclude", "hr.*", "--exclude", "sales.oders")
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, 2, strings.Count(r.stderr, "matches no table"), r.stderr)
	require.Contains(t, r.stderr, `"glob":"sales.oders"`)
	require.Contains(t, r.stderr, `"glob":"slaes.*","origin":"file `+config+`:4"`)

	r = f.compactor("expire", "--config", config, "s*")
	require.Equal(t, 1, strings.Count(r.stderr, "matches no table"), r.stderr)
	require.NotContains(t, f.compactor("expire", "--config", config, "hr.*").stderr, "matches no table")
}

// withPolicies returns a fixture whose configuration is a copy of config with further sections.
func withPolicies(t *testing.T, config, sections string) *fixture {
	t.Helper()
	content, err := os.ReadFile(config)
	require.NoError(t, err)
	path := filepath.Join(t.TempDir(), "compactor.yaml")
	writeTextFile(t, path, string(content)+sections)
	return &fixture{t: t, config: path, env: map[string]string{"COMPACTOR_CONFIG": path}}
}

func TestSelect_AdviceForOneNameKeepsTheHistory(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	ctx := storetest.Context(t.Context(), cat.Store())
	ident := table.Identifier{"hr", "people"}
	tabletest.Create(ctx, t, cat.Client(), ident, tabletest.Schema())
	tbl, err := cat.LoadTable(ctx, ident)
	require.NoError(t, err)
	tbl = tabletest.AppendFiles(t, tbl, 2, 1)
	runWith := func(pattern string) execution {
		policies := "defaults: {expire: {older_than: 0s}}\ntables: [{match: '" + pattern + "', expire: {older_than: 90d}}]"
		return withPolicies(t, config, policies).compactor("expire", "--all")
	}

	for name, advice := range map[string]string{"people": "NAMESPACE.people for a table", "hr": "hr.* for a namespace"} {
		rejected := runWith(name)
		require.Equal(t, 2, rejected.code)
		require.Contains(t, rejected.stderr, advice)

		followed := runWith(strings.Replace(strings.Fields(advice)[0], "NAMESPACE", "hr", 1))
		require.Zero(t, followed.code, followed.stderr)
		require.NoError(t, tbl.Refresh(ctx))
		require.Len(t, tbl.Metadata().Snapshots(), 2)
	}
}

func TestSelect_RejectsNamespacePatterns(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	for _, ignoresCase := range []bool{false, true} {
		config, cat := newEmbeddedCatalog(t)
		invalid := []string{"sales", `"sales"`, "sales.", "SALES", "sales.eu", `sales."eu"`, "sales.eu."}
		valid := []string{"sales.eu.de", "sales.dropped", "future.t", "sales*", "sales.eu*", "*.eu"}
		if ignoresCase {
			makeCaseInsensitive(t, config)
			invalid = append(invalid, "Sales.EU")
		} else {
			valid = append(valid, "Sales.EU")
		}
		ctx := storetest.Context(t.Context(), cat.Store())
		for _, name := range []string{"hr.people", "sales.items", "sales.eu.de", "sales.eu.de.orders"} {
			tabletest.Create(ctx, t, cat.Client(), strings.Split(name, "."), tabletest.Schema())
		}
		tbl, err := cat.LoadTable(ctx, table.Identifier{"sales", "eu", "de", "orders"})
		require.NoError(t, err)
		tbl = tabletest.AppendFiles(t, tbl, 2, 1)

		expireWith := func(pattern string) (results []execution) {
			for _, tables := range []string{"--all", "hr.* sales.eu.de.*", "hr.people sales.eu.de.orders"} {
				args := strings.Fields("expire --older-than 0 " + tables)
				results = append(results,
					withPolicies(t, config, "tables: [{match: '"+pattern+"', disabled: true}]").compactor(args...),
					withPolicies(t, config, "").compactor(append(args, "--exclude", pattern)...))
			}
			return results
		}

		for _, pattern := range invalid {
			for _, r := range expireWith(pattern) {
				require.Equal(t, 2, r.code, "%s: %s", pattern, r.stderr)
				require.Contains(t, r.stderr, " "+strings.TrimSuffix(pattern, ".")+".* for ")
			}
		}
		require.NoError(t, tbl.Refresh(ctx))
		require.Len(t, tbl.Metadata().Snapshots(), 2)
		require.Contains(t, withPolicies(t, config, "tables: [{match: sales.eu}]").compactor("doctor").stdout, "correct the entry")

		for _, pattern := range valid {
			for _, r := range expireWith(pattern) {
				require.Zero(t, r.code, "%s: %s", pattern, r.stderr)
			}
		}
		require.NoError(t, tbl.Refresh(ctx))
		require.Len(t, tbl.Metadata().Snapshots(), 1)
	}
}

func TestSelect_QuietExpirationWarnsAboutUnmatchedGlobs(t *testing.T) {
	t.Parallel()
	config, tbl := sampleTable(t, "hr.people", "scratch.a")
	f := withPolicies(t, config, "tables: [{match: wetched.*, expire: {older_than: 90d}}, {match: hr.*, disabled: true}]")
	warnings := func(command string) int {
		r := f.compactor(strings.Fields(command + " --all --quiet --exclude scrotch.*")...)
		require.Zero(t, r.code, r.stderr)
		return strings.Count(r.stderr, "matches no table")
	}

	for command, want := range map[string]int{
		"run --expire": 2, "expire": 2, "expire --log-level warn": 2, "expire --log-level error": 0, "run": 0, "compact": 0,
	} {
		require.Equal(t, want, warnings(command), command)
	}
	require.NoError(t, tbl.Refresh(t.Context()))
	setProps(t, tbl, "compactor.expire.enabled", "true")
	require.Equal(t, 1, warnings("run"), "only that table expires")

	r := withPolicies(t, config, "tables: [{match: '*', expire: {older_than: 90d}}]").compactor("run", "--all", "--quiet", "--expire", "--exclude", "scratch.*")
	require.Empty(t, r.stdout+r.stderr)
}

// makeCaseInsensitive makes name lookups in an empty embedded catalog case-insensitive.
func makeCaseInsensitive(t *testing.T, config string) {
	t.Helper()
	db, err := sql.Open(sqliteshim.ShimName, "file:"+filepath.Join(filepath.Dir(config), "catalog.db"))
	require.NoError(t, err)
	_, err = db.ExecContext(t.Context(), `DROP TABLE iceberg_tables; DROP TABLE iceberg_namespace_properties;
CREATE TABLE iceberg_tables (catalog_name TEXT, table_namespace TEXT COLLATE NOCASE, table_name TEXT COLLATE NOCASE, iceberg_type TEXT,
 metadata_location TEXT, previous_metadata_location TEXT, PRIMARY KEY (catalog_name, table_namespace, table_name));
CREATE TABLE iceberg_namespace_properties (catalog_name TEXT, namespace TEXT COLLATE NOCASE, property_key TEXT, property_value TEXT,
 PRIMARY KEY (catalog_name, namespace, property_key))`)
	require.NoError(t, errors.Join(err, db.Close()))
}

// In a case-insensitive catalog such as Lakekeeper, all spellings of a table name share one claim
// and one policy.
func TestSelect_CaseInsensitiveCatalog(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	makeCaseInsensitive(t, config)
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), table.Identifier{"sales", "Orders"}, tabletest.Schema())
	tbl, err := cat.LoadTable(t.Context(), table.Identifier{"sales", "Orders"})
	require.NoError(t, err)
	tabletest.AppendFilesInOneCommit(t, tbl, 6, 2)

	f := &fixture{t: t, env: map[string]string{}}
	const key = `\"sales\".\"Orders\"`
	spellings := []string{"sales.Orders", "sales.orders", "SALES.ORDERS"}
	for _, spelling := range spellings {
		r := f.compactor("claim", "status", "--config", config, "-o", "json", spelling)
		require.Contains(t, r.stdout, key, "%s: %s", spelling, r.stderr)
	}

	r := f.compactor("compact", "--config", config, "--log-level", "debug", "SALES.ORDERS")
	require.Equal(t, 0, r.code, r.stderr)
	require.Contains(t, r.stderr, key)

	content, err := os.ReadFile(config)
	require.NoError(t, err)
	for _, match := range spellings {
		writeTextFile(t, config, string(content)+"tables: [{match: "+match+", disabled: true}]\n")
		for _, spelling := range append(spellings, "sales.*", "SALES.*", "*.ord?RS") {
			r := f.compactor("expire", "--config", config, "-o", "json", spelling)
			require.Equal(t, "table disabled by the configuration or the compactor.disabled property", r.step(t).Reason, "%s for %s: %s", spelling, match, r.stderr)
		}
	}

	r = f.compactor("expire", "--config", config, "--exclude", "Sales.Orders", "sales.*")
	require.Contains(t, r.stderr, "--exclude leaves no table")
}

func TestSelect_GlobsKeepCaseIfCatalogDoes(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), table.Identifier{"sales", "Orders"}, tabletest.Schema())

	r := (&fixture{t: t}).compactor("expire", "--config", config, "SALES.*")
	require.Contains(t, r.stderr, "matches no table")
}

func TestSelect_EmptyCatalogIsError(t *testing.T) {
	t.Parallel()
	config, _ := newEmbeddedCatalog(t)
	f := &fixture{t: t, env: map[string]string{}}

	r := f.compactor("run", "--config", config, "--all")
	require.Equal(t, 2, r.code)
	require.Contains(t, r.stderr, "the catalog has no tables")
}
