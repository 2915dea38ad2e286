package rewrite_test

import (
	"bytes"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/memory"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
	"compactor/internal/testing/oracle"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/rewrite"
)

// compact rewrites a table into one file, commits as the examples do, and returns the file's path.
func compact(t *testing.T, e *localtable.Table) string {
	t.Helper()
	result := rewriteTable(t, e.Load(), rewrite.Options{RewriteAll: true, Verify: true})
	require.Len(t, result.Groups(), 1)
	require.NoError(t, result.Groups()[0].Err)
	require.Empty(t, result.Groups()[0].Skipped)
	require.NoError(t, result.Check(t.Context()))
	require.NoError(t, result.Rebase(t.Context(), e.Load()))

	commit, err := result.Stage(t.Context(), nil)
	require.NoError(t, err)
	meta, _, err := e.Catalog.CommitTable(t.Context(), e.Name, commit.Requirements, commit.Updates)
	require.NoError(t, err)
	require.Equal(t, "1", meta.CurrentSnapshot().Summary.Properties["total-data-files"])
	return strings.TrimPrefix(result.Groups()[0].Outputs[0].FilePath(), "file://")
}

func TestCheck_SkipsCorruptSourceOfCopy(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	corrupt := tabletest.Files(t, f.CreateWithFiles(5))[0]
	f.CommitUpdates(table.NewSetPropertiesUpdate(iceberg.Properties{"compactor.compact.server-side-copy": "always"}))
	path := strings.TrimPrefix(corrupt, "file://")
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	copy(raw[len("PAR1"):], "junk")
	require.NoError(t, os.WriteFile(path, raw, 0o600))

	result := rewriteTable(t, f.Load(), rewrite.Options{})
	require.Empty(t, result.Groups()[0].Skipped, "the rewrite does not read the pages that it copies")
	require.NoError(t, result.Check(t.Context()))
	require.Len(t, result.Groups()[0].Skipped, 1)
	commit, err := result.Stage(t.Context(), nil)
	require.NoError(t, err)

	f.CommitUpdates(commit.Updates...)
	require.ElementsMatch(t, []string{corrupt, result.Groups()[0].Outputs[0].FilePath()}, tabletest.Files(t, f.Load()))
}

// replaceInMetadata edits the metadata files, and the headers of the manifests.
func replaceInMetadata(t *testing.T, e *localtable.Table, from, to string) {
	t.Helper()
	paths, err := filepath.Glob(e.Dir + "/t/metadata/*")
	require.NoError(t, err)
	for _, path := range paths {
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.WriteFile(path, bytes.ReplaceAll(content, []byte(from), []byte(to)), 0o600))
	}
}

func newPartitionedTable(t *testing.T) *localtable.Table {
	t.Helper()
	schema := iceberg.NewSchema(0, localtable.IDStringSchema.Field(0), iceberg.NestedField{ID: 2, Name: "groesse", Type: iceberg.PrimitiveTypes.String})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "groesse", Transform: iceberg.IdentityTransform{}})
	e := localtable.New(t, schema, spec, nil)
	e.AppendJSON(`{"id":1,"groesse":"groß"}`)
	e.AppendJSON(`{"id":2,"groesse":"groß"}`)
	return e
}

// Iceberg Java keeps non-ASCII letters in Avro names, and escapes them in the names of directories.
func TestRewrite_NonASCIIPartition(t *testing.T) {
	java := oracle.Start(t)
	e := newPartitionedTable(t)
	replaceInMetadata(t, e, `"groesse"`, `"größe"`)
	require.NoError(t, os.Rename(e.Dir+"/t/data/groesse=groß", e.Dir+"/t/data/groesse=gro%C3%9F"))
	before := java.Rows(t, e)
	require.Len(t, before, 2)

	for range 2 { // The second run reads the files of the first.
		require.FileExists(t, compact(t, e))
		require.Equal(t, before, java.Rows(t, e))
	}
}

func TestRewrite_KeepsDirectoriesOfIcebergGo(t *testing.T) {
	e := newPartitionedTable(t)
	before := tabletest.Rows(t, e.Load())
	compact(t, e)
	require.Equal(t, before, tabletest.Rows(t, e.Load()))
}

func TestRewrite_WritesExactDefaults(t *testing.T) {
	for value, typ := range map[string]iceberg.Type{
		`9007199254740993`: iceberg.PrimitiveTypes.Int64,
		`"2024-01-02"`:     iceberg.PrimitiveTypes.Date,
		`"-14.25"`:         iceberg.DecimalTypeOf(9, 2),
	} {
		for _, version := range []string{"2", "3"} {
			t.Run(typ.String()+" v"+version, func(t *testing.T) {
				e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, iceberg.Properties{"format-version": version})
				e.AppendSeries(0, 2)
				e.UpdateSchema(func(u *table.UpdateSchema) { u.AddColumn([]string{"added"}, typ, "", false, nil) })
				replaceInMetadata(t, e, `"name":"added"`, `"name":"added","initial-default":`+value)

				output, err := os.ReadFile(compact(t, e))
				require.NoError(t, err)
				stored, err := pqarrow.ReadTable(t.Context(), bytes.NewReader(output), nil, pqarrow.ArrowReadProperties{}, memory.DefaultAllocator)
				require.NoError(t, err)
				require.Equal(t, strings.Trim(value, `"`), stored.Column(2).Data().Chunk(0).ValueStr(0))
			})
		}
	}
}

func TestRewrite_LocationsAreOpaque(t *testing.T) {
	java := oracle.Start(t)
	for _, name := range []string{"ä b", "a%20b", "100%", "t#1", "t?1"} {
		e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
		e.AppendSeries(0, 2)
		before := java.Rows(t, e)

		dir := filepath.Join(e.Dir, name)
		require.NoError(t, os.Mkdir(dir, 0o700))
		require.NoError(t, os.MkdirAll(e.Dir+"/a b/data", 0o700))

		// iceberg-go's catalog cannot commit with every such property, so only the rewrite sees them.
		tbl := e.Load()
		paths := iceberg.Properties{table.WriteDataPathKey: "file://" + dir + "/data", table.WriteMetadataPathKey: "file://" + dir}
		meta, err := table.UpdateTableMetadata(tbl.Metadata(), []table.Update{table.NewSetPropertiesUpdate(paths)}, "")
		require.NoError(t, err)
		result := rewriteTable(t, table.New(e.Name, meta, tbl.MetadataLocation(), tbl.FS, nil), rewrite.Options{RewriteAll: true})
		require.NoError(t, result.Check(t.Context()))
		commit, err := result.Stage(t.Context(), nil)
		require.NoError(t, err)
		meta, _, err = e.Catalog.CommitTable(t.Context(), e.Name, commit.Requirements, commit.Updates)
		require.NoError(t, err)

		require.Contains(t, meta.CurrentSnapshot().ManifestList, dir+"/snap-")
		require.DirExists(t, dir+"/data")
		require.Equal(t, before, java.Rows(t, e), name)
	}
}

func TestRewrite_LocalFilesGetModeOfMetadataFile(t *testing.T) {
	for _, mode := range []os.FileMode{0o600, 0o664} {
		e := localtable.New(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
		e.AppendSeries(0, 4)
		require.NoError(t, os.Chmod(strings.TrimPrefix(e.Load().MetadataLocation(), "file://"), mode))

		output := compact(t, e)
		for _, path := range []string{output, strings.TrimPrefix(e.Load().CurrentSnapshot().ManifestList, "file://")} {
			info, err := os.Stat(path)
			require.NoError(t, err)
			require.Equal(t, mode, info.Mode(), path)
		}
	}
}
