package planner

import (
	"fmt"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// Limitation names a lasting trait of a healthy table that rules out some maintenance. It is empty
// for a problem that an operator should fix. The values are stable, for use in reports and metrics.
type Limitation string

// Limitations that prevent rewriting files.
const (
	LimitationFileFormat Limitation = "file-format" // ORC or Avro
	LimitationEncryption Limitation = "encryption"
	LimitationColumnType Limitation = "column-type" // a variant inside a list or map
)

// TableLimitation returns the limitation that prevents rewriting any file of tbl, and its
// description. Both are empty if there is none.
func TableLimitation(tbl *table.Table) (Limitation, string) {
	props := tbl.Properties()
	if props[encryptionKey] != "" || hasEncryptionKeys(tbl.Metadata()) {
		return LimitationEncryption, "encrypted table: encrypted files can be neither read nor written"
	}
	if format := props[table.WriteFormatDefaultKey]; isORCOrAvro(format) {
		return LimitationFileFormat, writeFormatReason(format)
	}
	if column := findNestedVariant(tbl.Schema()); column != "" {
		return LimitationColumnType, fmt.Sprintf("column %s has variants inside a list or map, which cannot be read", column)
	}
	return "", ""
}

// FileLimitation returns the limitation that prevents reading a data or delete file, or "".
func FileLimitation(f iceberg.DataFile) Limitation {
	switch {
	case isORCOrAvro(string(f.FileFormat())):
		return LimitationFileFormat
	case len(f.KeyMetadata()) > 0:
		return LimitationEncryption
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
