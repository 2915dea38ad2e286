package main

import (
	"context"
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
	"compactor/pkg/claim/claimtest"
)

// exec starts a shell script under the claim and returns once the script prints "ready".
func (f *fixture) exec(script string, flags ...string) *process {
	f.t.Helper()
	noTerminal := &syscall.SysProcAttr{Setsid: true} // Detach from the test's terminal, if any.
	p := f.startWithAttr(noTerminal, os.Args[0], f.execArgs(flags, "sh", "-c", script)...)
	p.awaitOutput("ready")
	return p
}

// waitForUSR1Script is a script that exits with 0 on SIGUSR1. It starts its child and sets the trap before
// printing "ready", so the signal cannot arrive too early.
const waitForUSR1Script = `sleep 600 & trap "kill $! 2>/dev/null; exit 0" USR1; echo ready; wait`

// awaitOutput waits until the process has written want to stdout.
func (p *process) awaitOutput(want string) {
	p.t.Helper()
	require.Eventually(p.t, func() bool { return strings.Contains(p.stdout.String(), want) }, 30*time.Second, 10*time.Millisecond,
		"stderr: %s", p.stderr)
}

// awaitProcessExit waits until a process has exited, whether or not it has been reaped.
func awaitProcessExit(t *testing.T, pid string) {
	t.Helper()
	id, err := strconv.Atoi(pid)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return !testenv.IsAlive(id) }, 10*time.Second, 10*time.Millisecond, "process %s is still running", pid)
}

// acquireWithSQL acquires the claim with plain SQL, as a psql user would.
func (f *fixture) acquireWithSQL() (release func()) {
	f.t.Helper()
	session := f.db.Conn(f.t)
	_, err := session.Exec(context.Background(), "SET application_name = 'psql'")
	require.NoError(f.t, err)
	_, err = session.Exec(context.Background(), `SELECT pg_advisory_lock(hashtextextended('iceberg:' || $1, 0))`, f.claimKey().String())
	require.NoError(f.t, err)

	return func() {
		_, err := session.Exec(context.Background(), `SELECT pg_advisory_unlock_all()`)
		require.NoError(f.t, err)
	}
}

func TestClaimExec_HoldsClaim(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	p := f.exec(`sleep 600 & trap "kill $! 2>/dev/null; exit 7" USR1; echo remark >&2; echo ready; wait`)
	require.False(t, f.isClaimFree())

	blocked := f.compactor(f.execArgs([]string{"--claim-timeout", "300ms", "--conflict-exit-code", "75"}, "true")...)
	require.Equal(t, 75, blocked.code, blocked.stderr)
	require.Contains(t, blocked.stderr, "held by compactor@")
	require.Equal(t, 1, f.compactor(f.execArgs([]string{"--claim-timeout", "300ms"}, "true")...).code)

	next := f.start(f.execArgs(nil, "echo", "my turn")...)
	f.waitQueued()
	require.Empty(t, next.stdout.String())

	require.NoError(t, p.cmd.Process.Signal(syscall.SIGUSR1))
	require.Equal(t, 7, p.wait(30*time.Second), "the command's exit code must be passed through")
	require.Equal(t, "ready\n", p.stdout.String())
	require.Equal(t, "remark\n", p.stderr.String(), "nothing is added to the command's output")
	require.Equal(t, 0, next.wait(30*time.Second), next.stderr)
	require.Equal(t, "my turn\n", next.stdout.String())
	require.True(t, f.isClaimFree())
}

func TestClaimExec_ForwardsStdin(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	cmd := exec.Command(os.Args[0], f.execArgs(nil, "cat")...)
	cmd.Env, cmd.Stdin = append(os.Environ(), runMainEnv+"=1", "COMPACTOR_CLAIM_POSTGRES="+f.db.DSN), strings.NewReader("a row\n")

	out, err := cmd.CombinedOutput()
	require.NoError(t, err, string(out))
	require.Equal(t, "a row\n", string(out))
}

func TestClaimExec_ForwardsSignals(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	for _, sig := range []syscall.Signal{syscall.SIGTERM, syscall.SIGINT, syscall.SIGHUP} {
		p := f.exec(`sleep 600 & trap "kill $! 2>/dev/null; echo tidied; exit 42" TERM INT HUP; echo ready; wait`)
		require.NoError(t, p.cmd.Process.Signal(sig))
		require.Equal(t, 42, p.wait(30*time.Second), "%s: %s", sig, p.stderr)
		require.Contains(t, p.stdout.String(), "tidied")
	}

	p := f.exec(`echo ready; exec sleep 600`)
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait(30*time.Second), p.stderr)
	require.True(t, f.isClaimFree())
}

