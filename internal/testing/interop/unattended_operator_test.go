//go:build interop

package interop

import (
	"bytes"
	"encoding/json"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// operator runs compactor, which reaches the lake through proxies that apply the LakeClock.
type operator struct {
	t       *testing.T
	harness *harness
	config  string
	onWrite atomic.Pointer[func()] // Runs after a server has applied a write, before compactor learns of it.
}

func newOperator(t *testing.T, lake *testenv.Lake, clock *testenv.LakeClock) *operator {
	o := &operator{t: t, config: filepath.Join(t.TempDir(), "compactor.yaml")}
	o.setPolicy(unattendedPolicy)

	proxied := *lake
	for _, address := range []*string{&proxied.S3Endpoint, &proxied.CatalogURI} {
		proxy := testenv.NewProxy(t, *address)
		proxy.Handle(testenv.Rule{
			Action: testenv.RewriteResponse(clock.AgeResponse),
			OnForwarded: func(r *http.Request, _ int) {
				if onWrite := o.onWrite.Load(); onWrite != nil && isWriteRequest(r) {
					(*onWrite)()
				}
			},
		})
		*address = proxy.URL
	}
	o.harness = &harness{t: t, lake: &proxied}
	o.harness.setClaimMode(claim.ModeAdvisory)
	return o
}

func (o *operator) setPolicy(policy string) {
	require.NoError(o.t, os.WriteFile(o.config, []byte(policy), 0o600))
}

func (o *operator) command(args ...string) *exec.Cmd {
	return o.harness.command(args[0], slices.Concat(args[1:], []string{"--config", o.config, "--output", "json"})...)
}

func (o *operator) run(args ...string) lakeReport {
	var log bytes.Buffer
	cmd := o.command(args...)
	cmd.Stderr = &log
	out, _ := cmd.Output() // The caller checks the exit code.

	report := lakeReport{code: cmd.ProcessState.ExitCode(), output: fmt.Sprintf("compactor %v\n%s%s", args, &log, out)}
	require.NoError(o.t, json.Unmarshal(out, &report), report.output)
	return report
}

// runSchedule runs the commands of one day. A single run stands for the 24 hourly runs.
func (o *operator) runSchedule() (run, check lakeReport) {
	return o.run("run", "--all", "--parallel", "2", "--max-duration", "50m"), o.run("check", "--all")
}

// killRun starts a run and kills it after a number of writes, if it makes that many.
func (o *operator) killRun(writes int) {
	cmd := o.command("run", "--all")
	started := make(chan struct{})
	var count atomic.Int64
	onWrite := func() {
		if count.Add(1) >= int64(writes) {
			<-started
			_ = cmd.Process.Kill() // A concurrent write may have killed it.
		}
	}
	o.onWrite.Store(&onWrite)
	defer o.onWrite.Store(nil)

	require.NoError(o.t, cmd.Start())
	close(started)
	if err := cmd.Wait(); err != nil {
		require.EqualError(o.t, err, "signal: killed")
		o.t.Logf("compactor dies after write %d", writes)
	}
}

// lakeReport is the JSON report of any command.
type lakeReport struct {
	code   int
	output string

	Tables []tableReport
}

type tableReport struct {
	Table    string
	Status   string
	ExitCode int `json:"exit_code"`
	Steps    []stepReport
	Erasure  struct{ Total string }
	Storage  struct {
		Live        int64 `json:"live_bytes"`
		Retained    int64 `json:"retained_bytes"`
		Reclaimable int64 `json:"reclaimable_bytes"`
		Listed      map[string]int64
	}
}

type stepReport struct {
	Step       string
	Status     string
	Reason     string
	Limitation string
	Orphans    struct {
		Dropped    droppedTables `json:"dropped_tables"`
		NextSearch string        `json:"next_search"`
	}
}

type droppedTables struct {
	UUIDs []string
	Files int
	Bytes int64
}

func (r lakeReport) table(name string) tableReport {
	for _, table := range r.Tables {
		if table.Table == name {
			return table
		}
	}
	return tableReport{}
}

func (r tableReport) step(name string) stepReport {
	for _, step := range r.Steps {
		if step.Step == name {
			return step
		}
	}
	return stepReport{}
}

// requireQuiet requires that a scheduled command covered every table and raised no alarm.
func (s *simulation) requireQuiet(report lakeReport) {
	require.Zero(s.t, report.code, report.output)
	require.Len(s.t, report.Tables, len(s.tables), report.output)
}

func (s *simulation) runByHand(args ...string) {
	s.t.Log("compactor", args)
	report := s.operator.run(args...)
	require.Zero(s.t, report.code, report.output)
}

// expireNow expires all snapshots but the current one.
func (s *simulation) expireNow(table *modelTable, flags ...string) {
	s.runByHand(append([]string{"expire", table.name, "--older-than", "0s"}, flags...)...)
	require.Len(s.t, s.view(table).Snapshots, 1)
	clear(table.lastCurrent)
}

func (s *simulation) expireAndKeepFiles(table *modelTable) {
	before := s.view(table).Files
	s.expireNow(table, "--keep-files")
	after := s.view(table).Files
	for _, key := range before {
		if !slices.Contains(after, key) {
			s.files.kept[key] = "--keep-files"
		}
	}
}

func (s *simulation) trashForNinetyDays(table *modelTable) {
	s.runByHand("orphans", table.name, "--older-than", "1d", "--grace-period", "90d")
	trash := s.view(table).Prefix + "_compactor/trash/"
	before := len(s.files.kept)
	for key := range storedFiles(s.lake.Objects(s.t, "")) {
		if strings.HasPrefix(key, trash) {
			s.files.kept[key] = "--grace-period 90d"
		}
	}
	require.Greater(s.t, len(s.files.kept), before, "the trash is empty")
}

// followAdvice requires that a limitation skips a step, and runs the command that the report prints.
func (s *simulation) followAdvice(table, step, limitation string) {
	report := s.operator.run("run", table)
	require.Zero(s.t, report.code, report.output)
	skipped := report.table(table).step(step)
	require.Equal(s.t, limitation, skipped.Limitation, report.output)

	advice := regexp.MustCompile(`compactor (\w+ \S+ --(?:discard-commit|dropped-table) \S*\w)`).FindStringSubmatch(testenv.WithoutCatalogFlags(skipped.Reason))
	require.NotNil(s.t, advice, skipped.Reason)
	s.runByHand(strings.Fields(advice[1])...)
	s.removeHints()
}

// removeHints keeps an extra run from delaying the work that the audit expects of the day's scheduled run.
func (s *simulation) removeHints() {
	for key := range s.lake.Objects(s.t, "") {
		if strings.HasSuffix(key, hintSuffix) {
			_, err := s3Client(s.lake).DeleteObject(s.t.Context(), &s3.DeleteObjectInput{Bucket: &s.lake.Bucket, Key: &key})
			require.NoError(s.t, err)
		}
	}
}

// discardCommit settles a failed commit. Compaction must then resume.
func (s *simulation) discardCommit(table *modelTable) {
	s.followAdvice(table.name, "compact", "unregistered-commit")
	table.hasFailedCommit = false

	report := s.operator.run("run", table.name)
	require.Equal(s.t, "done", report.table(table.name).step("compact").Status, report.output)
}

// loseFile removes a live file for one pass of the schedule, which must raise an alarm for this table
// and no other. The file then returns, so the next pass must be quiet.
func (s *simulation) loseFile(table *modelTable, kind string) {
	key := s.view(table).LiveFile[kind]
	require.NotEmpty(s.t, key, "%s has no %s", table.name, kind)
	s.t.Logf("%s loses the %s %s", table.name, kind, key)
	s.lake.Rename(s.t, key, "lost")
	defer s.lake.Rename(s.t, "lost", key)
	defer s.removeHints()

	run, check := s.operator.runSchedule()
	require.Equal(s.t, exitBroken, check.code, check.output)
	require.Contains(s.t, check.output, key)
	if kind == "data file" || kind == "delete file" {
		require.Equal(s.t, exitBroken, run.code, run.output)
	}
	for _, other := range s.tables {
		isBroken := other == table
		require.Equal(s.t, isBroken, run.table(other.name).ExitCode != 0, "%s in %s", other.name, run.output)
		require.Equal(s.t, isBroken, check.table(other.name).Status != "intact", "%s in %s", other.name, check.output)
	}
}
