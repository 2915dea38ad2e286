package checktest

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/puffin"
	"github.com/apache/iceberg-go/table"
	"github.com/apache/iceberg-go/table/dv"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/scalar"
)

// Corruption is one way to break a table, and the error finding that it must cause.
type Corruption struct {
	Name       string
	Kind       check.Kind
	ReadData   bool // only a check that reads data finds it
	Repairable bool

	// Inject returns the file that the finding names, or "" if the table has no suitable file.
	Inject func(*Table) string
}

// Corruptions returns every kind of corruption.
func Corruptions() []Corruption {
	isDelete := func(df iceberg.DataFile) bool { return !IsData(df) }
	remove := func(t *Table, f File) string { return t.Remove(f.FilePath()) }

	return []Corruption{
		{Name: "missing manifest list", Kind: check.Missing, Inject: func(t *Table) string { return t.Remove(t.tbl.CurrentSnapshot().ManifestList) }},
		{Name: "truncated manifest list", Kind: check.Corrupt, Inject: func(t *Table) string { return t.Truncate(t.tbl.CurrentSnapshot().ManifestList) }},
		{Name: "missing manifest", Kind: check.Missing, Repairable: true, Inject: onFirst(IsData, func(t *Table, f File) string { return t.Remove(f.Manifest) })},
		{Name: "truncated manifest", Kind: check.Corrupt, Inject: onFirst(IsData, func(t *Table, f File) string { return t.Truncate(f.Manifest) })},
		{Name: "manifest without its blocks", Kind: check.Corrupt, Inject: onFirst(IsData, dropBlocks)},
		{Name: "missing data file", Kind: check.Missing, Repairable: true, Inject: onFirst(IsData, remove)},
		{Name: "truncated data file", Kind: check.Corrupt, Inject: onFirst(IsData, func(t *Table, f File) string { return t.Truncate(f.FilePath()) })},
		{Name: "missing delete file", Kind: check.Missing, Repairable: true, Inject: onFirst(isDelete, remove)},
		{Name: "missing statistics", Kind: check.Missing, Repairable: true, Inject: removeStatistics},
		{Name: "wrong data file size", Kind: check.WrongSize, Repairable: true, Inject: onFirst(IsData, increment("file_size_in_bytes"))},
		{Name: "wrong delete file size", Kind: check.WrongSize, Repairable: true, Inject: onFirst(isDelete, increment("file_size_in_bytes"))},
		{Name: "wrong manifest length", Kind: check.WrongSize, Repairable: true, Inject: onFirst(IsData, changeLength)},
		{Name: "wrong manifest counts", Kind: check.WrongCounts, Repairable: true, Inject: onFirst(IsData, changeCounts)},
		{Name: "wrong partition summary", Kind: check.WrongSummary, Repairable: true, Inject: onFirst(hasPartition, clearSummaries)},
		{Name: "duplicate data file", Kind: check.Duplicate, Repairable: true, Inject: onFirst(IsData, repeatEntry)},
		{Name: "second deletion vector", Kind: check.MultipleVectors, Repairable: true, Inject: onFirst(table.IsDeletionVector, repeatVector)},
		{Name: "wrong split offsets", Kind: check.WrongOffsets, Repairable: true, Inject: onFirst(IsData, skipRowGroups)},
		{Name: "vector in another partition", Kind: check.MisplacedDelete, Repairable: true, Inject: onFirst(isPartitionedVector, clearPartition)},
		{Name: "vector older than its data file", Kind: check.MisplacedDelete, Repairable: true, Inject: onFirst(table.IsDeletionVector, clearSequence)},
		{Name: "vector without a data file", Kind: check.InvalidEntry, Inject: onFirst(table.IsDeletionVector, set("referenced_data_file", nil))},
		{Name: "unknown equality field", Kind: check.InvalidEntry, Inject: onFirst(isEquality, set("equality_ids", []any{int32(9999)}))},
		{Name: "existing entry without a sequence number", Kind: check.InvalidEntry, Inject: onFirst(IsData, dropSequence)},
		{Name: "overlapping row IDs", Kind: check.OverlappingRowIDs, Repairable: true, Inject: repeatRowIDs},
		{Name: "row IDs beyond the next one", Kind: check.OverlappingRowIDs, Repairable: true, Inject: onFirst(hasRowIDs, advanceRowIDs)},
		{Name: "stale catalog pointer", Kind: check.StalePointer, Inject: func(t *Table) string { return t.WriteNewerMetadata(2) }},
		{Name: "corrupt page", Kind: check.Corrupt, ReadData: true, Inject: onFirst(IsData, overwriteContent)},
		{Name: "corrupt delete file", Kind: check.Corrupt, ReadData: true, Inject: onFirst(isDelete, overwriteContent)},
		{Name: "wrong record count", Kind: check.WrongRecordCount, ReadData: true, Repairable: true, Inject: onFirst(IsData, increment("record_count"))},
		{Name: "wrong bounds", Kind: check.WrongMetrics, ReadData: true, Repairable: true, Inject: onFirst(IsData, shiftBounds)},
		{Name: "wrong file format", Kind: check.InvalidEntry, ReadData: true, Inject: onFirst(IsData, set("file_format", "ORC"))},
		{Name: "vector of another data file", Kind: check.InvalidEntry, ReadData: true, Inject: onFirst(table.IsDeletionVector, set("referenced_data_file", "other"))},
		{Name: "wrong partition value", Kind: check.WrongPartition, ReadData: true, Inject: onFirst(hasPartition, clearPartition)},
	}
}

