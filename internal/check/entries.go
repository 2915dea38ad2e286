package check

import (
	"errors"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

// validateEntry returns an error if a live entry of m contradicts itself, m or the table's schemas.
func validateEntry(t *tableInfo, m iceberg.ManifestFile, e liveEntry) error {
	df := e.file
	last := t.tbl.Metadata().LastSequenceNumber()
	isData := df.ContentType() == iceberg.EntryContentData
	isVector := table.IsDeletionVector(df)
	hasRows := slices.Contains([]iceberg.FileFormat{iceberg.ParquetFile, iceberg.OrcFile, iceberg.AvroFile}, df.FileFormat())
	switch {
	case isData != (m.ManifestContent() == iceberg.ManifestContentData):
		return errors.New("and the manifest list disagree on whether it holds data or deletes")
	case e.Sequence > last:
		return fmt.Errorf("has the sequence number %d, but the table's last one is %d", e.Sequence, last)
	case e.Sequence < 0 && m.SequenceNum() > 0:
		return errors.New("lacks a sequence number")
	case !hasRows && !isVector:
		return fmt.Errorf("has the file format %q", df.FileFormat())
	case isVector && df.ReferencedDataFile() == nil:
		return errors.New("lacks referenced_data_file")
	case isVector && (df.ContentOffset() == nil || df.ContentSizeInBytes() == nil):
		return errors.New("lacks content_offset or content_size_in_bytes")
	case df.ContentType() == iceberg.EntryContentEqDeletes:
		return validateEqualityIDs(t, df.EqualityFieldIDs())
	default:
		return nil
	}
}

// validateEqualityIDs accepts dropped columns, because their deletes still apply.
func validateEqualityIDs(t *tableInfo, ids []int) error {
	if len(ids) == 0 {
		return errors.New("lacks equality_ids")
	}
	for _, id := range ids {
		hasField := func(sc *iceberg.Schema) bool {
			_, found := sc.FindFieldByID(id)
			return found
		}
		if !hasField(t.schema) && !slices.ContainsFunc(t.tbl.Metadata().Schemas(), hasField) {
			return fmt.Errorf("has field %d in equality_ids, which is in no schema of the table", id)
		}
	}
	return nil
}

// hasSuspectOffsets reports whether the first split seems to start after the first row group of a Parquet
// file. Only the file can confirm that. Several writers record offsets that are slightly too high.
func hasSuspectOffsets(df iceberg.DataFile) bool {
	const firstRowGroup = int64(len("PAR1"))
	offsets := append(df.SplitOffsets(), df.FileSizeBytes())
	if len(offsets) == 1 || df.FileFormat() != iceberg.ParquetFile || df.ContentType() != iceberg.EntryContentData {
		return false
	}
	return offsets[0] < 0 || offsets[0]-firstRowGroup > offsets[1]-offsets[0]
}