func TestClaimExec_SignalWhileWaiting(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	release := f.acquireWithSQL()
	p := f.start(f.execArgs(nil, "echo", "never")...)
	f.waitQueued()

	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	require.Equal(t, 143, p.wait(30*time.Second), p.stderr)
	require.Empty(t, p.stdout.String())

	release()
	require.True(t, f.isClaimFree())
}

func TestClaimExec_CommandKilled(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	p := f.exec(`echo ready; kill -9 $$`)
	require.Equal(t, 137, p.wait(30*time.Second), p.stderr)
	require.True(t, f.isClaimFree(), "the claim must be released immediately")
}

// Killing compactor must not leave the command running without a claim.
func TestClaimExec_CompactorKilled(t *testing.T) {
	t.Parallel()
	testenv.RequireLinux(t, "the parent death signal")
	f := newFixture(t)
	p := f.exec(`echo $$ ready; exec sleep 600`)
	pid, _, _ := strings.Cut(p.stdout.String(), " ")

	require.NoError(t, p.cmd.Process.Kill())
	require.Equal(t, -1, p.wait(10*time.Second))
	awaitProcessExit(t, pid)
	require.Eventually(t, f.isClaimFree, 40*time.Second, 100*time.Millisecond)
}

// Losing the claim terminates the command and its children, even if they ignore SIGTERM.
func TestClaimExec_ClaimLost(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, c := range map[string]struct {
		script     string
		flags      []string
		wantOutput string
		atLeast    time.Duration
	}{
		"the command handles SIGTERM": {`trap "echo tidied; exit 0" TERM; sleep 600 & echo $! ready; wait`, nil, "tidied", 0},
		"the command ignores SIGTERM": {`trap "" TERM; sleep 600 & echo $! ready; wait; wait`, []string{"--grace", "1s"}, "", time.Second},
		"a child ignores SIGTERM":     {`(trap "" TERM; exec sleep 600) & echo $! ready; trap "exit 0" TERM; wait`, nil, "", 0},
		"the command is stopped":      {`sleep 600 & echo $! ready; kill -STOP $$; wait`, []string{"--grace", "14s"}, "", 0},
		"no grace period":             {`trap "" TERM; sleep 600 & echo $! ready; wait; wait`, []string{"--grace", "0s"}, "", 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			p := f.exec(c.script, c.flags...)
			child, _, _ := strings.Cut(p.stdout.String(), " ")

			lostAt := time.Now()
			f.db.Exec(t, `SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' AND granted
				AND database = (SELECT oid FROM pg_database WHERE datname = current_database())`)

			require.Equal(t, 125, p.wait(30*time.Second), p.stderr)
			require.GreaterOrEqual(t, time.Since(lostAt), c.atLeast)
			require.Contains(t, p.stderr.String(), "lost")
			require.Contains(t, p.stdout.String(), c.wantOutput)
			awaitProcessExit(t, child)
		})
	}
}

// claim exec fails if it cannot verify the claim after the command exits, even with exit code 0.
func TestClaimExec_VerifiesClaimAtExit(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	proxy := f.proxyPostgres()
	p := f.exec(waitForUSR1Script)

	proxy.Stall()
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGUSR1))
	require.Equal(t, 125, p.wait(time.Minute), p.stderr)
	require.Contains(t, p.stderr.String(), "the claim could not be verified")
}

func TestClaimExec_StartupErrors(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	notExecutable := filepath.Join(t.TempDir(), "no-program")
	require.NoError(t, os.WriteFile(notExecutable, []byte("no program"), 0o600))
	garbage := filepath.Join(t.TempDir(), "garbage")
	require.NoError(t, os.WriteFile(garbage, []byte("\x01\x02"), 0o700)) //nolint:gosec // The file must be executable.
	base := []string{"claim", "exec", "--config", f.config}

	for name, c := range map[string]struct {
		args       []string
		code       int
		wantOutput string
	}{
		"no command":          {append(slices.Clone(base), f.name()), 125, "TABLE -- COMMAND"},
		"no -- separator":     {append(slices.Clone(base), f.name(), "true"), 125, "TABLE -- COMMAND"},
		"no table":            {append(slices.Clone(base), "--", "true"), 125, "TABLE -- COMMAND"},
		"unknown flag":        {append(slices.Clone(base), "--nice", f.name(), "--", "true"), 125, "nice"},
		"exit code too large": {f.execArgs([]string{"--conflict-exit-code", "256"}, "true"), 125, "0 to 255"},
		"negative grace":      {f.execArgs([]string{"--grace", "-1s"}, "true"), 125, "0s or more"},
		"grace too long":      {f.execArgs([]string{"--grace", "15s"}, "true"), 125, "a lost claim blocks the next writer for only"},
		"unknown claim mode":  {f.execArgs([]string{"--claim-mode", "flock"}, "true"), 125, "--claim-mode"},
		"command not found":   {f.execArgs(nil, "no-such-program-anywhere"), 127, "no-such-program-anywhere"},
		"path not found":      {f.execArgs(nil, notExecutable+"/x"), 126, notExecutable},
		"not executable":      {f.execArgs(nil, notExecutable), 126, "permission denied"},
		"invalid executable":  {f.execArgs(nil, garbage), 126, "exec format error"},
		"no such table":       {append(slices.Clone(base), f.name()+"_none", "--", "true"), 125, "use --no-catalog to skip"},
	} {
		r := f.compactor(c.args...)
		require.Equal(t, c.code, r.code, "%s: %s", name, r.stderr)
		require.Contains(t, r.stderr, c.wantOutput, name)
	}

	failed := f.compactor(append(slices.Clone(base), f.name(), "--", "no-such-program-anywhere", "-o", "json")...)
	require.Empty(t, failed.stdout, "flags after -- belong to the command")

	f.env["COMPACTOR_CLAIM_POSTGRES"] = "postgres://nobody@127.0.0.1:1/none"
	require.Equal(t, 125, f.compactor(f.execArgs(nil, "true")...).code)
	require.Equal(t, 127, f.compactor(f.execArgs(nil, "no-such-program-anywhere")...).code, "the command must be resolved before connecting")
}

