package manifest

import (
	"encoding/hex"
	"encoding/json"
	"fmt"
	"math"
	"math/rand/v2"
	"path/filepath"
	"testing"
	"time"

	"github.com/apache/arrow-go/v18/arrow/decimal128"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	_ "github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/scalar"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/tabletest"
)

// fixture is a table with an id column and two partition columns of a given type. Its first
// snapshot predates the partitioning.
type fixture struct {
	t    *testing.T
	cat  catalog.Catalog
	name table.Identifier
}

func newFixture(t *testing.T, version int, typ iceberg.Type) *fixture {
	t.Helper()
	dir := t.TempDir()
	cat, err := catalog.Load(t.Context(), "test", iceberg.Properties{
		"type": "sql", "uri": "file:" + filepath.Join(dir, "catalog.db"), "sql.driver": "sqliteshim", "sql.dialect": "sqlite", "warehouse": "file://" + dir,
	})
	require.NoError(t, err)

	fx := &fixture{t: t, cat: cat, name: table.Identifier{"db", "t"}}
	sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "v", Type: typ}, iceberg.NestedField{ID: 3, Name: "w", Type: typ})
	tbl := tabletest.Create(t.Context(), t, cat, fx.name, sc, catalog.WithProperties(iceberg.Properties{"format-version": fmt.Sprint(version)}))
	tabletest.Append(t, tbl, `[{"id":1}]`)

	tx := fx.load().NewTransaction()
	require.NoError(t, tx.UpdateSpec(true).AddField("v", iceberg.IdentityTransform{}, "v").AddField("w", iceberg.IdentityTransform{}, "st.w").Commit())
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)
	return fx
}

func (fx *fixture) load() *table.Table {
	fx.t.Helper()
	tbl, err := fx.cat.LoadTable(fx.t.Context(), fx.name)
	require.NoError(fx.t, err)
	return tbl
}

// addFiles commits one file per value, with every partition field set to that value. It returns the
// new manifest and its entries as iceberg-go reads them.
func (fx *fixture) addFiles(values ...any) (iceberg.ManifestFile, []iceberg.ManifestEntry) {
	fx.t.Helper()
	spec := fx.load().Spec()
	var changes FileChanges
	for i, v := range values {
		partition := map[int]any{}
		for _, f := range spec.Fields() {
			partition[f.FieldID] = v
		}
		b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, fmt.Sprintf("file:///%d.parquet", i), iceberg.ParquetFile, partition, nil, nil, 7, 100)
		require.NoError(fx.t, err)
		changes.Add = append(changes.Add, AddedFile{File: b.Build()})
	}

	fx.commitChanges(changes)
	manifests, malformed := fx.manifests()
	require.Empty(fx.t, malformed)
	return manifests[0], fx.entries(manifests[0])
}

// manifests returns the manifests of the current snapshot and the result of FindMalformed for them.
func (fx *fixture) manifests() ([]iceberg.ManifestFile, map[string]string) {
	fx.t.Helper()
	storage, err := fx.load().FS(fx.t.Context())
	require.NoError(fx.t, err)
	manifests, err := fx.load().CurrentSnapshot().Manifests(storage)
	require.NoError(fx.t, err)
	malformed, err := FindMalformed(fx.t.Context(), fx.load(), manifests)
	require.NoError(fx.t, err)
	return manifests, malformed
}

func (fx *fixture) entries(m iceberg.ManifestFile) (out []iceberg.ManifestEntry) {
	fx.t.Helper()
	storage, err := fx.load().FS(fx.t.Context())
	require.NoError(fx.t, err)
	for entry, err := range m.Entries(storage, false) {
		require.NoError(fx.t, err)
		out = append(out, entry)
	}
	return out
}

// commitChanges commits changes on top of the current snapshot.
func (fx *fixture) commitChanges(changes FileChanges) {
	fx.t.Helper()
	fx.commit(fx.stage(new(Replacement), changes))
}

