package main

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// bakeryGuide runs the blocks of the bakery guide on three new servers.
type bakeryGuide struct {
	t       *testing.T
	servers []*testenv.PostgresServer
	// exports holds the export statements so far, because each block runs in a new shell.
	exports string
}

// runShell runs a script, in which the hosts db1 to db3 stand for the servers.
func (g *bakeryGuide) runShell(script string) (string, error) {
	for i, s := range g.servers {
		script = strings.ReplaceAll(script, fmt.Sprintf("@db%d/", i+1), fmt.Sprintf("@127.0.0.1:%d/", s.Port))
	}
	cmd := exec.CommandContext(g.t.Context(), "bash", "-ec", g.exports+script)
	cmd.Dir = g.t.TempDir()
	out, err := cmd.CombinedOutput()

	for line := range strings.Lines(script) {
		if strings.HasPrefix(line, "export ") {
			g.exports += line
		}
	}
	return string(out), err
}

// The guide works as printed, for an installer that is not a superuser.
func TestBakeryGuide_WorksAsPrinted(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	blocks := docBlocks(t, "docs/guides/bakery.md")
	settings := map[string]string{}
	for line := range strings.Lines(blocks[0].body) {
		name, value, _ := strings.Cut(line, " = ")
		settings[name] = strings.Fields(value)[0]
	}

	bin := t.TempDir()
	require.NoError(t, os.Symlink(os.Args[0], filepath.Join(bin, "compactor")))
	g := &bakeryGuide{t: t, exports: fmt.Sprintf("export %s=1 PATH=%q:$PATH\n", runMainEnv, bin)}
	for range 3 {
		g.servers = append(g.servers, testenv.NewPostgres(t, testenv.PostgresOptions{Major: 18, Settings: settings}))
	}

	restarted := false
	for _, b := range blocks[1:] {
		if b.lang == "sql" {
			for _, s := range g.servers {
				(&testenv.Database{Server: s, Name: "postgres"}).Exec(t, slices.Collect(strings.Lines(b.body))...)
			}
			continue
		}

		// A clean restart makes the peers' subscriptions fail until the node is back.
		if strings.Contains(b.body, "--remove") {
			g.servers[1].Stop(t, testenv.StopFast)
			conn := (&testenv.Database{Name: "postgres", DSN: g.servers[0].DSN("postgres")}).Conn(t)
			waitUntil(t, "a subscription to fail", func() (failed bool) {
				require.NoError(t, conn.QueryRow(t.Context(), "SELECT sum(apply_error_count) > 0 FROM pg_stat_subscription_stats").Scan(&failed))
				return failed
			})
			g.servers[1].Start(t)
			out, err := g.runShell("compactor claim doctor --node n1 --peer n2=env:N2_DSN --peer n3=env:N3_DSN")
			require.NoError(t, err, out)
			restarted = true
		}
		out, err := g.runShell(b.body)
		require.NoError(t, err, "%s: %s", b.position(), out)
	}
	require.True(t, restarted)
}
