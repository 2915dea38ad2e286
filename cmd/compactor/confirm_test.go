package main

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim/claimtest"
)

// On a terminal, claim release proceeds only if the user types "yes" in full.
func TestClaimRelease_PromptsOnTerminal(t *testing.T) {
	t.Parallel()
	db := testenv.Postgres(t)
	claimtest.InstallBakery(t, db.DSN)
	holder := db.Conn(t)
	var ticket int64
	require.NoError(t, holder.QueryRow(t.Context(), "CALL bakery.acquire('lake\"s\".\"t\"', 'hangs')").Scan(&ticket))
	env := map[string]string{"COMPACTOR_CLAIM_POSTGRES": db.DSN}

	for _, c := range []struct {
		input  string
		code   int
		claims int
	}{{"y\n", 2, 1}, {"no\n", 2, 1}, {"\n", 2, 1}, {"yes\n", 0, 0}} {
		ptmx, tty := openTerminal(t)
		stdout, stderr := &lockedBuffer{}, &lockedBuffer{}
		done := make(chan error, 1)
		go func() {
			done <- run(t.Context(), cmdline.Env{
				Args:   []string{"compactor", "claim", "release", "--force", fmt.Sprint(ticket), "--claim-mode", "bakery"},
				Getenv: func(name string) (string, bool) { v, ok := env[name]; return v, ok },
				Stdin:  tty, Stdout: stdout, Stderr: stderr,
			})
		}()

		waitUntil(t, "the confirmation prompt", func() bool {
			select {
			case err := <-done:
				t.Fatalf("the command exited without prompting: %v", err)
			default:
			}
			return strings.Contains(stderr.String(), "Type yes to continue: ")
		})
		require.Contains(t, stderr.String(), `hangs (node n1, server process `+fmt.Sprint(holder.PgConn().PID())+`) holds lake"s"."t"`)

		_, err := ptmx.WriteString(c.input)
		require.NoError(t, err)
		select {
		case err = <-done:
		case <-time.After(time.Minute):
			t.Fatal("the command did not exit after the input")
		}

		require.Equal(t, c.code, cmdline.ExitCode(err), "%q: %v", c.input, err)
		var claims int
		require.NoError(t, holder.QueryRow(t.Context(), "SELECT count(*)::int FROM bakery.claims").Scan(&claims))
		require.Equal(t, c.claims, claims, "%q", c.input)
	}
}
