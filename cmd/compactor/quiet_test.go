package main

import (
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/checktest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newIdleLake creates tables t0, t1 and so on, which need no work, and enables deletion.
func newIdleLake(t *testing.T, tables int) *fixture {
	t.Helper()
	f := newFixture(t)
	for i := range tables {
		f.ident = table.Identifier{f.ident[0], fmt.Sprint("t", i)}
		tabletest.AppendFilesInOneCommit(t, f.create(), 1, 1)
	}
	f.writeConfig(string(f.mode), "tables: [{match: '*', expire: {enabled: true, older_than: 7d}, orphans: {enabled: true}}]\n")
	return f
}

func TestOutput_IdleLake(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	const tables = 15
	f := newIdleLake(t, tables)
	for i := range 3 {
		f.ident[1] = fmt.Sprint("t", i)
		setProps(t, f.load(), "gc.enabled", "false")
		f.ident[1] = fmt.Sprint("t", i+3)
		setProps(t, f.load(), "compactor.expire.older-than", "365d")
	}

	code, output := f.runLikeCron("run")
	require.Zero(t, code, output)
	require.LessOrEqual(t, strings.Count(output, "\n"), tables+10, output)
	require.Equal(t, 1, strings.Count(output, "gc.enabled=false"), output)
	require.Equal(t, 1, strings.Count(output, "shortens the table's own retention"), output)
	require.Regexp(t, `Note: \S+t3, \S+t4, \S+t5: `, output)

	setProps(t, f.load(), "write.summary.partition-limit", "10") // Causes a warning in every run.
	for _, command := range []string{"run", "check"} {
		code, output = f.runLikeCron(command, "-q")
		require.Zero(t, code, output)
		require.Empty(t, output, command)
	}
	for _, flag := range []string{"--dry-run", "--output=json", "--log-level=warn"} {
		_, output = f.runLikeCron("run", "-q", flag)
		require.Contains(t, output, f.name(), flag)
	}

	lost := checktest.Open(t, f.load()).Remove(f.load().CurrentSnapshot().ManifestList)
	for _, command := range []string{"check", "manifests", "run", "run"} { // A run skips the table until a step has failed.
		code, output = f.runLikeCron(command, "-q")
		require.NotZero(t, code, output)
		require.Contains(t, output, lost)
		require.NotContains(t, output, f.ident[0]+".t0")
	}
}

func TestOutput_SharedCauseIsPrintedOnce(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for cause, inject := range map[string]func(*fixture){
		"SignatureDoesNotMatch": func(f *fixture) { f.env["COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY"] = "mistyped-secret" },
		"cannot be reached": func(f *fixture) {
			f.env["COMPACTOR_STORAGE_S3_ENDPOINT"] = "http://" + unreachableAddr
			f.env["COMPACTOR_STORAGE_S3_MAX_RETRIES"] = "0"
		},
		"AccessDenied": func(f *fixture) {
			f.s3.Handle(testenv.Rule{
				Match:  func(*http.Request) bool { return true },
				Action: testenv.RespondWithoutForward(http.StatusForbidden, "<Error><Code>AccessDenied</Code><Message>no</Message></Error>"),
			})
		},
	} {
		t.Run(cause, func(t *testing.T) {
			t.Parallel()
			f := newIdleLake(t, 3)
			inject(f)

			for _, command := range []string{"run", "check"} {
				code, output := f.runLikeCron(command)
				require.NotZero(t, code, output)
				require.Equal(t, 1, strings.Count(output, cause), output)
				require.Regexp(t, `t1, \S+t2`, output)
			}

			r := f.compactor("run", "--config", f.config, "--output", "json", f.ident[0]+".*")
			require.LessOrEqual(t, strings.Count(r.stderr, cause), 1, r.stderr)
			require.GreaterOrEqual(t, strings.Count(r.stdout, cause), 3, "the JSON report is complete")
		})
	}
}

func TestRun_NamesTablesNotReachedOnce(t *testing.T) {
	t.Parallel()
	config, _ := sampleTable(t, "watched.empty")
	f := &fixture{t: t, env: map[string]string{"COMPACTOR_CONFIG": config}}

	r := f.compactor("run", "--all", "--max-duration", "1ns")
	require.Contains(t, r.stdout, "2 tables: 2 left for the next run", r.stderr)
	require.Contains(t, r.stdout, "Behind: not reached: watched.empty, watched.events\n")
	require.Equal(t, 2, strings.Count(r.stdout+r.stderr, "watched."), "the tables have no section of their own")
}