func TestClaimExec_ResolvesTableName(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.create()
	resolved := f.compactor("claim", "exec", "--config", f.config, f.name(), "--", "echo", "done")
	require.Equal(t, 0, resolved.code, resolved.stderr)
	require.NotEmpty(t, f.catalog.Requests())

	before := len(f.catalog.Requests())
	verbatim := f.compactor(f.execArgs([]string{"--log-level", "info"}, "echo", "done")...)
	require.Equal(t, 0, verbatim.code, verbatim.stderr)
	require.Contains(t, verbatim.stderr, "using the table name as given")
	require.Len(t, f.catalog.Requests(), before)

	// Without a configured catalog the name cannot be resolved, and compactor logs that.
	unconfigured := f.compactor("claim", "exec", "--claim-mode", "advisory", "--claim-realm", "test", f.name(), "--", "echo", "done")
	require.Equal(t, 0, unconfigured.code, unconfigured.stderr)
	require.Contains(t, unconfigured.stderr, "no catalog is configured")
	require.Equal(t, "done\n", unconfigured.stdout)
}

func TestClaimExec_ColdFrontMode(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, mesh := range map[string]bool{"single node": false, "mesh": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			var fake *claimtest.ColdFront
			if mesh {
				fake = claimtest.InstallColdFrontMesh(t, f.db.DSN)
			} else {
				fake = claimtest.InstallColdFront(t, f.db.DSN)
			}
			f.writeConfig("coldfront", "")
			ref := f.claimKey().ColdFront("")

			p := f.exec(waitForUSR1Script)
			if mesh {
				require.Len(t, fake.Claims(t, ref), 1)
			}
			doc := f.status(t, "--no-catalog")
			require.Equal(t, ref, doc.Key)
			require.Contains(t, doc.Holder.Name, "compactor@")

			busy := f.compactor(f.execArgs([]string{"--claim-timeout", "500ms"}, "true")...)
			require.Equal(t, 1, busy.code, busy.stderr)

			require.NoError(t, p.cmd.Process.Signal(syscall.SIGUSR1))
			require.Equal(t, 0, p.wait(30*time.Second), p.stderr)
			require.Eventually(t, func() bool { return len(fake.Claims(t, ref)) == 0 }, 10*time.Second, 20*time.Millisecond)
			require.Nil(t, f.status(t, "--no-catalog").Holder)
		})
	}
}

// In file mode the claim is compatible with flock(1).
func TestClaimExec_FileMode(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	testenv.RequireLinux(t, "flock(1)")
	f := newFixture(t)
	dir := t.TempDir()
	f.writeConfig("file", "  dir: "+dir+"\n")

	p := f.exec(waitForUSR1Script)
	locks, err := filepath.Glob(filepath.Join(dir, "*.lock"))
	require.NoError(t, err)
	require.Len(t, locks, 1)
	require.Error(t, exec.Command("flock", "--nonblock", locks[0], "true").Run())
	require.Contains(t, f.status(t, "--no-catalog").Holder.Name, "compactor@")

	require.NoError(t, p.cmd.Process.Signal(syscall.SIGUSR1))
	require.Equal(t, 0, p.wait(30*time.Second), p.stderr)
	require.NoError(t, exec.Command("flock", "--nonblock", locks[0], "true").Run())
	require.Nil(t, f.status(t, "--no-catalog").Holder)
}
