package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"time"

	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/spark"
	"compactor/internal/textfmt"
	"compactor/pkg/maintenance"
)

const (
	sparkRemoteFlag = "spark-remote"
	// configuredRemote is the value of --spark-remote that selects the address in spark.remote.
	configuredRemote = "configured"
)

func sparkFlags() []keyFlag {
	return []keyFlag{
		{sparkRemoteFlag, "spark.remote", "rewrite on Spark executors through the Spark Connect `URL`, such as sc://host:15002; \"configured\" uses spark.remote"},
		{"spark-command", "spark.command", "`COMMAND` that runs compactor work on the executors"},
	}
}

// workerCommandSuffix keeps Spark from aborting the query when one group fails (exit code 3), times
// out (124) or runs out of memory (137). After any other failure it sleeps, because Spark loses the
// error output of a process that exits too quickly. It avoids semicolons, which some clients treat
// as the end of a statement.
const workerCommandSuffix = " || [[ $? =~ ^(3|124|137)$ ]] || ! sleep 1"

// maxCommitReserve caps the part of --max-duration that is reserved for committing Spark's output.
// The reserve is otherwise a tenth of the remaining time.
const maxCommitReserve = time.Minute

// transformQuery returns a query that runs command on Spark's executors, with one task per
// partition, and selects the command's output lines.
func transformQuery(command string, tasks []maintenance.Task) string {
	lines := make([]string, len(tasks))
	for i, t := range tasks {
		raw, _ := json.Marshal(t) // Strings and numbers always marshal.
		lines[i] = fmt.Sprintf("(%d, %s)", i, quoteSparkString(string(raw)))
	}
	return fmt.Sprintf(`SELECT TRANSFORM(task) USING %s AS (result STRING)
FROM (SELECT /*+ REPARTITION_BY_RANGE(%d, i) */ task FROM VALUES
%s
AS tasks(i, task))`, quoteSparkString(command+workerCommandSuffix), len(tasks), strings.Join(lines, ",\n"))
}

// compactOnExecutors runs "compactor work" on Spark's executors and commits the results. Groups
// without a result are left unchanged.
func compactOnExecutors(ctx context.Context, tgt target, o maintenance.CompactOptions) (result.Step, error) {
	cfg := tgt.session.cfg.Spark
	for _, pair := range tgt.session.childEnv() {
		cfg.Command = "export " + textfmt.ShellQuote(pair) + "; " + cfg.Command
	}

	// Spark never kills the process, even for a canceled query, so a hung worker needs a timeout.
	command := fmt.Sprintf("timeout -k 10 %d bash -c %s", int(time.Duration(cfg.Timeout).Seconds()), textfmt.ShellQuote(cfg.Command))

	return tgt.maintainer().CompactRemote(ctx, tgt.Table, o, func(ctx context.Context, tasks []maintenance.Task) ([]maintenance.TaskResult, error) {
		lines, err := tgt.querySpark(ctx, transformQuery(command, tasks), func(done, total int) {
			if total == len(tasks) { // Earlier stages only distribute the tasks.
				tgt.Task.SetActivity(fmt.Sprintf("%d of %d groups rewritten by Spark", done, total))
			}
		})

		results := make([]maintenance.TaskResult, len(lines))
		for i, line := range lines {
			if parseErr := json.Unmarshal([]byte(line), &results[i]); parseErr != nil {
				return nil, fmt.Errorf("executors returned %q, which is not output of compactor work: check spark.command", line)
			}
		}
		return results, err
	})
}

// querySpark runs a query within the time that remains of --max-duration and returns its rows.
func (t target) querySpark(ctx context.Context, sql string, progress func(done, total int)) ([]string, error) {
	if s := t.session; s.budget.HasDeadline() {
		var cancel context.CancelFunc
		remaining := s.budget.TimeLeft()
		ctx, cancel = context.WithTimeoutCause(ctx, remaining-min(maxCommitReserve, remaining/10), runner.ErrMaxDuration)
		defer cancel()
	}

	t.Task.SetActivity("waiting for Spark")
	cfg := t.session.cfg.Spark
	return spark.Server{Remote: cfg.Remote.Reveal(), Token: cfg.Token.Reveal()}.Query(ctx, sql, progress)
}

// quoteSparkString quotes a string literal for Spark SQL.
func quoteSparkString(s string) string { return "'" + sparkEscapes.Replace(s) + "'" }

var sparkEscapes = strings.NewReplacer(`\`, `\\`, `'`, `\'`)
