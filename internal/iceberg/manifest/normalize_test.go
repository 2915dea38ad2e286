package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/avro/ocf"

	"compactor/internal/testing/testenv"
)

// avroFile is a decoded manifest or manifest list that a test can change.
type avroFile struct {
	header map[string][]byte
	schema object
	rows   []object
}

// field returns the declaration of a field, given its path through nested records.
func (f *avroFile) field(path ...string) object {
	declaration := object{"type": f.schema}
	for _, name := range path {
		fields := declaration["type"].(object)["fields"].([]any)
		declaration = fields[slices.IndexFunc(fields, func(d any) bool { return d.(object)["name"] == name })].(object)
	}
	return declaration
}

func (f *avroFile) partitionRecord() object {
	return f.field("data_file", "partition")["type"].(object)
}

func (f *avroFile) partitionField(i int) object {
	return f.partitionRecord()["fields"].([]any)[i].(object)
}

// setPartitionIDs replaces the IDs of the partition fields; 0 removes an ID.
func (f *avroFile) setPartitionIDs(ids ...int) {
	for i, id := range ids {
		f.partitionField(i)["field-id"] = id
		if id == 0 {
			delete(f.partitionField(i), "field-id")
		}
	}
}

func (f *avroFile) renamePartitionField(i int, name string) {
	for _, row := range f.rows {
		values := row["data_file"].(object)["partition"].(object)
		values[name] = values[f.partitionField(i)["name"].(string)]
	}
	f.partitionField(i)["name"] = name
}

// makeNullable declares every required field below a type as nullable.
func makeNullable(typ any) {
	switch t := typ.(type) {
	case []any:
		makeNullable(t[1])
	case object:
		if t["items"] != nil {
			makeNullable(t["items"])
			t["items"] = []any{"null", t["items"]}
		}
		fields, _ := t["fields"].([]any)
		for _, f := range fields {
			declaration := f.(object)
			makeNullable(declaration["type"])
			if _, isUnion := declaration["type"].([]any); !isUnion {
				declaration["type"] = []any{"null", declaration["type"]}
			}
		}
	}
}

// editAvro rewrites a local Avro file in place.
func editAvro(t *testing.T, location string, edit func(*avroFile)) {
	t.Helper()
	path := strings.TrimPrefix(location, "file://")
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	in, err := ocf.NewReader(bytes.NewReader(raw))
	require.NoError(t, err)
	f := &avroFile{header: in.Metadata()}
	require.NoError(t, json.Unmarshal(f.header["avro.schema"], &f.schema))
	for {
		var row object
		err := in.Decode(&row)
		if errors.Is(err, io.EOF) {
			break
		}
		require.NoError(t, err)
		f.rows = append(f.rows, row)
	}

	edit(f)

	maps.DeleteFunc(f.header, func(key string, _ []byte) bool { return strings.HasPrefix(key, "avro.") })
	schema, err := parse(f.schema)
	require.NoError(t, err)
	var out bytes.Buffer
	w, err := ocf.NewWriter(&out, schema, ocf.WithMetadata(f.header))
	require.NoError(t, err)
	for _, row := range f.rows {
		require.NoError(t, w.Encode(row))
	}
	require.NoError(t, w.Close())
	require.NoError(t, os.WriteFile(path, out.Bytes(), 0o600))
}

// addDistinctPartitions commits two files whose two partition fields have different values.
func (fx *fixture) addDistinctPartitions() (iceberg.ManifestFile, []iceberg.ManifestEntry) {
	fx.t.Helper()
	m, _ := fx.addFiles(int32(1), int32(2))
	editAvro(fx.t, m.FilePath(), func(f *avroFile) {
		for i, row := range f.rows {
			row["data_file"].(object)["partition"].(object)["v"] = 2 - i
		}
	})
	return m, fx.entries(m)
}

// liveEntries describes all live entries of the table as a Reader returns them.
func (fx *fixture) liveEntries() ([]string, error) {
	reader, err := NewReader(fx.t.Context(), fx.load())
	require.NoError(fx.t, err)
	manifests, err := reader.List(*fx.load().CurrentSnapshot())
	if err != nil {
		return nil, err
	}

	var lines []string
	for _, reader.AllFields = range []bool{false, true} {
		for _, m := range manifests {
			for entry, err := range reader.Entries(fx.t.Context(), m) {
				if err != nil {
					return nil, err
				}
				file, err := json.Marshal(newDataFile(entry.DataFile(), nil).withStatistics(entry.DataFile()))
				require.NoError(fx.t, err)
				lines = append(lines, fmt.Sprintf("%d %d %#v %s", entry.SnapshotID(), entry.SequenceNum(), entry.DataFile().Partition(), file))
			}
		}
	}
	slices.Sort(lines)
	return lines, nil
}

