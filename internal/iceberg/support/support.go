// Package support decides which tables and files compactor can read and write, from their metadata.
package support

import (
	"cmp"
	"fmt"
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
	return "", ""
}

// RejectEncrypted returns an error that wraps ErrSkipped if tbl is encrypted. Call it before reading manifests, because
// encrypted manifests look corrupt.
func RejectEncrypted(tbl *table.Table) error {
	if limitation, reason := TableLimitation(tbl); limitation == outcome.LimitationEncryption {
		return outcome.WithLimitation(limitation, fmt.Errorf("%s: %w", reason, outcome.ErrSkipped))
	}
	return nil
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

// IsReadableFormat reports whether df is a Parquet file or a deletion vector.
func IsReadableFormat(df iceberg.DataFile) bool {
	return df.FileFormat() == iceberg.ParquetFile || table.IsDeletionVector(df)
}