// stage makes an attempt of r on top of the current snapshot.
func (fx *fixture) stage(r *Replacement, changes FileChanges) table.TableCommit {
	fx.t.Helper()
	tbl := fx.load()
	changes.SnapshotID = tbl.CurrentSnapshot().SnapshotID
	staged, err := r.Stage(fx.t.Context(), tbl, tableio.New(), changes, nil)
	require.NoError(fx.t, err)
	return staged
}

func (fx *fixture) commit(staged table.TableCommit) {
	fx.t.Helper()
	_, _, err := fx.cat.CommitTable(fx.t.Context(), fx.name, staged.Requirements, staged.Updates)
	require.NoError(fx.t, err)
}

func newDecimal(n int64, scale int) iceberg.Decimal {
	return iceberg.Decimal{Val: decimal128.FromI64(n), Scale: scale}
}

// Partition bounds in a manifest list are encoded as in Appendix D of the specification, regardless
// of value order and nulls.
func TestReplace_PartitionBounds(t *testing.T) {
	low, high := uuid.UUID{}, uuid.MustParse("ffffffff-ffff-ffff-ffff-ffffffffffff")
	for _, c := range []struct {
		typ          iceberg.Type
		values       []any
		lower, upper string
	}{
		{iceberg.PrimitiveTypes.Bool, []any{true, false}, "00", "01"},
		{iceberg.PrimitiveTypes.Int32, []any{int32(7), int32(-1), int32(300)}, "ffffffff", "2c010000"},
		{iceberg.PrimitiveTypes.Int64, []any{int64(7), int32(-1)}, "ffffffffffffffff", "0700000000000000"},
		{iceberg.PrimitiveTypes.Float32, []any{float32(1), float32(math.NaN()), float32(-2)}, "000000c0", "0000803f"},
		{iceberg.PrimitiveTypes.Float64, []any{0.0, math.Copysign(0, -1)}, "0000000000000080", "0000000000000000"},
		{iceberg.PrimitiveTypes.Date, []any{iceberg.Date(1), iceberg.Date(-1)}, "ffffffff", "01000000"},
		{iceberg.PrimitiveTypes.Time, []any{iceberg.Time(1), iceberg.Time(256)}, "0100000000000000", "0001000000000000"},
		{iceberg.PrimitiveTypes.Timestamp, []any{iceberg.Timestamp(-1), iceberg.Timestamp(1)}, "ffffffffffffffff", "0100000000000000"},
		{iceberg.PrimitiveTypes.TimestampTz, []any{iceberg.Timestamp(-1), iceberg.Timestamp(1)}, "ffffffffffffffff", "0100000000000000"},
		{iceberg.PrimitiveTypes.TimestampNs, []any{iceberg.TimestampNano(-1), iceberg.TimestampNano(1)}, "ffffffffffffffff", "0100000000000000"},
		{iceberg.PrimitiveTypes.TimestampTzNs, []any{iceberg.TimestampNano(-1), iceberg.TimestampNano(1)}, "ffffffffffffffff", "0100000000000000"},
		{iceberg.PrimitiveTypes.String, []any{"b", "", "ä"}, "", "c3a4"},
		{iceberg.PrimitiveTypes.String, []any{""}, "", ""},
		{iceberg.PrimitiveTypes.Binary, []any{[]byte{}, []byte{0xff}}, "", "ff"},
		{iceberg.FixedTypeOf(2), []any{[]byte{0xff, 0}, []byte{0, 1}}, "0001", "ff00"},
		{iceberg.PrimitiveTypes.UUID, []any{high, low}, "00000000000000000000000000000000", "ffffffffffffffffffffffffffffffff"},
		{iceberg.DecimalTypeOf(9, 0), []any{newDecimal(0, 0), newDecimal(-129, 0), newDecimal(128, 0)}, "ff7f", "0080"},
		{iceberg.DecimalTypeOf(38, 2), []any{newDecimal(-128, 2), newDecimal(127, 2)}, "80", "7f"},
	} {
		t.Run(fmt.Sprint(c.typ, c.values), func(t *testing.T) {
			t.Parallel()
			fx := newFixture(t, 3, c.typ)

			m, entries := fx.addFiles(append(c.values, nil)...)
			require.Len(t, m.Partitions(), 2)
			for _, s := range m.Partitions() {
				assert.True(t, s.ContainsNull)
				require.NotNil(t, s.LowerBound)
				require.NotNil(t, s.UpperBound)
				assert.Equal(t, []string{c.lower, c.upper}, []string{hex.EncodeToString(*s.LowerBound), hex.EncodeToString(*s.UpperBound)})
			}

			require.Len(t, entries, len(c.values)+1)
			for i, want := range append(c.values, nil) {
				for _, got := range entries[i].DataFile().Partition() {
					if want == nil {
						require.Nil(t, got)
						continue
					}
					a, err := normalizeValueAs(c.typ, want)
					require.NoError(t, err)
					b, err := normalizeValueAs(c.typ, got)
					require.NoError(t, err)
					if f, ok := a.(float64); !ok || f == f {
						assert.Zero(t, scalar.Compare(a, b), "want %v, got %v", want, got)
					}
				}
			}
		})
	}
}

