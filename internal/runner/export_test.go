package runner

import "github.com/apache/iceberg-go/table"

// VersionDigest lets tests age a table without invalidating its hint.
func VersionDigest(tbl *table.Table) string { return versionDigest(tbl) }
