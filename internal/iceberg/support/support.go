// Package support decides which tables and files compactor can read and write, from their metadata.
package support

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
)

// TableLimitation returns the limitation that prevents rewriting any file of tbl, and its
// description. Both are empty if there is none.
func TableLimitation(tbl *table.Table) (outcome.Limitation, string) {
	props := tbl.Properties()
	if props[property.EncryptionKey] != "" || hasEncryptionKeys(tbl.Metadata()) {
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

// UnwritableReason returns why no file of the table can be rewritten, or "". Checking this during
// planning avoids wasted work.
func UnwritableReason(tbl *table.Table) string {
	if _, reason := TableLimitation(tbl); reason != "" {
		return reason
	}
	if format := tbl.Properties().Get(table.WriteFormatDefaultKey, table.WriteFormatDefaultDefault); !strings.EqualFold(format, "parquet") {
		return writeFormatReason(format)
	}
	return cmp.Or(property.InvalidReason(tbl.Properties()), manifest.UnwritableReason(tbl.Metadata(), tbl.Spec()))
}

func hasEncryptionKeys(meta table.Metadata) bool {
	for range meta.EncryptionKeys() {
		return true
	}
	return false
}

// findNestedVariant returns a column that has a variant inside a list or map, or "". iceberg-go can
// write such columns but cannot read them.
func findNestedVariant(sc *iceberg.Schema) string {
	isVariant := func(t iceberg.Type) bool { _, is := t.(iceberg.VariantType); return is }
	for _, field := range sc.Fields() {
		if ContainsType(field.Type, func(t iceberg.Type) bool {
			switch t.(type) {
			case *iceberg.ListType, *iceberg.MapType:
				return ContainsType(t, isVariant)
			}
			return false
		}) {
			return field.Name
		}
	}
	return ""
}

// ContainsType reports whether t or any type nested in it satisfies match.
func ContainsType(t iceberg.Type, match func(iceberg.Type) bool) bool {
	nested, is := t.(iceberg.NestedType)
	return match(t) || is && slices.ContainsFunc(nested.Fields(), func(f iceberg.NestedField) bool { return ContainsType(f.Type, match) })
}

// IsReadableFormat reports whether df is a Parquet file or a deletion vector.
func IsReadableFormat(df iceberg.DataFile) bool {
	return df.FileFormat() == iceberg.ParquetFile || table.IsDeletionVector(df)
}