// iceberg-go writes no bounds for a partition field that holds only empty strings and nulls, so the
// manifest list suggests that all values are null. Even an empty commit repairs such a manifest.
func TestReplace_RepairsMalformedManifests(t *testing.T) {
	for version := 1; version <= 3; version++ {
		fx := newFixture(t, version, iceberg.PrimitiveTypes.String)
		tx := fx.load().NewTransaction()
		require.NoError(t, tx.UpdateSpec(true).RenameField("st.w", "w").Commit())
		_, err := tx.Commit(t.Context())
		require.NoError(t, err)

		tabletest.Append(t, fx.load(), `[{"id":2,"w":""},{"id":3}]`)
		tabletest.Append(t, fx.load(), `[{"id":4}]`)
		before, malformed := fx.manifests()
		require.Len(t, malformed, 1)
		for _, reason := range malformed {
			assert.Contains(t, reason, `no bounds for the values of partition field "w"`)
		}

		fx.commitChanges(FileChanges{})

		after, malformed := fx.manifests()
		assert.Empty(t, malformed)
		require.Len(t, after, len(before))
		for i, m := range before {
			old, repaired := fx.entries(m), fx.entries(after[i])
			require.Len(t, repaired, len(old))
			for k := range old {
				assert.Equal(t, old[k].DataFile().FilePath(), repaired[k].DataFile().FilePath())
				assert.Equal(t, old[k].DataFile().Partition(), repaired[k].DataFile().Partition())
				assert.Equal(t, []any{old[k].SequenceNum(), old[k].SnapshotID(), old[k].DataFile().FirstRowID()},
					[]any{repaired[k].SequenceNum(), repaired[k].SnapshotID(), repaired[k].DataFile().FirstRowID()})
			}
		}
	}
}

// Partition values are preserved after their source column is dropped.
func TestReplace_KeepsPartitionOfDroppedColumn(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.String)
	fx.addFiles("a", "")

	tx := fx.load().NewTransaction()
	require.NoError(t, tx.UpdateSpec(true).RemoveField("v").Commit())
	_, err := tx.Commit(t.Context())
	require.NoError(t, err)
	tx = fx.load().NewTransaction()
	require.NoError(t, tx.UpdateSchema(true, false).DeleteColumn([]string{"v"}).Commit())
	_, err = tx.Commit(t.Context())
	require.NoError(t, err)

	manifests, _ := fx.manifests()
	removed := fx.entries(manifests[0])[0].DataFile()
	fx.commitChanges(FileChanges{Remove: []iceberg.DataFile{removed}})
	manifests, _ = fx.manifests()
	assert.Equal(t, map[int]any{1000: "", 1001: ""}, fx.entries(manifests[1])[0].DataFile().Partition())

	_, err = new(Replacement).Stage(t.Context(), fx.load(), tableio.New(), FileChanges{SnapshotID: fx.load().CurrentSnapshot().SnapshotID, Remove: []iceberg.DataFile{removed}}, nil)
	require.ErrorContains(t, err, "files to remove (1) do not match the live entries (0)")
}

