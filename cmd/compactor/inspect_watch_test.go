package main

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"
	"unicode/utf8"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"compactor/internal/store"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// sampleTable creates a table with six small files in an embedded catalog.
func sampleTable(t *testing.T, otherTables ...string) (config string, tbl *table.Table) {
	t.Helper()
	store.Register()
	config, cat := newEmbeddedCatalog(t, otherTables...)
	tabletest.Create(cat.Context(t.Context()), t, cat.Client(), table.Identifier{"watched", "events"}, tabletest.Schema())
	tbl, err := cat.LoadTable(context.Background(), table.Identifier{"watched", "events"})
	require.NoError(t, err)
	return config, tabletest.AppendFilesInOneCommit(t, tbl, 6, 10)
}

// watchSession is an in-process run of inspect that writes to a pseudoterminal.
type watchSession struct {
	screen *lockedBuffer
	stop   context.CancelCauseFunc
	done   chan error
}

func startWatch(t *testing.T, columns uint16, env map[string]string, args ...string) watchSession {
	t.Helper()
	master, tty := openTerminal(t)
	require.NoError(t, unix.IoctlSetWinsize(int(tty.Fd()), unix.TIOCSWINSZ, &unix.Winsize{Row: 24, Col: columns}))

	w := watchSession{screen: &lockedBuffer{}, done: make(chan error, 1)}
	readDone := make(chan struct{})
	go func() {
		defer close(readDone)
		b := make([]byte, 4096)
		for {
			n, err := master.Read(b)
			_, _ = w.screen.Write(b[:n]) // Buffer writes never fail.
			if err != nil {
				return // The other end was closed.
			}
		}
	}()

	ctx, stop := context.WithCancelCause(context.Background())
	w.stop = stop
	go func() {
		w.done <- run(ctx, environment{
			args:   append([]string{"compactor", "inspect"}, args...),
			getenv: func(name string) (string, bool) { v, ok := env[name]; return v, ok },
			stdout: tty, stderr: &lockedBuffer{},
		})
	}()

	t.Cleanup(func() {
		stop(context.Canceled)
		require.NoError(t, tty.Close())
		<-readDone
	})
	return w
}

// interrupt simulates a signal and returns the exit code.
func (w watchSession) interrupt(t *testing.T, s syscall.Signal) int {
	t.Helper()
	w.stop(&signalError{s})
	select {
	case err := <-w.done:
		require.True(t, wasReported(err), "no further error is printed: %v", err)
		return exitCode(err)
	case <-time.After(time.Minute):
		t.Fatal("inspect did not exit after the signal")
		return 0
	}
}

// On a terminal, each refresh clears the screen and shows the table's current state. The exit code
// identifies the signal.
func TestInspectWatch_Terminal(t *testing.T) {
	t.Parallel()
	config, tbl := sampleTable(t)
	page := filepath.Join(t.TempDir(), "health.html")

	w := startWatch(t, 100, map[string]string{"TERM": "xterm"}, "--config", config, "--watch", "--interval", "1s", "--html", page, "watched.events")
	waitUntil(t, "the first report", func() bool { return strings.Contains(w.screen.String(), "6 files, ") })
	require.True(t, strings.HasPrefix(w.screen.String(), clearScreen))
	require.Contains(t, w.screen.String(), "\x1b[33m"+strings.Repeat("█", 40)+"\x1b[0m 6 files, ")

	tabletest.AppendFilesInOneCommit(t, tbl, 4, 10)
	waitUntil(t, "a report with the appended files", func() bool {
		frames := strings.Split(w.screen.String(), clearScreen)
		return len(frames) > 2 && strings.Contains(frames[len(frames)-1], "10 files, ")
	})
	waitUntil(t, "the updated HTML page", func() bool {
		content, err := os.ReadFile(page)
		return err == nil && bytes.Contains(content, []byte(`<data data-field="data.files" value="10">`))
	})

	require.Equal(t, 130, w.interrupt(t, syscall.SIGINT))
}

var escapePattern = regexp.MustCompile("\x1b\\[[0-9;]*[A-Za-z]")

