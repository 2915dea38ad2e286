package property

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

const (
	// MetricsColumnPrefix is the prefix of the properties that set the metrics mode of a column.
	MetricsColumnPrefix = table.MetricsModeColumnConfPrefix + "."

	maxInferredKey        = "write.metadata.metrics.max-inferred-column-defaults"
	defaultMaxInferred    = 100
	defaultTruncateLength = 16
)

var metricsModePattern = regexp.MustCompile(`^(none|counts|full|truncate\(0*[1-9]\d{0,9}\))$`)

// parseMetricsMode returns a metrics mode in lowercase, or "" if it is invalid.
func parseMetricsMode(value string) string {
	return metricsModePattern.FindString(strings.ToLower(strings.TrimSpace(value)))
}

// DefaultMetricsMode returns write.metadata.metrics.default in lowercase, or truncate(16) if the
// property is unset or invalid.
func DefaultMetricsMode(props iceberg.Properties) string {
	return cmp.Or(parseMetricsMode(props[table.DefaultWriteMetricsModeKey]), table.DefaultWriteMetricsModeDefault)
}

// Outputs describes new data files, as far as their metrics modes depend on it.
type Outputs struct {
	// SortFields are the IDs of the columns by which the rows are sorted or clustered.
	SortFields []int
	// InputsExceedLimit reports whether a replaced file has metrics beyond the default column limit.
	InputsExceedLimit bool
}

// MetricsModes returns the metrics mode of every leaf column by field ID, following Iceberg Java's
// MetricsConfig. Invalid modes are ignored.
func MetricsModes(tbl *table.Table, o Outputs) map[int]string {
	props := tbl.Properties()
	schema := tbl.Schema()
	defaultMode := DefaultMetricsMode(props)
	_, explicitDefault := props[table.DefaultWriteMetricsModeKey]
	limit := props.GetInt(maxInferredKey, defaultMaxInferred)
	if limit < 0 {
		limit = defaultMaxInferred
	}

	// Writers such as PyIceberg have no column limit, and outputs must prune as well as their inputs.
	_, explicitLimit := props[maxInferredKey]
	keepAll := !explicitLimit && o.InputsExceedLimit

	// Without an explicit default, only the first columns of a wide table have metrics. The columns
	// that the files are sorted by are exempt, because sorting is useless without bounds.
	modes := map[int]string{}
	for i, id := range LeafFieldIDs(schema.Fields()) {
		modes[id] = "none"
		if explicitDefault || keepAll || i < limit || slices.Contains(o.SortFields, id) {
			modes[id] = defaultMode
		}
	}

	for _, field := range tbl.SortOrder().Fields() {
		mode := modes[field.SourceID()]
		if (mode == "none" || mode == "counts") && field.Transform.PreservesOrder() {
			modes[field.SourceID()] = table.DefaultWriteMetricsModeDefault
		}
	}

	for _, key := range slices.Sorted(maps.Keys(props)) {
		name, isColumnMode := strings.CutPrefix(key, MetricsColumnPrefix)
		if field, found := schema.FindFieldByName(name); isColumnMode && found && modes[field.ID] != "" {
			modes[field.ID] = cmp.Or(parseMetricsMode(props[key]), modes[field.ID])
		}
	}

	return modes
}

// FieldsBeyondMetricsLimit returns the columns past the default limit that would have no metrics.
func FieldsBeyondMetricsLimit(tbl *table.Table, sortFields []int) []int {
	ids := LeafFieldIDs(tbl.Schema().Fields())
	if len(ids) <= defaultMaxInferred {
		return nil
	}

	modes := MetricsModes(tbl, Outputs{SortFields: sortFields})

	return slices.DeleteFunc(ids[defaultMaxInferred:], func(id int) bool { return modes[id] != "none" })
}

// LeafFieldIDs lists leaf columns in the order in which they count toward the limit on inferred
// metrics: the leaves of a struct come before the leaves of its nested fields.
func LeafFieldIDs(fields []iceberg.NestedField) []int {
	var direct, deeper []int
	for _, field := range fields {
		if nested, ok := field.Type.(iceberg.NestedType); ok {
			deeper = append(deeper, LeafFieldIDs(nested.Fields())...)
		} else {
			direct = append(direct, field.ID)
		}
	}

	return append(direct, deeper...)
}

// BoundsLength returns the length to which a sort column's bounds are truncated, or 0 for full bounds.
func BoundsLength(props iceberg.Properties, column string) int {
	mode := cmp.Or(parseMetricsMode(props[MetricsColumnPrefix+column]), DefaultMetricsMode(props))
	if mode == "none" || mode == "counts" {
		return defaultTruncateLength // MetricsModes promotes sort columns from these.
	}
	return TruncateLength(mode)
}

// TruncateLength returns the length in a valid mode of the form truncate(n), and 0 for any other mode.
func TruncateLength(mode string) int {
	length, _ := strconv.Atoi(strings.TrimSuffix(strings.TrimPrefix(mode, "truncate("), ")"))
	return length
}
