package main

import (
	"net/http"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// createAuditBranch creates a table with five files on the branch "audit", and no snapshot on main.
func (f *fixture) createAuditBranch() {
	tbl := f.create()
	for i := range 5 {
		tbl = tabletest.AppendToBranch(f.t, tbl, "audit", tabletest.SequentialRows(3*i, 3))
	}
}

func (f *fixture) auditFiles() []string {
	return tabletest.Files(f.t, branchview.Table(f.load(), "audit"))
}

func TestBranch_Commands(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	f := newFixture(t)
	f.createAuditBranch()

	require.Contains(t, f.compactor("inspect", "--config", f.config, "--branch", "audit", f.name()).stdout, "(branch audit)")
	require.Regexp(t, `branch +audit`, f.compactor("compact", "--config", f.config, "-n", "--branch", "audit", f.name()).stdout)
	require.Equal(t, "done", f.runOnTable("manifests", "--branch", "audit").step(t).Status)

	r := f.publishResults(f.runWorker(f.runOnTable("tasks", "--branch", "audit").stdout).stdout)
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, `"branch": "audit"`)
	require.Len(t, f.auditFiles(), 1)
	require.Nil(t, f.load().CurrentSnapshot())

	f.writeConfig(string(f.mode), "tables:\n  - match: '*'\n    branch: audit\n")
	require.Contains(t, f.runOnTable("run").stdout, `"branch": "audit"`)
	require.NotContains(t, f.runOnTable("run", "--branch", "main").stdout, `"branch": "audit"`)
}

func TestBranch_TagOrUnknownName(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	f := newFixture(t)
	f.createAuditBranch()
	tag := table.NewSetSnapshotRefUpdate("v1", f.load().SnapshotByName("audit").SnapshotID, table.TagRef, 0, 0, 0)
	_, _, err := f.directCatalog.CommitTable(t.Context(), f.ident, nil, []table.Update{tag})
	require.NoError(t, err)

	for _, command := range []string{"compact", "manifests", "inspect", "run", "tasks"} {
		for name, message := range map[string]string{"v1": "is a tag", "staging": "has no branch"} {
			r := f.runOnTable(command, "--branch", name)
			require.Equal(t, 2, r.code, "%s --branch %s", command, name)
			require.Regexp(t, message+`.*\(branches: main, audit\)`, r.stdout+r.stderr, command)
		}
	}

	r := f.compactor("run", "--config", f.config, "--output", "json", "--branch", "staging", f.ident[0]+".*")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stdout, `"limitation": "no-branch"`)
	require.Zero(t, f.commitCount())

	r = f.compactor("inspect", "--config", f.config, "--branch", "staging", f.ident[0]+".*")
	require.Zero(t, r.code, r.stdout+r.stderr)
	require.Regexp(t, `skipped\n +reason +the table has no branch "staging"`, r.stdout)
}

func TestBranch_MainTakesTheSequenceNumber(t *testing.T) {
	t.Parallel()
	testenv.EachCatalog(t, func(t *testing.T, lake *testenv.Lake) {
		f := newFixtureOn(t, lake)
		f.createAuditBranch()
		isCommit := f.commitMatcher()
		f.catalog.Handle(testenv.Rule{
			Match:  func(r *http.Request) bool { return isCommit(r.Method, r.URL.Path) },
			Before: func(*http.Request) { tabletest.Append(t, f.load(), tabletest.SequentialRows(100, 1)) },
			Times:  1,
		})

		r := f.compact("--branch", "audit")
		require.Zero(t, r.code, r.stdout+r.stderr)
		require.Equal(t, 2, f.commitCount())
		require.Len(t, f.auditFiles(), 1)
		require.Len(t, tabletest.Rows(t, f.load()), 1)
	})
}
