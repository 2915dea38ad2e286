// Package checktest corrupts existing tables, whichever engine wrote them.
//
// Nothing is committed. A changed manifest is written as a new file, and the current snapshot's
// manifest list is overwritten, so older snapshots keep their metadata. A process that has cached
// that manifest list does not see the change.
package checktest

import (
	"bytes"
	"context"
	"errors"
	"io"
	"io/fs"
	"maps"
	"path"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/twmb/avro/ocf"

	"compactor/internal/avrofile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store"
)

// Record is a decoded Avro record.
type Record = map[string]any

// Table is a table to corrupt. It must have a snapshot, and its catalog must not cache manifests.
type Table struct {
	tb        testing.TB
	tbl       *table.Table
	files     *store.FS
	originals map[string][]byte // nil for a new file
}

// Open prepares to corrupt a table, including its files outside its directory.
func Open(tb testing.TB, tbl *table.Table) *Table {
	tb.Helper()
	files, err := tbl.FS(context.Background())
	require.NoError(tb, err)
	return &Table{tb: tb, tbl: tbl, files: files.(*store.FS).WithoutScope(), originals: map[string][]byte{}}
}

// Restore undoes all changes. Do not call it after a commit, which may refer to the new files.
func (t *Table) Restore() {
	for location, content := range t.originals {
		if content == nil {
			require.NoError(t.tb, t.files.Remove(location))
		} else {
			require.NoError(t.tb, t.files.WriteFile(location, content))
		}
	}
	clear(t.originals)
}

// Read returns a file as it is stored, or nil if it does not exist.
func (t *Table) Read(location string) []byte {
	info, err := t.files.Stat(location)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	require.NoError(t.tb, err)
	file, _, err := t.files.OpenTail(location, info.Size())
	require.NoError(t.tb, err)
	content, err := io.ReadAll(io.NewSectionReader(file, 0, info.Size()))
	require.NoError(t.tb, errors.Join(err, file.Close()))
	return content
}

func (t *Table) save(location string) {
	if _, saved := t.originals[location]; !saved {
		t.originals[location] = t.Read(location)
	}
}

// Write creates or overwrites a file and returns its location.
func (t *Table) Write(location string, content []byte) string {
	t.save(location)
	require.NoError(t.tb, t.files.WriteFile(location, content))
	return location
}

// Remove deletes a file and returns its location.
func (t *Table) Remove(location string) string {
	t.save(location)
	require.NoError(t.tb, t.files.Remove(location))
	return location
}

// Truncate cuts off the end of a file and returns its location.
func (t *Table) Truncate(location string) string {
	content := t.Read(location)
	return t.Write(location, content[:len(content)-20])
}

// File is a live file of the current snapshot.
type File struct {
	iceberg.DataFile
	Manifest string

	index int // among all entries of the manifest
}

// Files returns the live files that match, in the order of the manifest list.
func (t *Table) Files(match func(iceberg.DataFile) bool) (out []File) {
	ctx := context.Background()
	reader, manifests, err := manifest.OpenSnapshot(ctx, t.tbl, t.tbl.CurrentSnapshot())
	require.NoError(t.tb, err)
	reader.AllFields, reader.Deleted, reader.IgnoreCounts = true, true, true

	for _, m := range manifests {
		index := 0
		for e, err := range reader.Entries(ctx, m) {
			require.NoError(t.tb, err)
			if df := manifest.Canonical(e.DataFile()); e.Status() != iceberg.EntryStatusDELETED && match(df) {
				out = append(out, File{df, m.FilePath(), index})
			}
			index++
		}
	}
	return out
}

// IsData matches data files.
func IsData(df iceberg.DataFile) bool { return df.ContentType() == iceberg.EntryContentData }

// EditList changes the records of the current manifest list.
func (t *Table) EditList(edit func([]Record) []Record) {
	list := t.tbl.CurrentSnapshot().ManifestList
	t.Write(list, t.editAvro(list, edit))
}

