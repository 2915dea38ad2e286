package property

import (
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// propertyLimit describes a table property of which only some values are honored.
type propertyLimit struct {
	key     string // a trailing dot matches every property with this prefix
	honored string // lowercase values that need no warning, separated by spaces
	effect  string // what compactor does for other values
}

const (
	effectDefaultDeleteLayout = "position delete files use the default Parquet layout"
	effectDefaultFileLayout   = "custom location providers cannot be loaded; new files use Iceberg's built-in layout"
	effectPerBatchSizeCheck   = "row group size is checked once per batch"
)

// propertyLimits must agree with docs/reference/properties.md.
var propertyLimits = []propertyLimit{
	{"write.delete.format.default", "parquet puffin", "position deletes are written as Parquet files or deletion vectors"},
	{granularityKey, "file partition", "the value is invalid; partition is used"},
	{"write.delete.target-file-size-bytes", "67108864", "position delete files are not split by size"},
	{"write.delete.parquet.row-group-size-bytes", "134217728", effectDefaultDeleteLayout},
	{"write.delete.parquet.page-size-bytes", "1048576", effectDefaultDeleteLayout},
	{"write.delete.parquet.page-version", "v1 1 parquet_1_0", effectDefaultDeleteLayout},
	{"write.delete.parquet.page-row-limit", "20000", effectDefaultDeleteLayout},
	{"write.delete.parquet.dict-size-bytes", "2097152", effectDefaultDeleteLayout},
	{"write.delete.parquet.row-group-check-min-record-count", "100", effectDefaultDeleteLayout},
	{"write.delete.parquet.row-group-check-max-record-count", "10000", effectDefaultDeleteLayout},
	{"write.location-provider.impl", "", effectDefaultFileLayout},
	{"write.py-location-provider.impl", "", effectDefaultFileLayout},
	{"write.manifest.compression-codec", "gzip", "manifests are compressed with gzip"},
	{"write.manifest.compression-level", "", "manifests are compressed at gzip's default level"},
	{"write.manifest-lists.enabled", "true", "manifest lists are always written"},
	{"write.parquet.page-version", "v1 1 parquet_1_0 v2 2 parquet_2_0", "the value is invalid; v1 is used"},
	{"write.parquet.row-group-check-min-record-count", "100", effectPerBatchSizeCheck},
	{"write.parquet.row-group-check-max-record-count", "10000", effectPerBatchSizeCheck},
	{"write.parquet.stats-enabled.column.", "true", "Parquet statistics are written for every column"},
	{"write.summary.partition-limit", "0", "snapshot summaries have no per-partition entries"},
}

// Warning names a table property that compactor does not fully honor.
type Warning struct {
	Key, Value string
	Effect     string // what compactor does instead
}

// Warnings returns, sorted by key, the properties that would change what Iceberg Java writes
// but that compactor does not fully honor. A property at its Java default causes no warning. Values
// that prevent compaction are reported by the plan instead.
func Warnings(props iceberg.Properties) []Warning {
	var warnings []Warning
	for _, key := range slices.Sorted(maps.Keys(props)) {
		if effect := unsupportedEffect(props, key); effect != "" {
			warnings = append(warnings, Warning{Key: key, Value: props[key], Effect: effect})
		}
	}

	return warnings
}

// unsupportedEffect returns what compactor does instead of honoring a property, or "".
func unsupportedEffect(props iceberg.Properties, key string) string {
	value := props[key]
	switch {
	case key == table.DefaultWriteMetricsModeKey, strings.HasPrefix(key, MetricsColumnPrefix):
		if parseMetricsMode(value) == "" {
			return "the default mode is used; valid modes are none, counts, truncate(N) and full"
		}
	case key == maxInferredKey:
		if props.GetInt(key, -1) < 0 {
			return "the value is invalid; 100 is used"
		}
	case key == deleteCodecKey, key == deleteLevelKey:
		if _, ok := DeleteCompression(props); !ok {
			return "the codec or level is unsupported; position delete files are compressed with zstd"
		}
	}

	for _, limit := range propertyLimits {
		matches := key == limit.key || (strings.HasSuffix(limit.key, ".") && strings.HasPrefix(key, limit.key))
		if matches && !slices.Contains(strings.Fields(limit.honored), strings.ToLower(value)) {
			return limit.effect
		}
	}

	return ""
}
