package datafile

import (
	"strings"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// PageVersion returns the version of the data pages to write for a table. It accepts both
// spellings of write.parquet.page-version: Iceberg Java's "v2" and iceberg-go's "2".
//
// The default is v1, as in Iceberg Java. Velox and fastparquet cannot read nested columns from v2
// pages, which are iceberg-go's default.
func PageVersion(props iceberg.Properties) parquet.DataPageVersion {
	switch strings.ToLower(props[table.ParquetPageVersionKey]) {
	case "v2", "2", "parquet_2_0":
		return parquet.DataPageV2
	default:
		return parquet.DataPageV1
	}
}

// icebergGoPageVersion returns the table's page version in the spelling that iceberg-go expects.
func icebergGoPageVersion(props iceberg.Properties) string {
	if PageVersion(props) == parquet.DataPageV2 {
		return "2"
	}
	return "1"
}