func (fx *fixture) mustLiveEntries() []string {
	fx.t.Helper()
	lines, err := fx.liveEntries()
	require.NoError(fx.t, err)
	return lines
}

func TestReader_NonstandardManifests(t *testing.T) {
	testenv.Integration(t)
	for name, edit := range map[string]func(*avroFile){
		"no partition IDs":            func(f *avroFile) { f.setPartitionIDs(0, 0) },
		"one partition ID":            func(f *avroFile) { f.setPartitionIDs(1000, 0) },
		"IDs of source columns":       func(f *avroFile) { f.setPartitionIDs(2, 3) },
		"IDs off by one":              func(f *avroFile) { f.setPartitionIDs(1001, 1002) },
		"IDs swapped":                 func(f *avroFile) { f.setPartitionIDs(1001, 1000) },
		"duplicate ID":                func(f *avroFile) { f.setPartitionIDs(1000, 1000) },
		"different name":              func(f *avroFile) { f.renamePartitionField(0, "x") },
		"different name and IDs":      func(f *avroFile) { f.renamePartitionField(0, "x"); f.setPartitionIDs(1001, 1002) },
		"different order":             func(f *avroFile) { slices.Reverse(f.partitionRecord()["fields"].([]any)) },
		"different order without IDs": func(f *avroFile) { slices.Reverse(f.partitionRecord()["fields"].([]any)); f.setPartitionIDs(0, 0) },
		"int stored as long":          func(f *avroFile) { f.partitionField(0)["type"] = []any{"null", "long"} },
		"no content":                  func(f *avroFile) { delete(f.header, "content") },
		"wrong content":               func(f *avroFile) { f.header["content"] = []byte("deletes") },
		"newer than its list":         func(f *avroFile) { f.header["format-version"] = []byte("3") },
		"empty header":                func(f *avroFile) { clear(f.header) },
		"large header":                func(f *avroFile) { f.header["comment"] = make([]byte, 200<<10) },
		"everything nullable":         func(f *avroFile) { makeNullable(f.schema) },
		"unknown field": func(f *avroFile) {
			file := f.field("data_file")["type"].(object)
			file["fields"] = append(file["fields"].([]any), object{"name": "file_ordinal", "field-id": 106, "type": "int", "default": 1})
		},
	} {
		for version := 1; version <= 3; version++ {
			t.Run(fmt.Sprintf("%s/v%d", name, version), func(t *testing.T) {
				t.Parallel()
				fx := newFixture(t, version, iceberg.PrimitiveTypes.Int32)
				m, entries := fx.addDistinctPartitions()
				want := fx.mustLiveEntries()

				editAvro(t, m.FilePath(), edit)
				assert.Equal(t, want, fx.mustLiveEntries())

				// Removing one file rewrites the entry of the other.
				removed := entries[0].DataFile()
				fx.commitChanges(FileChanges{Remove: []iceberg.DataFile{removed}})
				want = slices.DeleteFunc(want, func(line string) bool { return strings.Contains(line, removed.FilePath()) })
				assert.Equal(t, want, fx.mustLiveEntries())
			})
		}
	}
}

func TestReader_ConvertsPartitionValuesOfEachType(t *testing.T) {
	testenv.SkipIfShort(t)
	types := iceberg.PrimitiveTypes
	for typ, values := range map[iceberg.Type][]any{
		types.Bool: {true, false}, types.Int64: {int64(1<<63 - 1)}, types.Float32: {float32(0.1)}, types.Float64: {0.1},
		types.Date: {iceberg.Date(-1), iceberg.Date(2932896)}, types.Time: {iceberg.Time(1)},
		types.Timestamp: {iceberg.Timestamp(-1), iceberg.Timestamp(253402300799999999)}, types.TimestampTzNs: {iceberg.TimestampNano(-1)},
		types.String: {"", "ä"}, types.Binary: {[]byte{}, []byte{0xff}}, iceberg.FixedTypeOf(2): {[]byte{0, 1}},
		types.UUID: {uuid.Max}, iceberg.DecimalTypeOf(38, 2): {newDecimal(-129, 2), newDecimal(100, 2)},
	} {
		t.Run(typ.String(), func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t, 3, typ)
			m, _ := fx.addFiles(append(values, nil)...)
			want := fx.mustLiveEntries()

			editAvro(t, m.FilePath(), func(f *avroFile) {
				// iceberg-go overlooks the logical type unless it is in the last branch.
				slices.Reverse(f.partitionField(0)["type"].([]any))
				delete(f.partitionField(0), "default")
				f.setPartitionIDs(1000, 0)
			})
			assert.Equal(t, want, fx.mustLiveEntries())
		})
	}
}

