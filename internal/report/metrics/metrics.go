// Package metrics converts the report of a run or a check to Prometheus metrics and exports them to a
// node exporter textfile or a Pushgateway.
//
// The process has exited by the time it is scraped, so the metrics are gauges and histograms of the
// last run rather than counters. To bound cardinality, only the metrics of failing, disabled, neglected or unfinished tables
// have a table label, and only for a limited number of tables.
package metrics

import (
	"context"
	"slices"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"compactor/internal/outcome"
	"compactor/internal/result"
)

// Definition describes a metric.
type Definition struct {
	Name   string
	Type   string // gauge or histogram
	Labels []string
	Help   string
}

// Names of the metrics that need special handling.
const (
	nameLastSuccess   = "compactor_last_success_timestamp_seconds"
	nameTableExitCode = "compactor_table_exit_code"
	nameTableDisabled = "compactor_table_disabled"
	nameTableBehind   = "compactor_table_behind"
	nameTableOverdue  = "compactor_table_overdue"
	nameNeglected     = "compactor_table_neglected_files"
	nameNotApplicable = "compactor_steps_not_applicable"
)

// Definitions lists the metrics of maintenance, in the order of the documentation.
func Definitions() []Definition {
	const gauge, histogram = "gauge", "histogram"
	return []Definition{
		{"compactor_last_run_timestamp_seconds", gauge, nil, "When the last run ended, Unix time."},
		{nameLastSuccess, gauge, nil, "When the last run with exit code 0 ended, Unix time. A run that fails or defers all of its work keeps the value."},
		{"compactor_run_duration_seconds", gauge, nil, "How long the last run took."},
		{"compactor_run_cpu_seconds", gauge, nil, "CPU time of the last run."},
		{"compactor_run_peak_memory_bytes", gauge, nil, "Peak resident memory of the last run."},
		{"compactor_store_requests", gauge, nil, "Requests that the last run sent to object stores, including retries."},
		{"compactor_store_bytes", gauge, []string{"direction"}, "Bytes that the last run downloaded from (in) and uploaded to (out) object stores."},
		{"compactor_run_exit_code", gauge, nil, "Exit code of the last run."},
		{"compactor_build_info", gauge, []string{"version"}, "Always 1, labeled with the compactor version."},
		{"compactor_tables", gauge, []string{"status"}, "Tables of the last run by status."},
		{nameTableExitCode, gauge, []string{"table"}, "Exit code of each table whose latest maintenance was unsuccessful, for up to 50 tables. The series with an empty table label is always 0."},
		{nameTableDisabled, gauge, []string{"table"}, "1 for each table that a property, the configuration or ColdFront disables, for up to 50 tables. The series with an empty table label is always 0."},
		{nameTableBehind, gauge, []string{"table"}, "1 for each table that its latest run did not reach or left unfinished, for up to 50 tables. The series with an empty table label is always 0."},
		{nameTableOverdue, gauge, []string{"table"}, "1 for each table in which its latest run has left rows past their retention, for up to 50 tables. The series with an empty table label is always 0."},
		{nameNeglected, gauge, []string{"table"}, "Small files that stay in each table until a setting changes, for up to 50 tables. The series with an empty table label is always 0."},
		{"compactor_steps", gauge, []string{"step", "status"}, "Steps of the last run by status."},
		{nameNotApplicable, gauge, []string{"step", "reason"}, "Steps of the last run that skipped a table, or some of its files, because they do not apply. These are not failures."},
		{"compactor_step_duration_seconds", gauge, []string{"step"}, "Time the last run spent in a step, over all tables."},
		{"compactor_files", gauge, []string{"direction"}, "Data files the last run read (in) and wrote (out) in compactions that were committed."},
		{"compactor_bytes", gauge, []string{"direction"}, "Bytes of data files read (in) and written (out) by committed compactions."},
		{"compactor_rows", gauge, []string{"direction"}, "Rows read (in), written (out) and removed by delete files (deleted) in committed compactions."},
		{"compactor_rows_dropped", gauge, nil, "Rows in the partitions that ttl dropped in the last run."},
		{"compactor_small_files_left", gauge, nil, "Data files below the minimum size that remain after compaction."},
		{"compactor_delete_files_removed", gauge, nil, "Obsolete delete files removed by the last run."},
		{"compactor_equality_delete_files_converted", gauge, nil, "Equality delete files converted to position deletes or deletion vectors."},
		{"compactor_equality_delete_files_left", gauge, nil, "Equality delete files that remain after compaction."},
		{"compactor_equality_delete_records_left", gauge, nil, "Records in the remaining equality delete files. A record can match any number of rows."},
		{"compactor_manifests", gauge, []string{"direction"}, "Manifests the last run merged (in) and wrote in their place (out)."},
		{"compactor_groups_left", gauge, nil, "Planned file groups that were deferred, failed or had no task result."},
		{"compactor_files_left", gauge, nil, "Data files in the file groups deferred to the next run."},
		{"compactor_bytes_left", gauge, nil, "Bytes of the data files in the file groups deferred to the next run."},
		{"compactor_tables_not_reached", gauge, nil, "Tables on which no step started before --max-duration or a signal."},
		{"compactor_snapshots_expired", gauge, nil, "Snapshots the last run expired."},
		{"compactor_snapshots_left", gauge, nil, "Snapshots that remain after expiration."},
		{"compactor_deletes", gauge, []string{"result"}, "Files selected by expiration and orphan removal, by result: deleted, failed, or left for the next run."},
		{"compactor_deleted_bytes", gauge, []string{"result"}, "Bytes that expiration and orphan removal freed, or moved to the trash (trashed)."},
		{"compactor_reclaimable_bytes", gauge, nil, "Estimated bytes of data and delete files that expiration would free in the tables where it is disabled."},
		{"compactor_conflicts", gauge, nil, "Steps that ended with a conflict."},
		{"compactor_foreign_commits", gauge, nil, "Snapshots committed by other writers while the last run held the claim."},
		{"compactor_claims_lost", gauge, nil, "Steps that ended because the claim was lost."},
		{"compactor_claim_wait_seconds", histogram, nil, "Time spent waiting for each claim in the last run."},
		{"compactor_claim_hold_seconds", histogram, nil, "The longest hold of the claim in each round of the last run."},
	}
}