// Writing a file that was read without its column statistics would lose them.
func TestReplace_RequiresColumnStatistics(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	_, entries := fx.addFiles(int64(1))
	file := entries[0].DataFile()
	changes := FileChanges{SnapshotID: fx.load().CurrentSnapshot().SnapshotID, Add: []AddedFile{{File: WithoutStatistics(file, file.Partition())}}}

	_, err := new(Replacement).Stage(t.Context(), fx.load(), tableio.New(), changes, nil)
	require.ErrorContains(t, err, "without its column statistics")
}

// A corrupt byte can turn a live entry into a deleted one. The reader detects this only if the
// manifest list has file counts.
func TestReader_ChecksFileCounts(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	m, _ := fx.addFiles(int64(1), int64(2))
	reader, err := NewReader(t.Context(), fx.load())
	require.NoError(t, err)

	for _, c := range []struct {
		added, kept int
		wantErr     string
	}{{2, 0, ""}, {-1, -1, ""}, {3, 0, "it has 2 added and 0 existing files, but the manifest list records 3 and 0"}, {1, 1, "records 1 and 1"}} {
		f := NewFile(m)
		f.AddedFiles, f.ExistingFiles = c.added, c.kept
		err := reader.All(t.Context(), []iceberg.ManifestFile{f.Manifest(2)}, func(int, iceberg.ManifestEntry) {})
		if c.wantErr == "" {
			require.NoError(t, err)
		} else {
			require.ErrorContains(t, err, c.wantErr)
		}
	}
}

// A format version 1 snapshot may have no manifest list. The spec ID then comes from each
// manifest's header.
func TestReader_SpecIDsWithoutManifestList(t *testing.T) {
	fx := newFixture(t, 1, iceberg.PrimitiveTypes.String)
	fx.addFiles("a", "b")
	r, err := NewReader(t.Context(), fx.load())
	require.NoError(t, err)
	listed, err := r.List(*fx.load().CurrentSnapshot())
	require.NoError(t, err)

	var want, got []int32
	withoutList := table.Snapshot{SnapshotID: 1}
	for _, m := range listed {
		want = append(want, m.PartitionSpecID())
		withoutList.ManifestLocations = append(withoutList.ManifestLocations, m.FilePath())
	}
	require.Subset(t, want, []int32{0, 1})

	listed, err = r.List(withoutList)
	require.NoError(t, err)
	for _, m := range listed {
		got = append(got, m.PartitionSpecID())
	}
	require.Equal(t, want, got)
}

// stageList stages a snapshot with the given manifests. It returns the snapshot, and the contents of its manifest list.
func (fx *fixture) stageList(c *Commit, manifests ...File) (snapshot table.Snapshot, listed []iceberg.ManifestFile) {
	fx.t.Helper()
	staged, err := c.Stage(fx.t.Context(), time.Now(), manifests, iceberg.Properties{})
	require.NoError(fx.t, err)
	raw, err := json.Marshal(staged.Updates[0])
	require.NoError(fx.t, err)
	require.NoError(fx.t, json.Unmarshal(raw, &struct{ Snapshot *table.Snapshot }{&snapshot}))

	storage, err := fx.load().FS(fx.t.Context())
	require.NoError(fx.t, err)
	listed, err = snapshot.Manifests(storage)
	require.NoError(fx.t, err)
	return snapshot, listed
}

func (fx *fixture) begin() *Commit {
	fx.t.Helper()
	c, err := Begin(fx.t.Context(), fx.load(), tableio.New())
	require.NoError(fx.t, err)
	return c
}

