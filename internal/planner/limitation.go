package planner

import (
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
)

// TableLimitation returns the limitation that prevents rewriting any file of tbl, and its
// description. Both are empty if there is none.
func TableLimitation(tbl *table.Table) (outcome.Limitation, string) {
	props := tbl.Properties()
	if props[encryptionKey] != "" || hasEncryptionKeys(tbl.Metadata()) {
		return outcome.LimitationEncryption, "encrypted table: encrypted files can be neither read nor written"
	}
	if format := props[table.WriteFormatDefaultKey]; isORCOrAvro(format) {
		return outcome.LimitationFileFormat, writeFormatReason(format)
	}
	if column := findNestedVariant(tbl.Schema()); column != "" {
		return outcome.LimitationColumnType, fmt.Sprintf("column %s has variants inside a list or map, which cannot be read", column)
	}
	return "", ""
}

// FileLimitation returns the limitation that prevents reading a data or delete file, or "".
func FileLimitation(f iceberg.DataFile) outcome.Limitation {
	switch {
	case isORCOrAvro(string(f.FileFormat())):
		return outcome.LimitationFileFormat
	case len(f.KeyMetadata()) > 0:
		return outcome.LimitationEncryption
	}
	return ""
}

// isORCOrAvro tells Iceberg's other file formats from misspelled or corrupt format names.
func isORCOrAvro(format string) bool {
	return strings.EqualFold(format, "orc") || strings.EqualFold(format, "avro")
}

func writeFormatReason(format string) string {
	return fmt.Sprintf("the table's write format is %s; only parquet can be written", format)
}