// labelValues returns the label values that are always exported, in the order that addToGauge expects.
func labelValues() map[string][]string {
	out := map[string][]string{
		"compactor_files": {"in", "out"}, "compactor_bytes": {"in", "out"}, "compactor_rows": {"in", "out", "deleted"},
		"compactor_manifests": {"in", "out"}, "compactor_deletes": {"deleted", "failed", "left"}, nameTableExitCode: {""},
		"compactor_deleted_bytes": {"freed", "trashed"}, "compactor_step_duration_seconds": result.ScheduledSteps(),
		nameTableDisabled: {""}, nameNeglected: {""}, nameTableBehind: {""}, nameTableOverdue: {""}, "compactor_store_bytes": {"in", "out"},
	}
	for _, status := range outcome.Statuses() {
		out["compactor_tables"] = append(out["compactor_tables"], string(status))
	}
	return out
}

type collector struct {
	registry   *prometheus.Registry
	gauges     map[string]*prometheus.GaugeVec
	histograms map[string]prometheus.Histogram
	values     map[string][]string
}

// register registers metrics and initializes them to 0. A destination would otherwise keep
// the previous value of a metric that this run does not set.
func register(definitions []Definition, values map[string][]string) *collector {
	c := &collector{prometheus.NewRegistry(), map[string]*prometheus.GaugeVec{}, map[string]prometheus.Histogram{}, values}
	for _, d := range definitions {
		if d.Type == "histogram" {
			c.histograms[d.Name] = prometheus.NewHistogram(prometheus.HistogramOpts{Name: d.Name, Help: d.Help, Buckets: prometheus.ExponentialBuckets(0.01, 4, 9)})
			c.registry.MustRegister(c.histograms[d.Name])
			continue
		}
		g := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: d.Name, Help: d.Help}, d.Labels)
		c.gauges[d.Name] = g
		c.registry.MustRegister(g)
		if len(d.Labels) == 0 && d.Name != nameLastSuccess && d.Name != nameLastCheckOfAll {
			g.WithLabelValues()
		}
		for _, v := range c.values[d.Name] {
			g.WithLabelValues(v)
		}
	}
	return c
}

func (c *collector) set(name string, value float64, labels ...string) {
	c.gauges[name].WithLabelValues(labels...).Set(value)
}

