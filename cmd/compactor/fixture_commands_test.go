package main

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/doctor"
	"compactor/internal/engine"
)

// compactor runs the command line in this process.
func (f *fixture) compactor(args ...string) execution { return f.runWithStdin(f.stdin, args...) }

// runWithStdin is like compactor but uses the given standard input.
func (f *fixture) runWithStdin(stdin string, args ...string) execution {
	f.t.Helper()
	f.awaitStoreClock(args)

	var stdout, stderr bytes.Buffer
	err := run(context.Background(), cmdline.Env{
		Args:   append([]string{"compactor"}, args...),
		Getenv: func(k string) (string, bool) { v, ok := f.env[k]; return v, ok },
		Stdin:  strings.NewReader(stdin),
		Stdout: &stdout, Stderr: &stderr, Now: f.now,
		TestHook: func(pointer any) {
			if faults, ok := pointer.(*engine.Faults); ok {
				*faults = f.rewriteFaults
			}
		},
	})
	if err != nil && !cmdline.WasReported(err) {
		fmt.Fprintln(&stderr, "compactor:", err)
	}
	return execution{code: cmdline.ExitCode(err), stdout: stdout.String(), stderr: stderr.String()}
}

func (f *fixture) args(command string, flags ...string) []string {
	return slices.Concat([]string{command, "--config", f.config, "--output", "json"}, flags, []string{f.name()})
}

// runOnTable runs a command on the table, with JSON output.
func (f *fixture) runOnTable(command string, flags ...string) execution {
	f.t.Helper()
	return f.compactor(f.args(command, flags...)...)
}

func (f *fixture) compactArgs(flags ...string) []string {
	return slices.Concat([]string{"compact", "--config", f.config, "--output", "json"}, flags, []string{f.name()})
}

// compact runs the compact command on the table, with JSON output.
func (f *fixture) compact(flags ...string) execution {
	f.t.Helper()
	return f.compactor(f.compactArgs(flags...)...)
}

// orphans runs the orphans command on the table, with JSON output.
func (f *fixture) orphans(flags ...string) execution {
	f.t.Helper()
	return f.compactor(slices.Concat([]string{"orphans", "--config", f.config, "--output", "json"}, flags, []string{f.name()})...)
}

func (f *fixture) trash() []string {
	f.t.Helper()
	return slices.DeleteFunc(f.objects(), func(p string) bool { return !isInTrash(p) })
}

// doctor runs the doctor command and returns its validated JSON report and the raw result.
func (f *fixture) doctor(args ...string) (doctorReport, execution) {
	f.t.Helper()
	for _, defaultFlag := range [][]string{{"--timeout", "2m"}, {"--max-skew", "1m"}} {
		if !slices.Contains(args, defaultFlag[0]) {
			args = append(args, defaultFlag...)
		}
	}

	r := f.compactor(append([]string{"doctor", "--config", f.config, "-o", "json"}, args...)...)
	var rep doctorReport
	require.NoError(f.t, json.Unmarshal([]byte(r.stdout), &rep), "%s\n%s", r.stdout, r.stderr)

	requireMatchesSchemaFile(f.t, doctorSchema, r.stdout)
	require.Equal(f.t, r.code, rep.ExitCode)
	require.Equal(f.t, r.code == 0, rep.Healthy)
	for _, c := range rep.Checks {
		if c.Verdict != doctor.OK && c.Verdict != doctor.Skipped {
			require.NotEmpty(f.t, c.Remedy, "every finding needs a remedy: %v", c)
		}
	}
	return rep, r
}

// status runs `claim status` and returns the entry for the fixture's table.
func (f *fixture) status(t *testing.T, flags ...string) statusDoc {
	t.Helper()
	r := f.compactor(slices.Concat([]string{"claim", "status", "--config", f.config, "--output", "json"}, flags, []string{f.name()})...)
	require.Equal(t, 0, r.code, r.stderr)

	var doc struct {
		Tables []statusDoc `json:"tables"`
	}
	require.NoError(t, json.Unmarshal([]byte(r.stdout), &doc), r.stdout)
	require.Len(t, doc.Tables, 1)
	return doc.Tables[0]
}

// execArgs returns the arguments for running command with `claim exec --no-catalog`.
func (f *fixture) execArgs(flags []string, command ...string) []string {
	return slices.Concat([]string{"claim", "exec", "--config", f.config, "--no-catalog"}, flags, []string{f.name(), "--"}, command)
}

// textOf returns the text report of a command on the table.
func (f *fixture) textOf(args ...string) string {
	return f.compactor(append(args, "--config", f.config, f.name())...).stdout
}

// runLikeCron runs a command on all tables of the fixture, with both streams redirected to one file.
func (f *fixture) runLikeCron(command string, flags ...string) (code int, output string) {
	f.t.Helper()
	file, err := os.Create(filepath.Join(f.t.TempDir(), "output"))
	require.NoError(f.t, err)
	code = cmdline.ExitCode(run(f.t.Context(), cmdline.Env{
		Args:   append([]string{"compactor", command, "--config", f.config, f.ident[0] + ".*"}, flags...),
		Getenv: func(k string) (string, bool) { v, ok := f.env[k]; return v, ok },
		Stdout: file, Stderr: file,
	}))
	require.NoError(f.t, file.Close())

	raw, err := os.ReadFile(file.Name())
	require.NoError(f.t, err)
	return code, string(raw)
}

// runEveryStep runs all steps on one table and returns the status and limitation of each step.
func (f *fixture) runEveryStep(wantCode int, selector string) map[string]string {
	f.t.Helper()
	for _, name := range []string{"STATISTICS", "EXPIRE", "ORPHANS"} {
		f.env["COMPACTOR_DEFAULTS_"+name+"_ENABLED"] = "true"
	}
	r := f.compactor("run", "--config", f.config, "-o", "json", selector)
	require.Equal(f.t, wantCode, r.code, r.stdout+r.stderr)

	var doc struct {
		Tables []struct {
			Steps []struct{ Step, Status, Limitation string }
		}
	}
	require.NoError(f.t, json.Unmarshal([]byte(r.stdout), &doc))
	outcomes := map[string]string{}
	for _, s := range doc.Tables[0].Steps {
		outcomes[s.Step] = strings.TrimSpace(s.Status + " " + s.Limitation)
	}
	return outcomes
}

func (f *fixture) runWorker(tasks string) execution {
	return f.runWithStdin(tasks, "work", "--config", f.config)
}
