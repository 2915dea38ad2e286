package main

import (
	"fmt"
	"maps"
	"os"
	"path/filepath"
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// withEnv returns a copy of the fixture whose processes get additional environment variables.
func (f *fixture) withEnv(env map[string]string) *fixture {
	other := *f
	other.env = maps.Clone(f.env)
	maps.Copy(other.env, env)
	return &other
}

// holdClaim starts a process that looks up the table and holds its claim until it receives SIGUSR1.
func (f *fixture) holdClaim() *process {
	f.t.Helper()
	holder := f.startWithAttr(&syscall.SysProcAttr{Setsid: true}, os.Args[0], "claim", "exec", f.name(), "--", "sh", "-c", waitForUSR1Script)
	holder.awaitOutput("ready")
	return holder
}

// requireOneLock checks that a process of the first fixture excludes those of the second.
func requireOneLock(t *testing.T, first, second *fixture) {
	t.Helper()
	holder := first.holdClaim()
	compact := []string{"compact", "--min-input-files", "2", second.name()}

	r := second.start(slices.Insert(slices.Clone(compact), 1, "--claim-timeout", "1500ms")...).result(time.Minute)
	require.Equal(t, 10, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stderr, "under a different key")

	r = second.start("claim", "status", second.name()).result(time.Minute)
	require.Regexp(t, `holder +compactor@`, r.stdout)
	require.Contains(t, r.stdout, "under a different key")

	waiter := second.start(compact...)
	require.NoError(t, holder.cmd.Process.Signal(syscall.SIGUSR1))
	require.Zero(t, holder.wait(time.Minute), holder.stderr)
	require.Zero(t, waiter.wait(time.Minute), waiter.stderr)
	require.Len(t, tabletest.Files(t, first.load()), 1)
}

func TestClaimKey_PyIcebergAndOwnConfiguration(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, claimEnv := range map[string]func(*testing.T) map[string]string{
		"file": func(t *testing.T) map[string]string {
			return map[string]string{"COMPACTOR_CLAIM_MODE": "file", "COMPACTOR_CLAIM_DIR": t.TempDir()}
		},
		"advisory": func(t *testing.T) map[string]string {
			return map[string]string{"COMPACTOR_CLAIM_MODE": "advisory", "COMPACTOR_CLAIM_POSTGRES": testenv.Postgres(t).DSN}
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			own := newAutoFixture(t).withEnv(claimEnv(t))
			dir := filepath.Dir(own.config)
			writeTextFile(t, own.config, fmt.Sprintf("catalog: {type: sql, name: test, uri: 'sqlite:%s/catalog.db'}\n", dir))

			pyiceberg := own.withEnv(map[string]string{"PYICEBERG_HOME": t.TempDir(), "COMPACTOR_CONFIG": ""})
			writeTextFile(t, filepath.Join(pyiceberg.env["PYICEBERG_HOME"], ".pyiceberg.yaml"),
				fmt.Sprintf("catalog: {test: {type: sql, uri: 'sqlite:///%s/catalog.db', warehouse: 'file://%[1]s/lake'}}\n", dir))

			requireOneLock(t, own, pyiceberg)
		})
	}
}

func TestAutoClaim_SameTableInTwoDatabases(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	server := testenv.NewPostgres(t, testenv.PostgresOptions{})
	f := newAutoFixture(t)
	first := f.withEnv(map[string]string{"COMPACTOR_CLAIM_POSTGRES": server.Database(t).DSN})
	second := f.withEnv(map[string]string{"COMPACTOR_CLAIM_POSTGRES": server.Database(t).DSN})
	holder := first.holdClaim()

	r := second.start("compact", f.name()).result(time.Minute)
	require.Equal(t, 2, r.code, r.stdout+r.stderr)
	require.Contains(t, r.stderr, "holds this table's claim in database")

	require.NoError(t, holder.cmd.Process.Signal(syscall.SIGUSR1))
	require.Zero(t, holder.wait(time.Minute), holder.stderr)
	require.Zero(t, second.start("compact", f.name()).wait(time.Minute))
}

func TestClaimKey_WarehouseSpellingsOnTwoNodes(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	mesh := newMesh(t)
	f := newFixtureOn(t, testenv.NewLakekeeper(t, testenv.LakekeeperOptions{}))
	tabletest.AppendFiles(t, f.create(), 2, 2)
	writeTextFile(t, f.config, fmt.Sprintf("catalog: {uri: '%s'}\n", f.catalog.URL))

	onNode := func(node int, warehouse string) *fixture {
		return f.withEnv(map[string]string{
			"COMPACTOR_CONFIG": f.config, "COMPACTOR_CLAIM_POSTGRES": mesh[node].DSN, "COMPACTOR_CATALOG_WAREHOUSE": warehouse,
		})
	}
	requireOneLock(t, onNode(0, "lake"), onNode(1, "LAKE"))
}