// addToGauge increments a gauge. For a labeled gauge, pass one number per label value.
func addToGauge[N int | int64](c *collector, name string, numbers ...N) {
	for i, n := range numbers {
		var label []string
		if values := c.values[name]; len(values) > 0 {
			label = values[i : i+1]
		}
		c.gauges[name].WithLabelValues(label...).Add(float64(n))
	}
}

func unixSeconds(t time.Time) float64 { return float64(t.UnixMilli()) / 1000 }

// deferredAllWork reports whether a run deferred work without having done any.
func deferredAllWork(rep result.Run) bool {
	isDeferred := func(t result.Table) bool { return t.Status == outcome.Deferred }
	return slices.ContainsFunc(rep.Tables, isDeferred) && !slices.ContainsFunc(rep.Tables, didWork)
}

func didWork(t result.Table) bool {
	return slices.ContainsFunc(t.Steps, func(s result.Step) bool { return s.Status == outcome.Done })
}

// collect computes the metrics of a report.
func collect(rep result.Run, earlier published, gone Gone) *collector {
	// Initialize the series of every step.
	c := register(Definitions(), labelValues())
	for _, step := range c.values["compactor_step_duration_seconds"] {
		c.set("compactor_steps", 0, step, string(outcome.Done))
		for _, limitation := range outcome.Limitations() {
			c.set(nameNotApplicable, 0, step, string(limitation))
		}
	}

	c.set("compactor_last_run_timestamp_seconds", unixSeconds(rep.FinishedAt))
	c.set("compactor_run_duration_seconds", rep.FinishedAt.Sub(rep.StartedAt).Seconds())
	c.set("compactor_run_exit_code", float64(rep.ExitCode))
	c.set("compactor_run_cpu_seconds", time.Duration(rep.Cost.CPU).Seconds())
	addToGauge(c, "compactor_run_peak_memory_bytes", rep.Cost.PeakMemory)
	addToGauge(c, "compactor_store_requests", rep.Cost.Requests)
	addToGauge(c, "compactor_store_bytes", rep.Cost.Downloaded, rep.Cost.Uploaded)
	c.set("compactor_build_info", 1, rep.Version)

	if rep.ExitCode == 0 && !deferredAllWork(rep) {
		c.set(nameLastSuccess, unixSeconds(rep.FinishedAt))
	}

	totals := rep.CountTotals()
	left := rep.CountWorkLeft()
	addToGauge(c, "compactor_deleted_bytes", totals.BytesFreed, totals.BytesTrashed)
	addToGauge(c, "compactor_reclaimable_bytes", totals.ReclaimableBytes)
	addToGauge(c, "compactor_rows_dropped", totals.Dropped.Rows)
	addToGauge(c, "compactor_groups_left", left.Groups)
	addToGauge(c, "compactor_files_left", left.Files)
	addToGauge(c, "compactor_bytes_left", left.Bytes)
	addToGauge(c, "compactor_tables_not_reached", left.TablesNotReached)

	exitCodes := map[string]float64{}
	for _, t := range rep.Tables {
		c.gauges["compactor_tables"].WithLabelValues(string(t.Status)).Inc()

		// A table that the run had no time for keeps its last exit code, or its alert would start over.
		if t.Status != outcome.Deferred || didWork(t) {
			exitCodes[t.Table] = float64(t.ExitCode)
		}
		for _, s := range t.Steps {
			c.addStep(s)
		}
	}
	c.setTables(nameTableExitCode, earlier, exitCodes, gone)
	c.setNeglect(rep, earlier, gone)
	c.setBehind(rep, earlier, gone)
	c.setOverdue(rep, earlier, gone)
	return c
}

// setBehind sets the metric of the tables with a backlog. Only a run that includes compaction can show that it has ended.
func (c *collector) setBehind(rep result.Run, earlier published, gone Gone) {
	behind := map[string]float64{}
	for _, t := range rep.Tables {
		if t.IsBehind(result.NotReached) || t.IsBehind(result.Unfinished) {
			behind[t.Table] = 1
		} else if hasStep(t, result.StepCompact) {
			behind[t.Table] = 0
		}
	}
	c.setTables(nameTableBehind, earlier, behind, gone)
}

// setOverdue sets the metric of the tables that do not meet a retention policy. Only a scheduled run applies all policies,
// and can show that they are met.
func (c *collector) setOverdue(rep result.Run, earlier published, gone Gone) {
	overdue := map[string]float64{}
	for _, t := range rep.Tables {
		isScheduled := hasStep(t, result.StepCompact) && hasStep(t, result.StepExpire)
		if t.IsBehind(result.HasOverdue) {
			overdue[t.Table] = 1
		} else if isScheduled {
			overdue[t.Table] = 0
		}
	}
	c.setTables(nameTableOverdue, earlier, overdue, gone)
}