// onFirst applies inject to the first file that matches.
func onFirst(match func(iceberg.DataFile) bool, inject func(*Table, File) string) func(*Table) string {
	return func(t *Table) string {
		if files := t.Files(match); len(files) > 0 {
			return inject(t, files[0])
		}
		return ""
	}
}

func isEquality(df iceberg.DataFile) bool { return df.ContentType() == iceberg.EntryContentEqDeletes }

func isPartitionedVector(df iceberg.DataFile) bool {
	return table.IsDeletionVector(df) && hasPartitionValue(df)
}

func hasPartition(df iceberg.DataFile) bool { return IsData(df) && hasPartitionValue(df) }

func hasPartitionValue(df iceberg.DataFile) bool {
	return slices.ContainsFunc(slices.Collect(maps.Values(df.Partition())), func(v any) bool { return v != nil })
}

// dropBlocks leaves a valid Avro file without records. The header ends with the first sync marker.
func dropBlocks(t *Table, f File) string {
	content := t.Read(f.Manifest)
	marker := content[len(content)-16:]
	return t.Write(f.Manifest, content[:bytes.Index(content, marker)+len(marker)])
}

func removeStatistics(t *Table) string {
	for _, s := range table.AncestorsOf(t.tbl.CurrentSnapshot().SnapshotID, t.tbl.SnapshotByID) {
		for file := range t.tbl.Metadata().Statistics() {
			if file.SnapshotID == s.SnapshotID {
				return t.Remove(file.StatisticsPath)
			}
		}
	}
	return ""
}

func increment(field string) func(*Table, File) string {
	return func(t *Table, f File) string {
		return t.EditEntry(f, func(r Record) { r[field] = number(r[field]) + 1 })
	}
}

func set(field string, value any) func(*Table, File) string {
	return func(t *Table, f File) string { return t.EditEntry(f, func(r Record) { r[field] = value }) }
}

func skipRowGroups(t *Table, f File) string {
	return set("split_offsets", []any{f.FileSizeBytes() - 1})(t, f)
}

func clearSequence(t *Table, f File) string {
	return t.EditWholeEntry(f, func(r Record) { r["sequence_number"] = int64(0) })
}

func dropSequence(t *Table, f File) string {
	if t.tbl.Metadata().Version() == 1 {
		return ""
	}
	return t.EditWholeEntry(f, func(r Record) { r["status"], r["sequence_number"] = int32(iceberg.EntryStatusEXISTING), nil })
}

func hasRowIDs(df iceberg.DataFile) bool { return IsData(df) && df.FirstRowID() != nil }

// StoresRowIDs reports whether a data file has a row ID column, as the output of an update does.
func StoresRowIDs(df iceberg.DataFile) bool { return df.ValueCounts()[iceberg.RowIDFieldID] > 0 }

func inheritsRowIDs(df iceberg.DataFile) bool { return hasRowIDs(df) && !StoresRowIDs(df) }

// repeatEntry lists a file twice. The copy inherits no row IDs, which its manifest has not reserved.
func repeatEntry(t *Table, f File) string {
	if first := f.FirstRowID(); first != nil {
		return t.CopyEntry(f, Record{"first_row_id": *first})
	}
	return t.CopyEntry(f, nil)
}

// repeatRowIDs gives the file that inherits the highest row IDs the lowest ones.
func repeatRowIDs(t *Table) string {
	files := t.Files(inheritsRowIDs)
	if len(files) < 2 {
		return ""
	}
	slices.SortFunc(files, func(a, b File) int { return cmp.Compare(*a.FirstRowID(), *b.FirstRowID()) })
	return set("first_row_id", *files[0].FirstRowID())(t, files[len(files)-1])
}

func advanceRowIDs(t *Table, f File) string {
	set("first_row_id", t.tbl.Metadata().NextRowID())(t, f)
	return t.Files(hasRowIDs)[0].Manifest
}

func changeLength(t *Table, f File) string {
	return t.EditListRecord(f.Manifest, func(r Record) { r["manifest_length"] = number(r["manifest_length"]) - 20 })
}

func changeCounts(t *Table, f File) string {
	return t.EditListRecord(f.Manifest, func(r Record) {
		r[fileCountField(r, "added")], r[fileCountField(r, "existing")] = int32(0), int32(0)
	})
}

