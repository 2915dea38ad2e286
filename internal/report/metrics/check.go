package metrics

import (
	"context"
	"time"

	"compactor/internal/check"
)

// Names of the metrics that outlast a check.
const (
	nameLastCheckOfAll = "compactor_check_all_timestamp_seconds"
	nameTableBroken    = "compactor_check_table_broken"
	nameTableUnchecked = "compactor_check_table_unchecked"
	nameCheckOverdue   = "compactor_check_table_overdue"
)

// CheckDefinitions lists the metrics of the check command. They are separate from those of maintenance, so
// that a successful check cannot hide failing maintenance, or the reverse.
func CheckDefinitions() []Definition {
	const gauge = "gauge"
	return []Definition{
		{"compactor_check_timestamp_seconds", gauge, nil, "When the last check ended, Unix time."},
		{nameLastCheckOfAll, gauge, nil, "When the last check with --all ended, Unix time. A check that fails to start or is interrupted keeps the value."},
		{"compactor_check_duration_seconds", gauge, nil, "How long the last check took."},
		{"compactor_check_exit_code", gauge, nil, "Exit code of the last check."},
		{"compactor_check_tables", gauge, []string{"status"}, "Tables of the last check by status: intact, broken, incomplete or failed."},
		{nameTableBroken, gauge, []string{"table"}, "1 for each broken table, for up to 50 tables. The series with an empty table label is always 0."},
		{nameTableUnchecked, gauge, []string{"table"}, "1 for each table whose latest check failed or was incomplete, for up to 50 tables. The series with an empty table label is always 0."},
		{nameCheckOverdue, gauge, []string{"table"}, "1 for each table in which the latest check has found rows past their retention, for up to 50 tables. The series with an empty table label is always 0."},
		{"compactor_check_findings", gauge, []string{"kind", "severity"}, "Findings of the last check."},
		{"compactor_check_files", gauge, nil, "Data and delete files whose existence and size were checked."},
		{"compactor_check_read_bytes", gauge, nil, "Bytes of data and delete files whose contents were checked."},
	}
}

// CheckRun is the outcome of the check command.
type CheckRun struct {
	Started, Finished time.Time
	ExitCode          int
	Tables            []check.Report
	Failed            []string // tables without a report
	AllTables         bool     // the check selected the whole catalog and was not interrupted
	AllRefs           bool     // the check was not limited to one branch or tag
	Gone              Gone
}

// PublishCheck is like Publish for a check. It preserves the metrics of maintenance.
func PublishCheck(ctx context.Context, target Target, run CheckRun) error {
	return publish(ctx, target, func(earlier published) *collector { return collectCheck(run, earlier) })
}

func collectCheck(run CheckRun, earlier published) *collector {
	c := register(CheckDefinitions(), map[string][]string{
		"compactor_check_tables": {string(check.Intact), string(check.Broken), string(check.Incomplete)},
		nameTableBroken:          {""}, nameTableUnchecked: {""}, nameCheckOverdue: {""},
	})
	c.set("compactor_check_timestamp_seconds", unixSeconds(run.Finished))
	c.set("compactor_check_duration_seconds", run.Finished.Sub(run.Started).Seconds())
	c.set("compactor_check_exit_code", float64(run.ExitCode))
	c.set("compactor_check_tables", float64(len(run.Failed)), "failed")
	for _, kind := range check.Kinds() {
		c.set("compactor_check_findings", 0, string(kind), string(check.Error))
		c.set("compactor_check_findings", 0, string(kind), string(check.Warning))
	}

	if run.AllTables && run.AllRefs {
		c.set(nameLastCheckOfAll, unixSeconds(run.Finished))
	}

	broken := map[string]float64{}
	unchecked := map[string]float64{}
	overdue := map[string]float64{}
	for _, table := range run.Failed {
		unchecked[table] = 1
	}
	for _, t := range run.Tables {
		c.gauges["compactor_check_tables"].WithLabelValues(string(t.Status)).Inc()
		addToGauge(c, "compactor_check_files", t.Checked.Files)
		addToGauge(c, "compactor_check_read_bytes", t.Checked.BytesRead)
		for _, f := range t.Findings {
			c.gauges["compactor_check_findings"].WithLabelValues(string(f.Kind), string(f.Severity)).Inc()
		}

		switch {
		case t.Status == check.Broken:
			broken[t.Table] = 1
			unchecked[t.Table] = 0
		case t.Status == check.Incomplete:
			unchecked[t.Table] = 1
		case run.AllRefs:
			broken[t.Table] = 0
			unchecked[t.Table] = 0
			overdue[t.Table] = 0
		}
		if len(t.Overdue) > 0 {
			overdue[t.Table] = 1
		}
	}
	c.setTables(nameCheckOverdue, earlier, overdue, run.Gone)
	c.setTables(nameTableBroken, earlier, broken, run.Gone)
	c.setTables(nameTableUnchecked, earlier, unchecked, run.Gone)
	return c
}