// As in Iceberg Java's ManifestListWriter, a data manifest without a first row ID takes IDs for its added and its existing
// rows. Existing files that predate format version 3 inherit IDs too, and would otherwise share them with other files.
func TestCommit_AssignsRowIDs(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 3, iceberg.PrimitiveTypes.Int64)
	next := fx.load().Metadata().NextRowID()

	for _, reserved := range []int64{0, 1000} {
		c := fx.begin()
		c.ReserveRowIDs(next + reserved)
		snapshot, listed := fx.stageList(c,
			File{Path: "mixed", AddedRows: 10, ExistingRows: 200, DeletedRows: 5},
			File{Path: "assigned", AddedRows: 1, FirstRowID: new(int64(0))},
			File{Path: "deletes", AddedRows: 4, Content: int(iceberg.ManifestContentDeletes)},
			File{Path: "existing", ExistingRows: 30})

		var got []*int64
		for _, m := range listed {
			got = append(got, m.FirstRowID())
		}
		require.Equal(t, []*int64{new(next + reserved), new(int64(0)), nil, new(next + reserved + 210)}, got)
		require.Equal(t, next, *snapshot.FirstRowID)
		require.Equal(t, reserved+240, *snapshot.AddedRows, "the next commit starts after these IDs")
	}
}

func TestCommit_WritesOnlyFieldsOfItsFormatVersion(t *testing.T) {
	t.Parallel()
	for version, wantSequence := range map[int]int64{1: 0, 2: 2} {
		fx := newFixture(t, version, iceberg.PrimitiveTypes.Int64)
		snapshot, _ := fx.stageList(fx.begin(), File{Path: "m", AddedRows: 1})
		require.Positive(t, snapshot.SnapshotID)
		require.Equal(t, wantSequence, snapshot.SequenceNumber)
		require.Nil(t, snapshot.FirstRowID)
		require.Nil(t, snapshot.AddedRows)
	}
}

// Readers would skip a manifest whose counts are negative, and an expiration would take its files for unreferenced.
func TestCommit_RejectsManifestWithoutCounts(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	for _, m := range []File{{AddedFiles: -1}, {ExistingFiles: -1}, {DeletedFiles: -1}} {
		_, err := fx.begin().Stage(t.Context(), time.Now(), []File{m}, iceberg.Properties{})
		require.ErrorContains(t, err, "no file counts")
	}
}

// It is not parallel, because it replaces the source of all UUIDs.
func TestBegin_AvoidsSnapshotIDInUse(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	defer uuid.SetRand(nil)
	uuid.SetRand(rand.NewChaCha8([32]byte{}))
	fx.commitChanges(FileChanges{})

	uuid.SetRand(rand.NewChaCha8([32]byte{}))
	require.NotEqual(t, fx.load().CurrentSnapshot().SnapshotID, fx.begin().id)
}

// Readers look up a summary for each partition field, unless the list of summaries is null.
func TestNewFile_KeepsSummariesAbsent(t *testing.T) {
	require.Nil(t, NewFile(File{}.Manifest(2)).Partitions)
}

// Queries skip a manifest by its summaries, so a summary that excludes a file hides its rows.
func TestTally_ChecksSummaries(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Float32)
	m, entries := fx.addFiles(float32(1), float32(2), float32(math.NaN()), nil)
	tally := fx.begin().reader.NewTally(m)
	for _, e := range entries {
		require.NoError(t, tally.Add(e))
	}
	require.NoError(t, tally.CheckSummaries(m))

	intact := m.Partitions()[0]
	for name, edit := range map[string]func(*iceberg.FieldSummary){
		"null":           func(s *iceberg.FieldSummary) { s.ContainsNull = false },
		"NaN":            func(s *iceberg.FieldSummary) { s.ContainsNaN = new(false) },
		"lowest value":   func(s *iceberg.FieldSummary) { s.LowerBound = s.UpperBound },
		"highest value":  func(s *iceberg.FieldSummary) { s.UpperBound = s.LowerBound },
		"no upper bound": func(s *iceberg.FieldSummary) { s.UpperBound = nil },
	} {
		wrong := intact
		edit(&wrong)
		listed := iceberg.NewManifestFile(2, "m", 0, 0, 0).Partitions([]iceberg.FieldSummary{intact, wrong}).Build()
		require.ErrorContains(t, tally.CheckSummaries(listed), "excludes some of the files", name)
	}
	listed := iceberg.NewManifestFile(2, "m", 0, 0, 0).Partitions([]iceberg.FieldSummary{intact}).Build()
	require.ErrorContains(t, tally.CheckSummaries(listed), "wrong number of partition fields")
}