// clearSummaries claims that all partition values of a manifest are null.
func clearSummaries(t *Table, f File) string {
	return t.EditListRecord(f.Manifest, func(r Record) {
		for _, summary := range r["partitions"].([]any) {
			maps.Copy(summary.(Record), Record{"contains_null": true, "lower_bound": nil, "upper_bound": nil})
		}
	})
}

func clearPartition(t *Table, f File) string {
	t.EditListRecord(f.Manifest, func(r Record) {
		for _, summary := range r["partitions"].([]any) {
			summary.(Record)["contains_null"] = true
		}
	})
	return t.EditEntry(f, func(r Record) {
		values := r["partition"].(Record)
		for name := range values {
			values[name] = nil
		}
	})
}

// overwriteContent zeroes the start of the first page or of a deletion vector, keeping the file's size.
func overwriteContent(t *Table, f File) string {
	content, offset := t.Read(f.FilePath()), int64(len("PAR1"))
	if f.ContentOffset() != nil {
		offset = *f.ContentOffset()
	}
	clear(content[offset : offset+16])
	return t.Write(f.FilePath(), content)
}

// shiftBounds moves the bounds of the first integer column above its values, and drops the others.
func shiftBounds(t *Table, f File) string {
	for _, field := range t.tbl.Schema().Fields() {
		if upper, ok := scalar.DecodeBound(field.Type, f.UpperBoundValues()[field.ID]).(int64); ok {
			bounds := []any{Record{"key": int32(field.ID), "value": scalar.EncodeBound(field.Type, upper+1)}}
			return t.EditEntry(f, func(r Record) { r["lower_bounds"], r["upper_bounds"] = bounds, bounds })
		}
	}
	return ""
}

// repeatVector deletes a row again, so merging the vectors yields the original rows.
func repeatVector(t *Table, vector File) string {
	deleted, err := dv.ReadDV(t.files, vector.DataFile)
	require.NoError(t.tb, err)
	return t.AddVector(vector, slices.Collect(deleted.Positions())[0])
}

// AddVector adds another deletion vector for the data file of vector, and returns that data file.
func (t *Table) AddVector(vector File, positions ...uint64) string {
	bitmap, dataFile := dv.NewRoaringPositionBitmap(), *vector.ReferencedDataFile()
	for _, pos := range positions {
		bitmap.Set(pos)
	}
	serialized, err := dv.SerializeDV(bitmap)
	require.NoError(t.tb, err)

	var content bytes.Buffer
	w, err := puffin.NewWriter(&content)
	require.NoError(t.tb, err)
	blob, err := w.AddBlob(puffin.BlobMetadataInput{
		Type: puffin.BlobTypeDeletionVector, SnapshotID: -1, SequenceNumber: -1, Fields: []int32{},
		Properties: map[string]string{"referenced-data-file": dataFile, "cardinality": fmt.Sprint(bitmap.Cardinality())},
	}, serialized)
	require.NoError(t.tb, err)
	require.NoError(t.tb, w.Finish())

	t.CopyEntry(vector, Record{
		"file_path": t.Write(sibling(vector.FilePath(), uuid.NewString()+".puffin"), content.Bytes()), "file_size_in_bytes": int64(content.Len()),
		"content_offset": blob.Offset, "content_size_in_bytes": blob.Length, "record_count": bitmap.Cardinality(),
	})
	return dataFile
}

// WriteNewerMetadata writes successive metadata files that the catalog does not know about, and
// returns the last. A single one is what a failed commit leaves.
func (t *Table) WriteNewerMetadata(versions int) string {
	location, updatedMs := t.tbl.MetadataLocation(), t.tbl.Metadata().LastUpdatedMillis()
	raw, err := metadatafile.Read(t.files, location)
	require.NoError(t.tb, err)
	var document Record
	decoder := json.NewDecoder(bytes.NewReader(raw))
	decoder.UseNumber()
	require.NoError(t.tb, decoder.Decode(&document))

	const laterVersion = 90000
	for i := range versions {
		log, _ := document["metadata-log"].([]any)
		document["metadata-log"] = append(log, table.MetadataLogEntry{MetadataFile: location, TimestampMs: updatedMs})
		updatedMs = max(updatedMs+1, time.Now().UnixMilli())
		document["last-updated-ms"] = updatedMs

		raw, err = json.Marshal(document)
		require.NoError(t.tb, err)
		location = t.Write(sibling(location, fmt.Sprintf("%d-%s.metadata.json", laterVersion+i, uuid.New())), raw)
	}
	return location
}

// Inject applies the named corruption, which must be applicable, and returns the affected file.
func (t *Table) Inject(name string) string {
	all := Corruptions()
	file := all[slices.IndexFunc(all, func(c Corruption) bool { return c.Name == name })].Inject(t)
	require.NotEmpty(t.tb, file, name)
	return file
}
