package main

import (
	"bytes"
	"compress/gzip"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// The values that the tests erase. Each is short enough to be a bound, and is the maximum of its column.
const (
	erasedName = "zz-name"
	erasedSSN  = "zz-ssn"
	erasedPIN  = "zz-pin"
)

// createPeople creates a table with one uncompressed data file. Only the row with ID 1 has erasedName.
func (f *fixture) createPeople(version string, rows, rowsPerGroup int) {
	text := iceberg.PrimitiveTypes.String
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "notes", Type: text},
		iceberg.NestedField{ID: 3, Name: "ssn", Type: text},
		iceberg.NestedField{ID: 4, Name: "name", Type: text},
		iceberg.NestedField{ID: 5, Name: "card", Type: &iceberg.StructType{FieldList: []iceberg.NestedField{
			{ID: 6, Name: "pin", Type: text}, {ID: 7, Name: "bank", Type: text},
		}}})
	tabletest.Create(storetest.Context(f.t.Context(), f.directCatalog.Store()), f.t, f.directCatalog.Client(), f.ident, sc, props(
		table.PropertyFormatVersion, version, table.ParquetCompressionKey, "uncompressed", table.ParquetRowGroupLimitKey, fmt.Sprint(rowsPerGroup),
		"write.parquet.dict-encoding-enabled.column.notes", "false")) // A large dictionary would prevent server-side copies.

	people := make([]string, rows)
	for id := range people {
		name := "kept-name"
		if id == 1 {
			name = erasedName
		}
		people[id] = fmt.Sprintf(`{"id":%d,"notes":"%0*d","ssn":%q,"name":%q,"card":{"pin":%q,"bank":"b"}}`, id, max(130, 9000/rows), id, erasedSSN, name, erasedPIN)
	}
	tabletest.Append(f.t, f.load(), "["+strings.Join(people, ",")+"]")

	// The limit would prevent server-side copies.
	f.alter(func(tx *table.Transaction) error { return tx.RemoveProperties([]string{table.ParquetRowGroupLimitKey}) })
}

func (f *fixture) alter(change func(*table.Transaction) error) {
	tx := f.load().NewTransaction()
	require.NoError(f.t, change(tx))
	_, err := tx.Commit(f.t.Context())
	require.NoError(f.t, err)
}

func (f *fixture) dropColumn(path ...string) {
	f.alter(func(tx *table.Transaction) error { return tx.UpdateSchema(true, false).DeleteColumn(path).Commit() })
}

// objectsWith returns the objects under the table's location that have value in their path or their bytes.
func (f *fixture) objectsWith(value string) (paths []string) {
	files := f.directCatalog.Store().FS(f.t.Context(), nil)
	for object, err := range files.List(f.t.Context(), f.load().Location()+"/") {
		require.NoError(f.t, err)
		content, err := files.ReadFile(object.Path)
		require.NoError(f.t, err)

		if strings.HasSuffix(object.Path, ".avro") {
			content = tabletest.DecompressAvro(f.t, content)
		} else if compressed, err := gzip.NewReader(bytes.NewReader(content)); err == nil {
			content, err = io.ReadAll(compressed)
			require.NoError(f.t, err)
		}
		if bytes.Contains(content, []byte(value)) || strings.Contains(object.Path, value) {
			paths = append(paths, object.Path)
		}
	}
	return paths
}

// erasureCommands returns the arguments of the documented commands.
func (f *fixture) erasureCommands() (commands [][]string) {
	blocks := docBlocks(f.t, "docs/guides/deletes.md")
	recipe := blocks[slices.IndexFunc(blocks, func(b docBlock) bool { return strings.Contains(b.body, "--use-trash=false") })]
	for line := range strings.Lines(recipe.body) {
		args := strings.Fields(line)[1:]
		args = slices.Insert(args, 1, "--config", f.config)
		args[len(args)-1] = f.name()
		commands = append(commands, args)
	}
	return commands
}

// requireErases runs commands, which must remove values from all objects.
func (f *fixture) requireErases(commands [][]string, values ...string) {
	for _, value := range values {
		found := strings.Join(f.objectsWith(value), " ")
		require.Contains(f.t, found, ".parquet", value)
		if value != erasedPIN { // iceberg-go writes no bounds for nested fields.
			require.Contains(f.t, found, ".avro", value)
		}
	}

	for _, args := range commands {
		r := f.compactor(args...)
		require.Zero(f.t, r.code, r.stdout+r.stderr)
	}

	for _, value := range values {
		require.Empty(f.t, f.objectsWith(value), value)
	}
	require.Subset(f.t, f.objectsWith("kept-name"), tabletest.Files(f.t, f.load()), "the outputs can be searched")
}