// EditListRecord changes a manifest's record in the current manifest list, and returns location.
func (t *Table) EditListRecord(location string, edit func(Record)) string {
	t.EditList(func(records []Record) []Record {
		edit(records[slices.IndexFunc(records, func(r Record) bool { return r["manifest_path"] == location })])
		return records
	})
	return location
}

// Entry returns the data_file record of an entry as its manifest stores it.
func (t *Table) Entry(f File) (record Record) {
	t.editAvro(f.Manifest, func(entries []Record) []Record {
		record = entries[f.index]["data_file"].(Record)
		return nil
	})
	return record
}

// EditEntry changes the data_file record of an entry, and returns the file's original location.
func (t *Table) EditEntry(f File, edit func(Record)) string {
	return t.EditWholeEntry(f, func(entry Record) { edit(entry["data_file"].(Record)) })
}

// EditWholeEntry is like EditEntry for the record that contains data_file.
func (t *Table) EditWholeEntry(f File, edit func(Record)) string {
	t.editManifest(f.Manifest, func(entries []Record) []Record {
		edit(entries[f.index])
		return entries
	})
	return f.FilePath()
}

// CopyEntry appends a copy of an entry to its manifest, with the given fields of data_file replaced.
func (t *Table) CopyEntry(f File, fields Record) string {
	t.editManifest(f.Manifest, func(entries []Record) []Record {
		entry := maps.Clone(entries[f.index])
		file := maps.Clone(entry["data_file"].(Record))
		maps.Copy(file, fields)
		entry["data_file"] = file
		return append(entries, entry)
	})
	return f.FilePath()
}

// editManifest replaces a manifest, and updates its length and counts in the manifest list.
func (t *Table) editManifest(location string, edit func([]Record) []Record) {
	var files, rows [3]int64 // by status
	content := t.editAvro(location, func(entries []Record) []Record {
		entries = edit(entries)
		for _, e := range entries {
			files[number(e["status"])]++
			rows[number(e["status"])] += number(e["data_file"].(Record)["record_count"])
		}
		return entries
	})

	replacement := t.Write(sibling(location, uuid.NewString()+"-m0.avro"), content)
	t.EditListRecord(location, func(r Record) {
		r["manifest_path"], r["manifest_length"] = replacement, int64(len(content))
		for status, name := range []string{"existing", "added", "deleted"} {
			r[fileCountField(r, name)], r[name+"_rows_count"] = int32(files[status]), rows[status]
		}
	})
}

// editAvro returns a copy of an Avro file with the same schema and header, and changed records.
func (t *Table) editAvro(location string, edit func([]Record) []Record) []byte {
	in, err := ocf.NewReader(bytes.NewReader(t.Read(location)))
	require.NoError(t.tb, err)
	var records []Record
	for {
		var r Record
		err := in.Decode(&r)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t.tb, err)
		records = append(records, r)
	}

	header, schema := maps.Clone(in.Metadata()), string(in.Metadata()["avro.schema"])
	maps.DeleteFunc(header, func(key string, _ []byte) bool { return strings.HasPrefix(key, "avro.") })
	var content bytes.Buffer
	out, err := ocf.NewWriter(&content, in.Schema(), ocf.WithSchema(schema), ocf.WithMetadata(header), ocf.WithCodec(avrofile.DeflateCodec()))
	require.NoError(t.tb, err)
	for _, r := range edit(records) {
		require.NoError(t.tb, out.Encode(r))
	}
	require.NoError(t.tb, errors.Join(out.Close(), in.Close()))
	return content.Bytes()
}

// fileCountField returns the name of a file count, which differs in older releases of Iceberg.
func fileCountField(r Record, status string) string {
	if _, old := r[status+"_data_files_count"]; old {
		return status + "_data_files_count"
	}
	return status + "_files_count"
}

func number(v any) int64 { return reflect.ValueOf(v).Int() }

func sibling(location, name string) string {
	dir, _ := path.Split(location)
	return dir + name
}