func hasStep(t result.Table, name string) bool {
	return slices.ContainsFunc(t.Steps, func(s result.Step) bool { return s.Step == name })
}

// setNeglect sets the metrics of the tables that are not being compacted. Only a compaction that has found the table
// disabled, or has planned it, changes a table's values.
func (c *collector) setNeglect(rep result.Run, earlier published, gone Gone) {
	disabled, neglected := map[string]float64{}, map[string]float64{}
	for _, t := range rep.Tables {
		for _, s := range t.Steps {
			hasVerdict := s.Status == outcome.Done || s.Status == outcome.NothingToDo || s.IsNotApplicable() || s.NeglectedFiles > 0
			if s.Step != result.StepCompact || !hasVerdict {
				continue
			}
			neglected[t.Table] = float64(s.NeglectedFiles)
			disabled[t.Table] = 0
			if s.Code == result.TableDisabled || s.Code == result.TableReadOnly {
				disabled[t.Table] = 1
			}
		}
	}
	c.setTables(nameTableDisabled, earlier, disabled, gone)
	c.setTables(nameNeglected, earlier, neglected, gone)
}

func (c *collector) addStep(s result.Step) {
	c.gauges["compactor_steps"].WithLabelValues(s.Step, string(s.Status)).Inc()
	c.gauges["compactor_step_duration_seconds"].WithLabelValues(s.Step).Add(time.Duration(s.Duration).Seconds())
	addToGauge(c, "compactor_files", s.Rewritten.FilesIn, s.Rewritten.FilesOut)
	addToGauge(c, "compactor_bytes", s.Rewritten.BytesIn, s.Rewritten.BytesOut)
	addToGauge(c, "compactor_rows", s.Rewritten.RowsIn, s.Rewritten.RowsOut, s.Rewritten.RowsDeleted)
	addToGauge(c, "compactor_delete_files_removed", s.DeletesRemoved)
	addToGauge(c, "compactor_equality_delete_files_converted", s.DeletesConverted)
	addToGauge(c, "compactor_equality_delete_files_left", s.EqualityFiles)
	addToGauge(c, "compactor_equality_delete_records_left", s.EqualityKeys)
	addToGauge(c, "compactor_foreign_commits", len(s.ConcurrentCommits))

	if s.Limitation != "" {
		c.gauges[nameNotApplicable].WithLabelValues(s.Step, string(s.Limitation)).Inc()
	}
	if s.SmallFilesLeft != nil {
		addToGauge(c, "compactor_small_files_left", *s.SmallFilesLeft)
	}
	if m := s.Manifests; m != nil && s.Status == outcome.Done {
		addToGauge(c, "compactor_manifests", m.Rewritten, m.Created)
	}
	if e := s.Expire; e != nil {
		if s.Status == outcome.Done || s.Status == outcome.Partial {
			addToGauge(c, "compactor_snapshots_expired", len(e.Snapshots))
		}
		addToGauge(c, "compactor_snapshots_left", e.Retained)
		addToGauge(c, "compactor_deletes", e.Files.Deleted, e.Files.Failed, e.Files.Left)
	}
	if o := s.Orphans; o != nil {
		addToGauge(c, "compactor_deletes", o.Deleted, o.Failed, o.Left)
	}

	switch s.Status {
	case outcome.Conflict:
		addToGauge(c, "compactor_conflicts", 1)
	case outcome.Lost:
		addToGauge(c, "compactor_claims_lost", 1)
	}
	for _, r := range s.Rounds {
		c.histograms["compactor_claim_wait_seconds"].Observe(time.Duration(r.ClaimWait).Seconds())
		c.histograms["compactor_claim_hold_seconds"].Observe(time.Duration(r.LongestHold).Seconds())
	}
}

// Publish exports a report's metrics to every destination and returns the joined errors. The
// textfile is replaced atomically. Both destinations keep the time of the last success after a
// failed run. Publish is idempotent.
func Publish(ctx context.Context, target Target, rep result.Run, gone Gone) error {
	return publish(ctx, target, func(earlier published) *collector { return collect(rep, earlier, gone) })
}