// newErasureFixture returns a fixture on the local disk that copies every row group that it can.
func newErasureFixture(t *testing.T) *fixture {
	dir := t.TempDir()
	f := &fixture{t: t, config: filepath.Join(dir, "compactor.yaml"), ident: table.Identifier{"hr", "people"}}
	f.useEmbeddedCatalog(dir, "file://"+filepath.Join(dir, "lake"), store.Options{}, "defaults: {compact: {server_side_copy: always}}\n")
	return f
}

func TestErasure_LeavesNoValue(t *testing.T) {
	testenv.Integration(t)
	isErased := iceberg.EqualTo(iceberg.Reference("name"), erasedName)
	byPosition := func(f *fixture) { tabletest.DeleteWhere(f.t, f.load(), isErased) }
	for name, c := range map[string]struct {
		version, value string
		erase          func(f *fixture)
	}{
		"copy on write": {"1", erasedName, func(f *fixture) {
			_, err := f.load().Delete(f.t.Context(), isErased, nil)
			require.NoError(f.t, err)
		}},
		"position delete": {"2", erasedName, byPosition},
		"deletion vector": {"3", erasedName, byPosition},
		"equality delete": {"2", erasedName, func(f *fixture) {
			tabletest.CommitEqualityDelete(f.t, f.load(), tabletest.WriteFile(f.t, f.load(), fmt.Sprintf(`[{"id":1,"name":%q}]`, erasedName)))
		}},
		"dropped column":       {"2", erasedSSN, func(f *fixture) { f.dropColumn("ssn") }},
		"dropped last column":  {"2", erasedPIN, func(f *fixture) { f.dropColumn("card") }},
		"dropped nested field": {"3", erasedPIN, func(f *fixture) { f.dropColumn("card", "pin") }},
		"field added again": {"2", erasedPIN, func(f *fixture) {
			f.dropColumn("card", "pin")
			f.alter(func(tx *table.Transaction) error {
				return tx.UpdateSchema(true, false).AddColumn([]string{"card", "pin"}, iceberg.PrimitiveTypes.String, "", false, nil).Commit()
			})
		}},
	} {
		// With one row in each, a row group is deleted entirely between two that are copied.
		for _, rowsPerGroup := range []int{1, 3} {
			t.Run(fmt.Sprintf("%s, %d", name, rowsPerGroup), func(t *testing.T) {
				f := newErasureFixture(t)
				f.createPeople(c.version, 3, rowsPerGroup)
				require.Zero(t, f.runOnTable("statistics").code)
				c.erase(f)
				ids := tabletest.Rows(t, f.load(), table.WithSelectedFields("id"))

				f.requireErases(f.erasureCommands(), c.value)
				require.Equal(t, ids, tabletest.Rows(t, f.load(), table.WithSelectedFields("id")))
			})
		}
	}
}

// Scheduled runs with the guide's policy erase a row. Periods of zero stand for the weeks in between.
func TestErasure_Routine(t *testing.T) {
	testenv.Integration(t)
	policy := sectionBlock(t, "docs/guides/deletes.md", "Routine erasure")
	isErased := iceberg.EqualTo(iceberg.Reference("name"), erasedName)
	byPosition := func(f *fixture) { tabletest.DeleteWhere(f.t, f.load(), isErased) }
	for name, c := range map[string]struct {
		version string
		erase   func(f *fixture)
		remains string // the kind of file that has the value after a scheduled run alone
	}{
		"copy on write": {"1", func(f *fixture) {
			_, err := f.load().Delete(f.t.Context(), isErased, nil)
			require.NoError(f.t, err)
		}, ".avro"},
		"position delete": {"2", byPosition, ".parquet"},
		"deletion vector": {"3", byPosition, ".parquet"},
		"equality delete": {"2", func(f *fixture) {
			tabletest.CommitEqualityDelete(f.t, f.load(), tabletest.WriteFile(f.t, f.load(), fmt.Sprintf(`[{"id":1,"name":%q}]`, erasedName)))
		}, ".parquet"},
	} {
		t.Run(name, func(t *testing.T) {
			f := newErasureFixture(t)
			f.createPeople(c.version, 100, 100)
			f.alter(func(tx *table.Transaction) error {
				return tx.SetProperties(iceberg.Properties{"compactor.expire.older-than": "0s", "compactor.orphans.grace-period": "0s"})
			})
			run := func(command string, flags ...string) {
				r := f.runOnTable(command, flags...)
				require.Zero(t, r.code, r.stdout+r.stderr)
			}
			c.erase(f)

			run("run", "--expire", "--orphans")
			require.Contains(t, strings.Join(f.objectsWith(erasedName), " "), c.remains)

			if c.remains == ".parquet" {
				config, err := os.ReadFile(f.config)
				require.NoError(t, err)
				writeTextFile(t, f.config, string(config)+strings.ReplaceAll(policy, "sales.returns", f.name()))
			} else {
				tabletest.Append(t, f.load(), `[{"id":100}]`)
				run("run", "--expire", "--orphans") // The delete has to be old before its manifests are merged.
			}
			run("run", "--expire", "--orphans")
			require.Empty(t, f.objectsWith(erasedName))
		})
	}
}

