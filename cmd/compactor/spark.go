package main

import (
	"context"
	"encoding/json"
	"fmt"
	"strconv"
	"strings"
	"time"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/planner"
	"compactor/internal/spark"
	"compactor/pkg/maintenance"
)

const (
	sparkRemoteFlag = "spark-remote"
	// configuredRemote is the value of --spark-remote that selects the address in spark.remote.
	configuredRemote = "configured"

	engineFlag = "engine"
	// engineSpark is the value of --engine that selects Spark's rewrite_data_files procedure.
	engineSpark = "spark"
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
func compactOnExecutors(ctx context.Context, tgt target, o maintenance.CompactOptions) (maintenance.StepReport, error) {
	cfg := tgt.session.cfg.Spark
	for _, pair := range tgt.session.childEnv() {
		cfg.Command = "export " + shellQuote(pair) + "; " + cfg.Command
	}

	// Spark never kills the process, even for a canceled query, so a hung worker needs a timeout.
	command := fmt.Sprintf("timeout -k 10 %d bash -c '%s'", int(time.Duration(cfg.Timeout).Seconds()), strings.ReplaceAll(cfg.Command, "'", `'\''`))

	return tgt.maintainer(nil).CompactRemote(ctx, tgt.table, o, func(ctx context.Context, tasks []maintenance.Task) ([]maintenance.TaskResult, error) {
		lines, err := tgt.querySpark(ctx, transformQuery(command, tasks), func(done, total int) {
			if total == len(tasks) { // Earlier stages only distribute the tasks.
				tgt.task.SetActivity(fmt.Sprintf("%d of %d groups rewritten by Spark", done, total))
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
	if s := t.session; !s.deadline.IsZero() {
		var cancel context.CancelFunc
		remaining := s.deadline.Sub(s.now())
		ctx, cancel = context.WithTimeoutCause(ctx, remaining-min(maxCommitReserve, remaining/10), errMaxDuration)
		defer cancel()
	}

	t.task.SetActivity("waiting for Spark")
	return t.spark().Query(ctx, sql, progress)
}

func (t target) spark() spark.Server {
	cfg := t.session.cfg.Spark
	return spark.Server{Remote: cfg.Remote.Reveal(), Token: cfg.Token.Reveal()}
}

// alterTableInSpark creates or drops a branch. The statement is short and ignores cancellation, so
// that a drop cannot overtake the create.
func (t target) alterTableInSpark(ctx context.Context, change string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), maxCommitReserve)
	defer cancel()
	catalog := t.session.cfg.Spark.Catalog
	_, err := t.spark().Query(ctx, "ALTER TABLE "+quoteSparkIdentifier(catalog)+"."+quoteSparkIdentifier(t.table.Identifier()...)+" "+change, func(int, int) {})
	if err != nil {
		return fmt.Errorf("alter the table in Spark's catalog %s (spark.catalog): %w", catalog, err)
	}
	return nil
}

// compactWithProcedure runs Spark's rewrite_data_files on a temporary branch, so that only compactor
// commits the result. If the branch cannot be dropped, it becomes eligible for expiration within two days.
func compactWithProcedure(ctx context.Context, tgt target, o maintenance.CompactOptions, options string) (maintenance.StepReport, error) {
	if o.Plan.ClusterBy != "" {
		o.Plan.Strategy = planner.StrategyZOrder
	}

	branch, created := "compactor-"+tgt.session.runID, false
	defer func() {
		if !created {
			return
		}
		if err := tgt.alterTableInSpark(ctx, "DROP BRANCH IF EXISTS "+quoteSparkIdentifier(branch)); err != nil {
			tgt.session.log.Warn().Err(err).Str("table", tgt.name).Str("branch", branch).
				Msg("failed to drop the temporary branch; it remains until it expires")
		}
	}()

	return tgt.maintainer(nil).CompactOnBranch(ctx, tgt.table, branch, o, func(ctx context.Context, sortedBy string) error {
		created = true
		create := "CREATE BRANCH " + quoteSparkIdentifier(branch)
		if branchview.Label(tgt.table) != "" { // Spark starts from main by default.
			create += fmt.Sprintf(" AS OF VERSION %d", tgt.table.CurrentSnapshot().SnapshotID)
		}

		// A branch's age is measured from its snapshot.
		age := tgt.session.now().Sub(time.UnixMilli(tgt.table.CurrentSnapshot().TimestampMs))
		if err := tgt.alterTableInSpark(ctx, fmt.Sprintf("%s RETAIN %d DAYS", create, int(age.Hours()/24)+2)); err != nil {
			return err
		}
		if ctx.Err() != nil {
			return fmt.Errorf("rewrite by Spark: %w", context.Cause(ctx))
		}

		call := fmt.Sprintf("CALL %s.system.rewrite_data_files(table => %s, branch => %s, options => map(%s)",
			quoteSparkIdentifier(tgt.session.cfg.Spark.Catalog), quoteSparkString(quoteSparkIdentifier(tgt.table.Identifier()...)), quoteSparkString(branch), options)
		if sortedBy != "" {
			call += ", strategy => 'sort', sort_order => " + quoteSparkString(sortedBy)
		}
		if o.Plan.Where != "" {
			call += ", where => " + quoteSparkString(o.Plan.Where)
		}
		_, err := tgt.querySpark(ctx, call+")", func(done, total int) {
			tgt.task.SetActivity(fmt.Sprintf("%d of %d files written by Spark", done, total))
		})
		return err
	})
}

// sparkOptions converts planner options to the options map of rewrite_data_files.
func sparkOptions(o planner.Options) (string, error) {
	if o.Strategy == planner.StrategyHilbert || o.MinPartitionIdle > 0 {
		return "", fmt.Errorf("--engine spark supports neither strategy hilbert nor min_partition_idle: %w", maintenance.ErrSkipped)
	}

	options := []string{"'rewrite-all'", quoteSparkString(strconv.FormatBool(o.RewriteAll))}
	for name, value := range map[string]int64{
		"target-file-size-bytes": o.TargetFileSize, "min-file-size-bytes": o.MinFileSize, "max-file-size-bytes": o.MaxFileSize,
		"min-input-files": int64(o.MinInputFiles), "delete-file-threshold": int64(o.DeleteFileThreshold), "max-files-to-rewrite": int64(o.MaxFiles),
	} {
		if value > 0 {
			options = append(options, quoteSparkString(name), quoteSparkString(strconv.FormatInt(value, 10)))
		}
	}
	if o.DeleteRatioThreshold > 0 {
		options = append(options, "'delete-ratio-threshold'", quoteSparkString(strconv.FormatFloat(o.DeleteRatioThreshold, 'g', -1, 64)))
	}
	if o.JobOrder != "" && o.JobOrder != planner.OrderSmallFiles {
		options = append(options, "'rewrite-job-order'", quoteSparkString(o.JobOrder))
	}
	return strings.Join(options, ", "), nil
}

// quoteSparkIdentifier quotes a multipart identifier for Spark SQL.
func quoteSparkIdentifier(parts ...string) string {
	quoted := make([]string, len(parts))
	for i, p := range parts {
		quoted[i] = "`" + strings.ReplaceAll(p, "`", "``") + "`"
	}
	return strings.Join(quoted, ".")
}

// quoteSparkString quotes a string literal for Spark SQL.
func quoteSparkString(s string) string { return "'" + sparkEscapes.Replace(s) + "'" }

var sparkEscapes = strings.NewReplacer(`\`, `\\`, `'`, `\'`)
