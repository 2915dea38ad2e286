package deletefile

import (
	"bytes"
	"cmp"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// FileFieldID is the reserved field ID of the metadata column _file.
const FileFieldID = 2147483646

// Target returns the only data file of position deletes according to their entry, or "".
func Target(df iceberg.DataFile) string {
	if df.ContentType() != iceberg.EntryContentPosDeletes {
		return ""
	}
	if path := df.ReferencedDataFile(); path != nil {
		return *path
	}
	if lower, upper := scalar.BoundsOf(df, FilePathFieldID); string(lower) == string(upper) {
		return string(lower)
	}
	return ""
}

// LikelyTarget returns the Target of a file, or else its PresumedTarget.
func LikelyTarget(df iceberg.DataFile) string { return cmp.Or(Target(df), PresumedTarget(df)) }

// PresumedTarget returns the data file for which DuckDB 1.5 has written a position delete file, or "" for the files of
// other writers. DuckDB records that path in the bounds of _file instead of file_path.
//
// Readers ignore those bounds, so the path can be wrong in a table that reads correctly. For example, Spark's
// rewrite_table_path updates the file's contents and leaves the old path in these bounds. Only the contents show which
// rows the file deletes, and whether it is still needed.
func PresumedTarget(df iceberg.DataFile) string {
	lower, upper := scalar.BoundsOf(df, FileFieldID)
	if df.ContentType() != iceberg.EntryContentPosDeletes || !bytes.Equal(lower, upper) {
		return ""
	}
	return string(lower)
}
