// Package property owns the table properties that control how files are written: their names, their
// defaults, which values are invalid, and which are not honored. It follows Iceberg Java.
package property

import (
	"slices"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// Table properties for which iceberg-go has no constants.
const (
	DictEnabledKey    = "parquet.enable.dictionary"
	DictColumnPrefix  = "write.parquet.dict-encoding-enabled.column."
	BloomColumnPrefix = table.ParquetBloomFilterColumnEnabledKeyPrefix + "."
	BloomRatePrefix   = "write.parquet.bloom-filter-fpp.column."
	BloomValuesPrefix = "write.parquet.bloom-filter-ndv.column."

	CompressionLevelKey = "write.parquet.compression-level"
	CompressionCodecKey = "write.parquet.compression-codec"

	// EncryptionKey is set on tables whose files are encrypted.
	EncryptionKey = "encryption.key-id"
	// granularityKey selects one position delete file per data file or per partition.
	granularityKey = "write.delete.granularity"
	// ColdFrontSortKey names the key that ColdFront keeps a table sorted by.
	ColdFrontSortKey = "coldfront.sort-key"
)

const (
	deleteCodecKey = "write.delete.parquet.compression-codec"
	deleteLevelKey = "write.delete.parquet.compression-level"
)

// writableCodecs are the Parquet codecs that compactor can write, in Iceberg Java's spelling.
var writableCodecs = []string{"zstd", "snappy", "gzip", "brotli", "lz4_raw", "uncompressed"}

// WAPEnabledKey is the table property that enables write-audit-publish in Spark.
const WAPEnabledKey = "write.wap.enabled"

// Bool reads a table property as Iceberg Java does: "true" in any letter case is true, and
// every other value is false. It returns fallback if the property is unset.
func Bool(props iceberg.Properties, key string, fallback bool) bool {
	return strings.EqualFold(props.Get(key, strconv.FormatBool(fallback)), "true")
}

// CodecName returns the table's Parquet codec in Iceberg Java's spelling, in lowercase.
func CodecName(props iceberg.Properties) string {
	switch name := strings.ToLower(props.Get(CompressionCodecKey, "zstd")); name {
	case "lz4raw": // iceberg-go's spelling.
		return "lz4_raw"
	case "none": // Trino's and Athena's name for no compression.
		return "uncompressed"
	default:
		return name
	}
}

// DeleteCompression returns the codec and level of position delete files under CompressionCodecKey
// and CompressionLevelKey. Each defaults to the setting for data files. If the combination cannot be
// written, it returns no properties, which selects zstd, and false.
func DeleteCompression(props iceberg.Properties) (iceberg.Properties, bool) {
	out := iceberg.Properties{CompressionCodecKey: props.Get(deleteCodecKey, CodecName(props))}
	if level := props.Get(deleteLevelKey, props[CompressionLevelKey]); level != "" {
		out[CompressionLevelKey] = level
	}
	if !slices.Contains(writableCodecs, CodecName(out)) || invalidLevelReason(out) != "" {
		return nil, false
	}

	return out, true
}

// HasFileGranularity reports whether the table requests one position delete file per data file.
func HasFileGranularity(tbl *table.Table) bool {
	return strings.EqualFold(tbl.Properties()[granularityKey], "file")
}

// HasPartitionGranularity reports whether the table requests one position delete file per partition.
func HasPartitionGranularity(tbl *table.Table) bool {
	return strings.EqualFold(tbl.Properties()[granularityKey], "partition")
}