// On a narrow terminal, only lines that cannot be wrapped exceed the width. With NO_COLOR, escape
// sequences are used only to clear the screen.
func TestInspectWatch_NarrowTerminal(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t)
	w := startWatch(t, 36, map[string]string{"NO_COLOR": "1", "TERM": "xterm"}, "--config", config, "--watch", "watched.events")
	waitUntil(t, "the first report", func() bool { return strings.Contains(w.screen.String(), "orphans ") })

	content := strings.ReplaceAll(strings.ReplaceAll(w.screen.String(), clearScreen, ""), "\r", "")
	require.NotContains(t, content, "\x1b")
	require.NotContains(t, content, "█")
	require.Regexp(t, `(?m)^    < 1\.0 MiB   #{12,} 6$`, content, "the bar leaves room for the count")
	for line := range strings.Lines(content) {
		if n := utf8.RuneCountInString(strings.TrimRight(line, "\n")); n > 36 {
			require.Regexp(t, `file://|every 10s`, line)
		}
	}
	require.Equal(t, 143, w.interrupt(t, syscall.SIGTERM))
}

// Without a terminal, reports are printed in sequence and include missing tables. SIGINT results in
// exit code 130.
func TestInspectWatch_NoTerminal(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	config, _ := sampleTable(t, "watched.other")
	f := &fixture{t: t, env: map[string]string{}}

	p := f.start("inspect", "--config", config, "--watch", "--interval=1s", "watched.*", "watched.missing")
	waitUntil(t, "two reports", func() bool { return strings.Count(p.stdout.String(), ", every 1s\n") >= 2 })
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGINT))
	r := p.result(time.Minute)
	require.Equal(t, 130, r.code, r.stderr)

	require.False(t, escapePattern.MatchString(r.stdout), r.stdout)
	require.Regexp(t, `(?m)^TABLE +FILES +SMALL +SMALL BYTES`, r.stdout)
	require.Regexp(t, `(?m)^watched\.missing: `, r.stdout)
	require.NotContains(t, r.stderr, "interrupt")

	p = f.start("inspect", "--config", config, "--watch", "--interval=1s", "-o", "json", "watched.events")
	waitUntil(t, "two documents", func() bool { return strings.Count(p.stdout.String(), "\n}\n") >= 2 })
	require.NoError(t, p.cmd.Process.Signal(syscall.SIGTERM))
	r = p.result(time.Minute)
	require.Equal(t, 143, r.code, r.stderr)

	dec := json.NewDecoder(strings.NewReader(r.stdout))
	for n := 0; dec.More(); n++ {
		var doc inspection
		require.NoError(t, dec.Decode(&doc))
		require.Equal(t, int64(6), doc.Tables[0].Data.Files)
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
		{[]string{"--interval", "5s"}, "--interval requires --watch"},
		{[]string{"--watch", "--interval", "5"}, `"5" needs a unit`},
		{[]string{"--watch", "--interval", "10ms"}, "at least 1s"},
		{[]string{"--watch", "--interval", "-5s"}, "--interval"},
		{[]string{"--html", ""}, "--html has an empty value"},
		{[]string{"--html", dir}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "pipe")}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "link")}, "not a regular file"},
		{[]string{"--html", filepath.Join(dir, "missing", "x.html")}, "no such file or directory"},
		{[]string{"--html", filepath.Join(config, "x.html")}, "not a directory"},
		{[]string{"--watch", "watched.nothing*"}, "matches no table"},
	} {
		r := f.compactor(append(append([]string{"inspect", "--config", config}, c.args...), "watched.events")...)
		require.Equal(t, 2, r.code, "%v: %s", c.args, r.stderr)
		require.Contains(t, r.stderr, c.wantErr)
		require.Empty(t, r.stdout)
	}

	for flag, value := range map[string]string{"--sort-order": "nope", "--cluster-by": "nope", "--where": "nope = 1"} {
		r := f.compactor("inspect", "--config", config, flag, value, "watched.events")
		require.Equal(t, 2, r.code, flag)
		require.Regexp(t, `^watched.events: `+flag+` ".*the table has no column nope\n$`, r.stdout)
	}

	thresholdOnly := f.compactor("inspect", "--config", config, "--active-partition-threshold", "3", "watched.events")
	require.Equal(t, 2, thresholdOnly.code)
	require.Contains(t, thresholdOnly.stdout, "which is not set")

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
	var doc inspection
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
