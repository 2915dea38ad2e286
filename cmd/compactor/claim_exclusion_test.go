package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// startWithClaim starts a compactor process whose only configuration is a claim database, a realm
// and the given environment variables.
func startWithClaim(t *testing.T, dsn string, env []string, args ...string) *process {
	t.Helper()
	p := &process{t: t, cmd: exec.Command(os.Args[0], args...), stdout: &lockedBuffer{}, stderr: &lockedBuffer{}, done: make(chan struct{})}
	p.cmd.Env = slices.Concat(os.Environ(), env, []string{runMainEnv + "=1", "COMPACTOR_CLAIM_POSTGRES=" + dsn, "COMPACTOR_CLAIM_REALM=lake"})
	p.cmd.Stdout, p.cmd.Stderr, p.cmd.SysProcAttr = p.stdout, p.stderr, &syscall.SysProcAttr{Setsid: true}
	p.start()
	return p
}

// execWithClaim starts a script under the claim on sales.orders.
func execWithClaim(t *testing.T, dsn, script string, env ...string) *process {
	t.Helper()
	return startWithClaim(t, dsn, env, "claim", "exec", "--no-catalog", "sales.orders", "--", "sh", "-c", script)
}

// requireExit waits for the process, and checks its exit code and that its output contains want.
func (p *process) requireExit(code int, want string) {
	p.t.Helper()
	r := p.result(time.Minute)
	require.Equal(p.t, code, r.code, r.stdout+r.stderr)
	require.Contains(p.t, r.stdout+r.stderr, want)
}

// administer runs a claim subcommand with the nodes n1, n2 and so on at the given connection strings.
func administer(t *testing.T, dsns, env []string, args ...string) *process {
	t.Helper()
	args = slices.Concat([]string{"claim"}, args, []string{"--node", "n1"})
	for i, dsn := range dsns[1:] {
		env = append(env, fmt.Sprintf("N%d=%s", i+2, dsn))
		args = append(args, "--peer", fmt.Sprintf("n%d=env:N%[1]d", i+2))
	}
	return startWithClaim(t, dsns[0], env, args...)
}

func (m testMesh) dsns() []string { return []string{m[0].DSN, m[1].DSN, m[2].DSN} }

// stopOnTERMScript creates the file $MARK for as long as it runs.
const stopOnTERMScript = `sleep 600 & trap 'kill $!; rm "$MARK"; exit' TERM; touch "$MARK"; echo ready; wait`

func TestClaimExec_UsesWindowOfMesh(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	m := newMesh(t)
	window := func(value string) []string { return []string{"COMPACTOR_CLAIM_WINDOW=" + value} }
	administer(t, m.dsns(), window("4s"), "install").requireExit(0, "set the window to 4s")

	mark := "MARK=" + filepath.Join(t.TempDir(), "running")
	execWithClaim(t, m[0].DSN, "true", window("90s")...).requireExit(125, "claim.window is 1m30s, but the mesh's window is 4s")
	holder := execWithClaim(t, m[0].DSN, stopOnTERMScript, mark)
	holder.awaitOutput("ready")
	administer(t, m.dsns(), window("2s"), "install").requireExit(2, "cannot be changed while the node has claims")

	// The isolated holder has no window setting, and still stops before the majority skips its node.
	m[0].Exec(t, "ALTER SUBSCRIPTION bakery_main_1_from_2 DISABLE", "ALTER SUBSCRIPTION bakery_main_1_from_3 DISABLE")
	m[1].Exec(t, "ALTER SUBSCRIPTION bakery_main_2_from_1 DISABLE")
	m[2].Exec(t, "ALTER SUBSCRIPTION bakery_main_3_from_1 DISABLE")
	execWithClaim(t, m[1].DSN, `test ! -e "$MARK"`, append(window("4s"), mark)...).requireExit(0, "")
	holder.requireExit(125, "out of contact with a majority")
}

func TestClaimExec_NeverBypassesMesh(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	m := newMesh(t)
	execWithClaim(t, m[0].DSN, "echo ready; exec sleep 600").awaitOutput("ready")

	execWithClaim(t, m[0].Server.DSN(""), "true").requireExit(125, "the bakery is or was in database")
	execWithClaim(t, m[0].DSN, "true", "COMPACTOR_CLAIM_MODE=advisory").requireExit(125, "an advisory lock would not exclude")

	administer(t, m.dsns(), nil, "install", "--remove", "n3").requireExit(0, "removed")
	execWithClaim(t, m[2].DSN, "true").requireExit(125, "not an active node")
	startWithClaim(t, m[2].DSN, nil, "claim", "uninstall", "--yes").requireExit(0, "uninstalled")
	execWithClaim(t, m[2].Role(t, "app"), "true").requireExit(125, "this database was removed from a bakery mesh")
	execWithClaim(t, m[2].Server.DSN(""), "true").requireExit(125, m[2].Name)
	execWithClaim(t, m[2].DSN, "true", "COMPACTOR_CLAIM_MODE=advisory").requireExit(0, "")
}

// promote promotes a standby.
func promote(t *testing.T, standby *testenv.PostgresServer) {
	t.Helper()
	(&testenv.Database{Server: standby, Name: "postgres"}).Exec(t, "SELECT pg_promote()")
}

// The test is idle for one lease of 30 seconds.
func TestClaimExec_AdvisoryFailover(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	primary := testenv.NewPostgres(t, testenv.PostgresOptions{})
	standby := primary.Standby(t)
	address := "127.0.0.1:" + strconv.Itoa(primary.Port)
	proxy := testenv.NewTCPProxy(t, address)

	mark := "MARK=" + filepath.Join(t.TempDir(), "running")
	holder := execWithClaim(t, strings.Replace(primary.DSN("postgres"), address, proxy.Addr, 1), stopOnTERMScript, mark)
	holder.awaitOutput("ready")
	proxy.Stall()
	promote(t, standby)

	execWithClaim(t, standby.DSN("postgres"), `test ! -e "$MARK"`, mark).requireExit(0, "")
	holder.requireExit(125, "no response")
}

func TestClaimDoctor_BakeryFailover(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	healthy, primary := testenv.NewPostgres(t, testenv.PostgresOptions{}), testenv.NewPostgres(t, testenv.PostgresOptions{})
	dsns := []string{healthy.DSN("postgres"), primary.DSN("postgres")}
	administer(t, dsns, []string{"COMPACTOR_CLAIM_WINDOW=4s"}, "install").requireExit(0, "added")

	standby := primary.Standby(t)
	primary.Kill9(t)
	promote(t, standby)
	dsns[1] = standby.DSN("postgres")
	writer := execWithClaim(t, dsns[0], "echo granted")

	doctor := administer(t, dsns, nil, "doctor", "--timeout", "2s")
	doctor.requireExit(2, "compactor claim install, with every node listed")
	require.Regexp(t, `(?s)node n1.*one_way: [^\n]*failover.*node n2.*slot_missing: [^\n]*failover`, doctor.stdout.String())
	require.Empty(t, writer.stdout.String())

	install := administer(t, dsns, nil, "install")
	install.requireExit(0, "lost its slots in a failover or restore")
	require.NotContains(t, install.stdout.String(), "up to date")
	writer.requireExit(0, "granted")
	execWithClaim(t, dsns[1], "true").requireExit(0, "")
	administer(t, dsns, nil, "install").requireExit(0, "all up to date")
}
