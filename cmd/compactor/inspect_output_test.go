package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/inspect"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// sampleTable creates a table with six small files in an embedded catalog.
func sampleTable(t *testing.T, otherTables ...string) (config string, tbl *table.Table) {
	t.Helper()
	config, cat := newEmbeddedCatalog(t, otherTables...)
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), table.Identifier{"watched", "events"}, tabletest.Schema())
	tbl, err := cat.LoadTable(context.Background(), table.Identifier{"watched", "events"})
	require.NoError(t, err)
	return config, tabletest.AppendFilesInOneCommit(t, tbl, 6, 10)
}

// inspectOnTerminal runs inspect in this process, and returns what it wrote to a pseudoterminal.
func inspectOnTerminal(t *testing.T, columns uint16, env map[string]string, args ...string) string {
	t.Helper()
	master, tty := openTerminal(t)
	require.NoError(t, unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))

	screen := make(chan []byte, 1)
	go func() {
		content, _ := io.ReadAll(master) // Reading fails once the other end is closed.
		screen <- content
	}()

	err := run(t.Context(), cmdline.Env{
		Args:   append([]string{"compactor", "inspect"}, args...),
		Getenv: func(name string) (string, bool) { v, ok := env[name]; return v, ok },
		Stdout: tty, Stderr: &lockedBuffer{},
	})
	require.NoError(t, errors.Join(err, tty.Close()))
	return strings.ReplaceAll(string(<-screen), "\r", "")
}

func TestInspect_ColorTerminal(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t)
	content := inspectOnTerminal(t, 100, map[string]string{"TERM": "xterm"}, "--config", config, "watched.events")
	require.Contains(t, content, "\x1b[33mmaintenance is due\x1b[0m")
}

// On a narrow terminal, only lines that cannot be wrapped exceed the width. NO_COLOR disables escape
// sequences.
func TestInspect_NarrowTerminal(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t)
	content := inspectOnTerminal(t, 36, map[string]string{"NO_COLOR": "1", "TERM": "xterm"}, "--config", config, "watched.events")

	require.NotContains(t, content, "\x1b")
	for line := range strings.Lines(content) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > 36 {
			require.Contains(t, line, "compactor ")
		}
	}
}

// Invalid flags are reported before any table is inspected.
func TestInspect_InvalidFlags(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	config, _ := sampleTable(t)
	require.NoError(t, unix.Mkfifo(filepath.Join(dir, "pipe"), 0o600))
	require.NoError(t, os.Symlink(filepath.Join(dir, "pipe"), filepath.Join(dir, "link")))
	f := &fixture{t: t, env: map[string]string{}}

	for _, c := range []struct {
		args    []string
		wantErr string
	}{
		{[]string{"--html", ""}, "--html has an empty value"},
		{[]string{"--html", dir}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "pipe")}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "link")}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "missing", "x.html")}, "no such file or directory"},
		{[]string{"--html", filepath.Join(config, "x.html")}, "not a directory"},
		{[]string{"watched.nothing*"}, "matches no table"},
	} {
		r := f.compactor(append(append([]string{"inspect", "--config", config}, c.args...), "watched.events")...)
		require.Equal(t, 2, r.code, "%v: %s", c.args, r.stderr)
		require.Contains(t, r.stderr, c.wantErr)
		require.Empty(t, r.stdout)
	}

	r := f.compactor("inspect", "--config", config, "--where", "nope = 1", "watched.events")
	require.Equal(t, 2, r.code)
	require.Regexp(t, `^watched.events: a person must act\n  error +--where ".*the table has no column nope\n$`, r.stdout)

	info, err := os.Stat(filepath.Join(dir, "pipe"))
	require.NoError(t, err)
	require.NotZero(t, info.Mode()&os.ModeNamedPipe, "the symlink's target is not replaced")

	target, link := filepath.Join(dir, "target.html"), filepath.Join(dir, "page.html")
	require.NoError(t, os.WriteFile(target, nil, 0o600))
	require.NoError(t, os.Symlink(target, link))
	require.Equal(t, 0, f.compactor("inspect", "--config", config, "--html", link, "watched.events").code)
	content, err := os.ReadFile(target)
	require.NoError(t, err)
	require.Contains(t, string(content), "watched.events")
}

