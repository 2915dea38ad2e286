package main

import (
	"context"
	"encoding/json"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// filesPerTable is the initial number of small files in each table of a multiTableFixture.
const filesPerTable = 6

// multiTableFixture is a fixture with many small tables in five namespaces, one of which is nested.
type multiTableFixture struct {
	*fixture
	idents []table.Identifier
	rows   map[string][]string
}

func newMultiTableFixture(t *testing.T, tables int) *multiTableFixture {
	t.Helper()
	f := &multiTableFixture{fixture: newFixture(t), rows: map[string][]string{}}
	root := f.lake.Namespace
	namespaces := []table.Identifier{{root}, {root, "deep"}, {root + "_b"}, {root + "_c"}, {root + "_d"}}
	for i := range tables {
		f.idents = append(f.idents, append(slices.Clone(namespaces[i%len(namespaces)]), fmt.Sprintf("t%03d", i)))
	}

	var mu sync.Mutex
	var group errgroup.Group
	group.SetLimit(8)
	for _, ns := range namespaces { // Sequential, because the second is nested in the first.
		require.NoError(t, f.directCatalog.Client().CreateNamespace(storetest.Context(context.Background(), f.directCatalog.Store()), ns, nil))
	}

	for i, ident := range f.idents {
		group.Go(func() error {
			var opts []icebergcatalog.CreateTableOpt
			if i == skippedTable {
				opts = append(opts, props("coldfront.sort-key", "no_such_column"))
			}
			tbl := tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), t, f.directCatalog.Client(), ident, tabletest.Schema(), opts...)
			tbl, err := f.directCatalog.LoadTable(context.Background(), tbl.Identifier())
			if err != nil {
				return err
			}
			rows := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, tbl, filesPerTable, i+1))

			mu.Lock()
			defer mu.Unlock()
			f.rows[strings.Join(ident, ".")] = rows
			return nil
		})
	}
	require.NoError(t, group.Wait())
	return f
}

// Indexes of the tables that are broken on purpose.
const (
	skippedTable = 3
	missingTable = 7
	heldTable    = 11
)

func (f *multiTableFixture) nameOf(i int) string { return strings.Join(f.idents[i], ".") }

// glob returns a pattern that matches only the fixture's tables.
func (f *multiTableFixture) glob() string { return f.lake.Namespace + "*" }

// multiTableDoc holds the fields of a multi-table JSON report that tests check.
type multiTableDoc struct {
	ExitCode int `json:"exit_code"`
	Tables   []struct {
		Table    string         `json:"table"`
		Status   outcome.Status `json:"status"`
		ExitCode int            `json:"exit_code"`
		Error    string         `json:"error"`
		Reason   string         `json:"reason"`
		Steps    []stepDoc      `json:"steps"`
	} `json:"tables"`
}

func (e execution) multiTableReport(t *testing.T) multiTableDoc {
	t.Helper()
	var doc multiTableDoc
	require.NoError(t, json.Unmarshal([]byte(e.stdout), &doc), "stdout: %s\nstderr: %s", e.stdout, e.stderr)
	requireValidReport(t, e.stdout)
	return doc
}

func (d multiTableDoc) exitCodes() map[string]int {
	out := map[string]int{}
	for _, t := range d.Tables {
		out[t.Table] = t.ExitCode
	}
	return out
}

// holdClaim acquires the claim on table i as another writer and returns a function that releases
// it.
func (f *multiTableFixture) holdClaim(i int) (release func()) {
	f.t.Helper()
	ident := f.idents[i]
	key := claim.Key{Realm: f.realm(), Namespace: ident[:len(ident)-1], Table: ident[len(ident)-1]}
	held, err := f.openClaimer().Acquire(context.Background(), key, claim.AcquireOptions{})
	require.NoError(f.t, err)
	return func() { require.NoError(f.t, held.Release(context.Background())) }
}

// deleteMetadata deletes the metadata file and current manifest list of table i.
func (f *multiTableFixture) deleteMetadata(i int) {
	f.t.Helper()
	tbl, err := f.directCatalog.LoadTable(context.Background(), f.idents[i])
	require.NoError(f.t, err)
	fio, err := tbl.FS(context.Background())
	require.NoError(f.t, err)
	require.NoError(f.t, fio.Remove(tbl.CurrentSnapshot().ManifestList))
	require.NoError(f.t, fio.Remove(tbl.MetadataLocation()))
}

// checkRows checks the rows and the data file count of table i.
func (f *multiTableFixture) checkRows(i, files int) {
	f.t.Helper()
	tbl, err := f.directCatalog.LoadTable(context.Background(), f.idents[i])
	require.NoError(f.t, err)
	require.Equal(f.t, f.rows[f.nameOf(i)], tabletest.Rows(f.t, tbl), f.nameOf(i))
	require.Len(f.t, tabletest.Files(f.t, tbl), files, f.nameOf(i))
}

// testMultiTableRun maintains many tables, three of which are broken on purpose.
func testMultiTableRun(t *testing.T, tables int) {
	f := newMultiTableFixture(t, tables)
	f.deleteMetadata(missingTable)
	release := f.holdClaim(heldTable)
	run := func(extraArgs ...string) (execution, multiTableDoc) {
		t.Helper()
		args := []string{"run", "--config", f.config, "-o", "json", "--parallel", "4", "--memory", "1GiB", f.glob()}
		r := f.compactor(append(args, extraArgs...)...)
		doc := r.multiTableReport(t)
		require.Equal(t, r.code, doc.ExitCode)
		return r, doc
	}

	r, doc := run("--claim-timeout", "15s")
	require.Equal(t, 10, r.code, r.stderr)
	require.Len(t, doc.Tables, tables)

	want := map[string]int{}
	for i := range f.idents {
		want[f.nameOf(i)] = 0
	}
	want[f.nameOf(missingTable)], want[f.nameOf(skippedTable)], want[f.nameOf(heldTable)] = 6, 3, 10
	require.Equal(t, want, doc.exitCodes())

	for i := range f.idents {
		switch i {
		case missingTable:
		case skippedTable, heldTable:
			f.checkRows(i, filesPerTable)
		default:
			f.checkRows(i, 1)
		}
	}

	release()
	r, doc = run()
	require.Equal(t, 6, r.code, r.stderr)
	want[f.nameOf(heldTable)] = 0
	require.Equal(t, want, doc.exitCodes())
	f.checkRows(heldTable, 1)

	r, doc = run("--exclude", f.nameOf(missingTable))
	require.Equal(t, 3, r.code, r.stderr)
	require.Len(t, doc.Tables, tables-1)
	require.NotContains(t, doc.exitCodes(), f.nameOf(missingTable))

	textResult := f.compactor("run", "--config", f.config, "--parallel", "4", f.glob())
	require.Equal(t, 6, textResult.code)
	require.Regexp(t, `(?s)(^|\n)`+f.nameOf(skippedTable)+`: a person must act \(exit code 3\)\n  compact +skipped: .*\n\n`+
		f.nameOf(missingTable)+`: a person must act \(exit code 6\)\n  \S.*`+
		fmt.Sprintf(`\n%d tables: a person must act on 2, %d without work\n$`, tables, tables-2), textResult.stdout)
	require.Equal(t, 2, len(regexp.MustCompile(`(?m)^`+f.lake.Namespace).FindAllString(textResult.stdout, -1)), "the report lists no other table")
}

// Three broken tables do not stop maintenance of the others. The most severe failure determines the
// exit code.
func TestMultiTable_ContinuesPastBrokenTables(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	testMultiTableRun(t, 40)
}