// ClickHouse stores the partition of a date column in this way.
func TestReader_DecodesDateStoredAsInt(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Date)
	m, _ := fx.addFiles(iceberg.Date(-1), iceberg.Date(20000), nil)
	want := fx.mustLiveEntries()

	editAvro(t, m.FilePath(), func(f *avroFile) {
		f.partitionField(0)["type"] = []any{"null", "int"}
		for i, days := range []any{-1, 20000, nil} {
			f.rows[i]["data_file"].(object)["partition"].(object)[f.partitionField(0)["name"].(string)] = days
		}
	})
	assert.Equal(t, want, fx.mustLiveEntries())

	reader, err := NewReader(t.Context(), fx.load())
	require.NoError(t, err)
	for entry, err := range reader.Entries(t.Context(), m) {
		require.NoError(t, err)
		assert.IsType(t, &decodedFile{}, entry.DataFile(), "a conversion would take six times as long")
	}
}

func TestReader_RejectsAmbiguousManifests(t *testing.T) {
	for name, c := range map[string]struct {
		edit func(*avroFile)
		want string
	}{
		"missing partition field": {func(f *avroFile) {
			f.partitionRecord()["fields"] = []any{f.partitionField(0)}
		}, "do not match partition spec 1"},
		"fields of another spec": {func(f *avroFile) {
			f.renamePartitionField(0, "v_bucket")
			f.setPartitionIDs(1002, 1001)
			f.header["partition-spec"] = bytes.Replace(f.header["partition-spec"], []byte("identity"), []byte("bucket[4]"), 1)
		}, "do not match partition spec 1"},
		"value out of range": {func(f *avroFile) {
			f.partitionField(0)["type"] = []any{"null", "long"}
			f.rows[1]["data_file"].(object)["partition"].(object)["v"] = 1 << 40
		}, "record 1"},
		"delete file listed as data": {func(f *avroFile) {
			f.header["content"] = []byte("deletes")
			f.rows[0]["data_file"].(object)["content"] = 1
		}, "delete file found in data manifest"},
		"future format version": {func(f *avroFile) { f.header["format-version"] = []byte("4") }, "format version"},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int32)
			m, _ := fx.addDistinctPartitions()
			editAvro(t, m.FilePath(), c.edit)

			_, err := fx.liveEntries()
			require.ErrorContains(t, err, c.want)
			require.ErrorContains(t, err, m.FilePath())
		})
	}
}

func TestReader_NullableManifestLists(t *testing.T) {
	for version := 1; version <= 3; version++ {
		fx := newFixture(t, version, iceberg.PrimitiveTypes.String)
		fx.addFiles("", "b")
		want := fx.mustLiveEntries()
		before, _ := fx.manifests()

		editAvro(t, fx.load().CurrentSnapshot().ManifestList, func(f *avroFile) {
			clear(f.header)
			makeNullable(f.schema)
			f.rows[1]["added_files_count"], f.rows[1]["content"] = nil, nil
		})
		assert.Equal(t, want, fx.mustLiveEntries())

		// The next commit counts the files of the second manifest and keeps the first unchanged.
		fx.commitChanges(FileChanges{})
		after, _ := fx.manifests()
		assert.Equal(t, NewFile(before[0]), NewFile(after[0]))
		assert.EqualValues(t, 1, after[1].ExistingDataFiles())

		editAvro(t, fx.load().CurrentSnapshot().ManifestList, func(f *avroFile) {
			makeNullable(f.schema)
			f.rows[0]["partition_spec_id"] = nil
		})
		_, err := fx.liveEntries()
		require.ErrorContains(t, err, "partition_spec_id")
	}
}

func TestWriter_KeepsAvroTypeOfDays(t *testing.T) {
	for _, stored := range []any{"int", object{"type": "int", "logicalType": "date"}} {
		fx := newFixture(t, 2, iceberg.PrimitiveTypes.Date)
		tx := fx.load().NewTransaction()
		require.NoError(t, tx.UpdateSpec(true).RemoveField("v").AddField("v", iceberg.DayTransform{}, "v_day").Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)
		existing, _ := fx.addFiles(nil)
		editAvro(t, existing.FilePath(), func(f *avroFile) { f.partitionField(1)["type"] = []any{"null", stored} })

		written, entries := fx.addFiles(iceberg.Date(7))

		assert.Equal(t, map[int]any{1001: iceberg.Date(7), 1002: iceberg.Date(7)}, entries[0].DataFile().Partition())
		editAvro(t, written.FilePath(), func(f *avroFile) { assert.Equal(t, []any{"null", stored}, f.partitionField(1)["type"]) })
	}
}