// If the HTML page cannot be written, inspect fails but still prints its report. JSON output
// remains a single document.
func TestInspectHTML_WriteError(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t)
	dir := t.TempDir()
	f := &fixture{t: t, env: map[string]string{}}
	args := []string{"inspect", "--config", config, "--html", filepath.Join("/proc", "page.html"), "watched.events"}

	r := f.compactor(args...)
	require.Equal(t, 1, r.code)
	require.Contains(t, r.stdout, "6 files, ")
	require.Contains(t, r.stderr, "write /proc/page.html: ")

	r = f.compactor(append(args, "-o", "json")...)
	require.Equal(t, 1, r.code)
	dec := json.NewDecoder(strings.NewReader(r.stdout))
	var doc inspect.Report
	require.NoError(t, dec.Decode(&doc))
	require.False(t, dec.More(), "stdout must be a single JSON document")
	require.Equal(t, []any{1, int64(6)}, []any{doc.ExitCode, doc.Tables[0].Data.Files})
	require.Contains(t, doc.Error, "write /proc/page.html: ")

	path := filepath.Join(dir, "page.html")
	require.NoError(t, os.WriteFile(path, []byte("old"), 0o600))
	require.ErrorIs(t, replaceFile(path, func(w io.Writer) error {
		_, err := io.WriteString(w, strings.Repeat("half a page", 1000))
		return errors.Join(err, errors.New("disk full"), os.ErrInvalid)
	}), os.ErrInvalid)

	content, err := os.ReadFile(path)
	require.NoError(t, err)
	require.Equal(t, "old", string(content))
	entries, err := os.ReadDir(dir)
	require.NoError(t, err)
	require.Len(t, entries, 1, "the temporary file is removed")
}

// The preview has the tables and the branch of the inspection, and the flags that its work needs.
func TestInspect_PreviewShowsTheWorkThatIsDue(t *testing.T) {
	t.Parallel()
	config, tbl := sampleTable(t)
	setProps(t, tabletest.AppendFiles(t, tbl, 1, 1), "history.expire.max-snapshot-age-ms", "0")
	f := &fixture{t: t, env: map[string]string{}}

	for _, c := range []struct{ args, wantWork []string }{
		{[]string{"watched.events"}, []string{"would rewrite 7 data files", "would expire 1 of 2 snapshots"}},
		{[]string{"--all", "--exclude", "other.*", "--branch", "main"}, []string{"would rewrite 7 data files", "would expire 1 of 2 snapshots"}},
		{[]string{"--where", "id >= 0", "watched.*"}, []string{"would rewrite 7 data files"}},
	} {
		inspected := f.compactor(append([]string{"inspect", "--config", config}, c.args...)...).stdout
		command := regexp.MustCompile(`(?i)preview:? +(.*)`).FindStringSubmatch(inspected)
		require.NotNil(t, command, inspected)

		preview := f.compactor(shellWords(t, command[1])...)
		require.Zero(t, preview.code, preview.stderr)
		for _, work := range c.wantWork {
			require.Contains(t, preview.stdout, work, command[1])
		}
	}
}

func TestInspect_NamesUnsortedFullSizeFiles(t *testing.T) {
	t.Parallel()
	config, cat := newEmbeddedCatalog(t)
	ident := table.Identifier{"watched", "events"}
	tabletest.Create(storetest.Context(t.Context(), cat.Store()), t, cat.Client(), ident, tabletest.Schema())
	tbl, err := cat.LoadTable(t.Context(), ident)
	require.NoError(t, err)
	for i := range 6 {
		tbl = tabletest.Append(t, tbl, fmt.Sprintf(`[{"id":%d,"s":"x"},{"id":%d,"s":"y"}]`, 100+i, i))
	}
	setProps(t, tbl, "compactor.compact.sort-order", "id", "compactor.compact.min-file-size", "1")
	f := &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}

	const advice = "6 full-size files are unsorted; `compact --rewrite-all` sorts the table"
	require.Contains(t, f.compactor("inspect", "watched.events").stdout, advice)
	require.Regexp(t, `compact +`+advice, f.compactor("compact", "watched.events").stdout)
	require.Zero(t, f.compactor("compact", "--rewrite-all", "watched.events").code)
	require.NotContains(t, f.compactor("inspect", "watched.events").stdout, "unsorted")
}

func TestConfigShow_ListsOnlyWhatAppliesToTheTable(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t)
	f := withPolicies(t, config, "tables: [{match: watched.events, compact: {min_input_files: 9}}, {match: hr.*, expire: {retain_last: 7}}]")

	shown := f.compactor("config", "show", "--table", "watched.events").stdout
	require.Regexp(t, `(?m)^compact.min_input_files +9 +file `, shown)
	require.NotContains(t, shown, "retain_last")
	require.Less(t, strings.Count(shown, "\n"), 20)
	require.Contains(t, f.compactor("config", "show", "-v", "--table", "watched.events").stdout, "retain_last")
}