func TestErasure_CheckFailsWhileSnapshotsRemain(t *testing.T) {
	blocks := docBlocks(t, "docs/guides/deletes.md")
	line := blocks[slices.IndexFunc(blocks, func(b docBlock) bool { return strings.Contains(b.body, "| grep") })].body
	command, pattern, _ := strings.Cut(strings.TrimSpace(line), " sales.returns | grep -o ")

	setRef := func(name string, kind table.RefType, minSnapshots int) func(*fixture) table.Update {
		return func(f *fixture) table.Update {
			return table.NewSetSnapshotRefUpdate(name, f.load().CurrentSnapshot().SnapshotID, kind, -1, -1, minSnapshots)
		}
	}
	for want, c := range map[string]struct {
		keep    func(*fixture) table.Update
		release func(*fixture) table.Update
	}{
		"tag month-end keeps 1 old snapshot": {setRef("month-end", table.TagRef, -1), func(*fixture) table.Update { return table.NewRemoveSnapshotRefUpdate("month-end") }},
		"branch backup keeps 1 old snapshot": {setRef("backup", table.BranchRef, -1), func(*fixture) table.Update { return table.NewRemoveSnapshotRefUpdate("backup") }},
		"branch main keeps 2 old snapshots":  {setRef("main", table.BranchRef, 5), setRef("main", table.BranchRef, -1)},
	} {
		f := newErasureFixture(t)
		passes := func() bool {
			r := f.compactor(append(strings.Fields(command)[1:], "--config", f.config, f.name())...)
			return strings.Contains(r.stdout, strings.Trim(pattern, "'"))
		}
		commit := func(u table.Update) {
			_, _, err := f.directCatalog.Client().CommitTable(t.Context(), f.ident, nil, []table.Update{u})
			require.NoError(t, err)
		}
		f.createPeople("2", 3, 3)
		commit(c.keep(f))
		tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("name"), erasedName))

		var reports string
		for _, args := range f.erasureCommands() {
			r := f.compactor(args...)
			require.Zero(t, r.code, r.stdout+r.stderr)
			reports += r.stdout
		}
		require.Contains(t, reports, want)
		require.NotEmpty(t, f.objectsWith(erasedName))
		require.False(t, passes(), want)

		commit(c.release(f))
		require.False(t, passes(), "the snapshots have not expired yet")
		f.requireErases(f.erasureCommands()[1:], erasedName)
		require.True(t, passes(), want)
	}
}

func TestErasure_EmptiesTheTrashOfEarlierExpirations(t *testing.T) {
	f := newErasureFixture(t)
	f.createPeople("2", 3, 3)
	require.Zero(t, f.compact("--rewrite-all").code)
	require.Contains(t, f.runOnTable("expire", "--older-than", "0s").stdout, "moved to the trash")
	f.dropColumn("ssn")

	f.requireErases(f.erasureCommands(), erasedSSN)
}

func TestErasure_PartitionValueNeedsTwoPasses(t *testing.T) {
	f := newErasureFixture(t)
	f.createPeople("2", 3, 3)
	f.alter(func(tx *table.Transaction) error { return tx.UpdateSpec(true).AddIdentity("name").Commit() })
	require.Zero(t, f.compact("--rewrite-all").code)
	require.Zero(t, f.runOnTable("statistics").code)
	tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("name"), erasedName))

	f.requireErases(slices.Repeat(f.erasureCommands(), 2), erasedName)
}

func TestErasure_StatisticsForgetDroppedColumn(t *testing.T) {
	f := newErasureFixture(t)
	f.createPeople("2", 3, 3)
	require.Zero(t, f.runOnTable("statistics").code)
	const sketchOfSSN = `"fields":[3]`
	hasSketch := func() bool {
		return slices.ContainsFunc(f.objectsWith(sketchOfSSN), func(path string) bool { return !strings.HasSuffix(path, ".json") })
	}
	require.True(t, hasSketch())
	f.dropColumn("ssn")

	f.requireErases(slices.Insert(f.erasureCommands(), 1, f.args("statistics")), erasedSSN)
	require.False(t, hasSketch())
}

// The file is large enough for the object store to copy it with the default settings.
func TestErasure_LargeFileOnS3(t *testing.T) {
	testenv.Integration(t)
	f := newFixture(t)
	f.createPeople("2", 90_000, 90_000)
	f.dropColumn("ssn")
	f.dropColumn("card", "pin")

	f.requireErases(f.erasureCommands(), erasedSSN, erasedPIN)
	require.True(t, slices.ContainsFunc(f.s3.Requests(), func(r testenv.Request) bool {
		return r.Query.Has("partNumber") && r.BodyBytes == 0 && r.Status == 200
	}), "a part was copied")
}
