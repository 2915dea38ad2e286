package main

import (
	"bytes"
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/testing/testenv"
)

// The demo maintains a real table and suggests commands that work. It never replaces a directory
// that it did not create.
func TestDemo(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "my démo #1?a=100%+%20")
	invoke := func(args ...string) (int, string) {
		var stdout, stderr bytes.Buffer
		err := run(context.Background(), cmdline.Env{
			Args: append([]string{"compactor"}, args...), Stdout: &stdout, Stderr: &stderr,
			Getenv: func(string) (string, bool) { return "", false },
		})
		return cmdline.ExitCode(err), fmt.Sprint(&stdout, &stderr, err)
	}

	for range 2 { // The second run replaces the directory of the first.
		code, out := invoke("demo", "--dir", dir)
		require.Equal(t, 0, code, out)
		require.Contains(t, out, "All 197,938 rows are unchanged")
		require.Regexp(t, `data files\s+500\s+3\b`, out)
		require.Regexp(t, `delete files\s+3\s+0\b`, out)
		require.Regexp(t, `snapshots\s+21\s+2\b`, out)
		require.Regexp(t, `orphan files\s+4\s+0\b`, out)
		require.Regexp(t, `rows\s+197,938\s+197,938\b`, out)

		for line := range strings.Lines(out[strings.Index(out, "Try next:"):]) {
			if args, ok := strings.CutPrefix(strings.TrimSpace(line), "compactor "); ok {
				words, err := exec.Command("sh", "-c", `printf '%s\n' `+args).Output()
				require.NoError(t, err)
				code, output := invoke(strings.Split(strings.TrimSpace(string(words)), "\n")...)
				require.Equal(t, 0, code, "%s: %s", args, output)
			}
		}
	}

	require.NoError(t, os.Remove(filepath.Join(dir, demoMarker)))
	code, out := invoke("demo", "--dir", dir)
	require.Equal(t, 2, code, out)
	require.Contains(t, out, "was not created by the demo")
}

// The guide shows what the demo prints, except that paths, sizes, dates and durations vary.
func TestDemo_MatchesGuide(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	parent := t.TempDir() + string(filepath.Separator)
	var out bytes.Buffer
	require.NoError(t, run(t.Context(), cmdline.Env{
		Args: []string{"bin/compactor", "demo", "--dir", parent + "compactor-demo"}, Stdout: &out, Stderr: &out,
		Getenv: func(string) (string, bool) { return "", false },
	}))
	printed, _, _ := strings.Cut(strings.ReplaceAll(out.String(), parent, ""), "\nTry next:")

	_, shown, _ := strings.Cut(readPage(t, "docs/getting-started.md"), "\n## The demo\n")
	_, shown, _ = strings.Cut(shown, "```text\n")
	shown, _, _ = strings.Cut(shown, "```")

	varying := regexp.MustCompile(` +(file:\S+|[\d.]+ [KMG]iB|\d{4}-\d\d-\d\d|\d[\d.m]*s)\b|\([\d.]+ [KMG]iB\)`)
	require.Equal(t, varying.ReplaceAllString(printed, " ..."), varying.ReplaceAllString(shown, " ..."))
	require.Contains(t, shown, docBlocks(t, "README.md")[0].body)
}

// A demo does not modify a directory in which another demo is running.
func TestDemo_DirectoryInUse(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(t.TempDir(), "demo")
	_, unlock, err := prepareDemoDir(dir)
	require.NoError(t, err)
	file := filepath.Join(dir, "warehouse", "file")
	require.NoError(t, os.WriteFile(file, nil, 0o600))

	var stdout, stderr bytes.Buffer
	err = run(context.Background(), cmdline.Env{
		Args: []string{"compactor", "demo", "--dir", dir}, Stdout: &stdout, Stderr: &stderr,
		Getenv: func(string) (string, bool) { return "", false },
	})
	require.Equal(t, 2, cmdline.ExitCode(err))
	require.ErrorContains(t, err, "another demo is running in directory "+dir)
	require.FileExists(t, file)

	unlock()
	_, unlock, err = prepareDemoDir(dir)
	require.NoError(t, err)
	unlock()
	require.NoFileExists(t, file, "an earlier demo is replaced")
}

func TestDemo_ListsDirectoryNamedLikeFlag(t *testing.T) {
	t.Parallel()
	cmd := exec.CommandContext(t.Context(), "sh", "-c", "mkdir -p ./-x/warehouse/sales && "+listCommand("-x/warehouse"))
	cmd.Dir = t.TempDir()
	out, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", out)
	require.Contains(t, string(out), "sales")
}
