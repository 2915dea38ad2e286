package metrics

import (
	"bytes"
	"context"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	dto "github.com/prometheus/client_model/go"
	"github.com/prometheus/common/expfmt"
	"github.com/prometheus/common/model"

	"compactor/internal/check"
)

// checkPrefix separates the metrics of checks from those of maintenance, so that a successful check
// cannot hide failing maintenance, or the reverse.
const checkPrefix = "compactor_check_"

// CheckDefinitions lists the metrics of the check command.
func CheckDefinitions() []Definition {
	const gauge = "gauge"
	return []Definition{
		{"compactor_check_timestamp_seconds", gauge, nil, "When the last check ended, Unix time."},
		{"compactor_check_duration_seconds", gauge, nil, "How long the last check took."},
		{"compactor_check_exit_code", gauge, nil, "Exit code of the last check."},
		{"compactor_check_tables", gauge, []string{"status"}, "Tables of the last check by status: intact, broken, incomplete or failed."},
		{"compactor_check_table_broken", gauge, []string{"table"}, "1 for each broken table, for up to 50 tables. The series with an empty table label is always 0."},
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
	Failed            int // tables without a report
}

// PublishCheck is like Publish for a check. It preserves the metrics of maintenance.
func PublishCheck(ctx context.Context, target Target, run CheckRun) error {
	registry := collectCheck(run).registry
	return publish(ctx, target, registry, func(path string) error {
		return replaceTextfile(path, registry, func(name string) bool { return !isCheckMetric(name) })
	})
}

func isCheckMetric(name string) bool { return strings.HasPrefix(name, checkPrefix) }

func collectCheck(run CheckRun) *collector {
	c := register(CheckDefinitions(), map[string][]string{
		"compactor_check_tables": {string(check.Intact), string(check.Broken), string(check.Incomplete)}, "compactor_check_table_broken": {""},
	})
	c.set("compactor_check_timestamp_seconds", unixSeconds(run.Finished))
	c.set("compactor_check_duration_seconds", run.Finished.Sub(run.Started).Seconds())
	c.set("compactor_check_exit_code", float64(run.ExitCode))
	c.set("compactor_check_tables", float64(run.Failed), "failed")
	for _, kind := range check.Kinds() {
		c.set("compactor_check_findings", 0, string(kind), string(check.Error))
		c.set("compactor_check_findings", 0, string(kind), string(check.Warning))
	}

	named := 0
	for _, t := range run.Tables {
		c.gauges["compactor_check_tables"].WithLabelValues(string(t.Status)).Inc()
		addToGauge(c, "compactor_check_files", t.Checked.Files)
		addToGauge(c, "compactor_check_read_bytes", t.Checked.BytesRead)
		for _, f := range t.Findings {
			c.gauges["compactor_check_findings"].WithLabelValues(string(f.Kind), string(f.Severity)).Inc()
		}
		if t.Status == check.Broken && named < maxTables {
			named++
			c.set("compactor_check_table_broken", 1, t.Table)
		}
	}
	return c
}

// replaceTextfile writes metrics together with the file's earlier metrics that keep selects. An
// unreadable file has none to keep, and must not prevent the export.
func replaceTextfile(path string, metrics prometheus.Gatherer, keep func(name string) bool) error {
	raw, _ := os.ReadFile(path)
	parser := expfmt.NewTextParser(model.UTF8Validation)
	families, err := parser.TextToMetricFamilies(bytes.NewReader(raw))
	maps.DeleteFunc(families, func(name string, _ *dto.MetricFamily) bool { return err != nil || !keep(name) })
	earlier := prometheus.GathererFunc(func() ([]*dto.MetricFamily, error) { return slices.Collect(maps.Values(families)), nil })

	if err := prometheus.WriteToTextfile(path, prometheus.Gatherers{metrics, earlier}); err != nil {
		return fmt.Errorf("write metrics to %s: %w", path, err)
	}
	return nil
}
