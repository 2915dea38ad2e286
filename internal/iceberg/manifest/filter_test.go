package manifest

import (
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store/tableio"
)

// replaceManifests commits a snapshot of n manifests with two files each. Manifest i holds partition
// i/2. It returns the manifests and their files, as a Reader reads them.
func (fx *fixture) replaceManifests(n int) (manifests []File, files []iceberg.DataFile) {
	t, tbl := fx.t, fx.load()
	spec := tbl.Spec()
	c, err := Begin(t.Context(), tbl, tableio.New())
	require.NoError(t, err)
	w, err := c.Writer(spec.ID(), iceberg.ManifestContentData, 0)
	require.NoError(t, err)
	for i := range 2 * n {
		b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentData, fmt.Sprintf("file:///%d.parquet", i), iceberg.ParquetFile,
			map[int]any{1000: int64(i / 4)}, nil, nil, 7, 100)
		require.NoError(t, err)
		require.NoError(t, w.Add(b.Build(), nil))
		if i%2 == 1 {
			require.NoError(t, w.finishManifest())
		}
	}
	manifests, err = w.Close()
	require.NoError(t, err)

	staged, err := c.Stage(t.Context(), time.Now(), manifests, iceberg.Properties{})
	require.NoError(t, err)
	_, _, err = fx.cat.CommitTable(t.Context(), fx.name, staged.Requirements, staged.Updates)
	require.NoError(t, err)
	return manifests, fx.liveFiles()
}

func (fx *fixture) liveFiles() []iceberg.DataFile {
	tbl := fx.load()
	files, err := LiveDataFiles(fx.t.Context(), tbl, tbl.CurrentSnapshot())
	require.NoError(fx.t, err)
	return files
}

func TestReplace_ReadsOnlyAffectedManifests(t *testing.T) {
	for name, c := range map[string]struct {
		edit   func(*slimFile)
		needed []int
	}{
		"known origin":         {func(*slimFile) {}, []int{2}},
		"replaced origin":      {func(f *slimFile) { SetOrigin(f, File{Path: "replaced.avro"}.Manifest(2), 0) }, []int{2, 3}},
		"misleading summaries": {func(f *slimFile) { f.origin, f.partition = nil, map[int]any{1000: int64(0)} }, []int{0, 1, 2, 3, 4, 5}},
	} {
		t.Run(name, func(t *testing.T) {
			fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
			manifests, files := fx.replaceManifests(6)
			for i, m := range manifests {
				if !slices.Contains(c.needed, i) { // Opening it would fail the commit.
					require.NoError(t, os.Remove(strings.TrimPrefix(m.Path, "file://")))
				}
			}

			c.edit(files[4].(*slimFile))
			fx.commitChanges(FileChanges{Remove: files[4:5]})
		})
	}
}

// A retry must not reuse a merged manifest after another writer has changed one of its sources.
func TestReplacement_MergesSmallManifests(t *testing.T) {
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	_, files := fx.replaceManifests(minManifestsToMerge)
	var remove []iceberg.DataFile
	var want, got []string
	for both := range slices.Chunk(files, 2) {
		remove, want = append(remove, both[0]), append(want, both[1].FilePath())
	}

	var r Replacement
	changes := FileChanges{SnapshotID: fx.load().CurrentSnapshot().SnapshotID, Remove: remove}
	_, err := r.Stage(t.Context(), fx.load(), tableio.New(), changes, nil)
	require.NoError(t, err)
	assert.Len(t, r.staged, 8, "seven merged manifests and one with the deleted entries")

	fx.commitChanges(FileChanges{Remove: files[3:4]})
	changes.SnapshotID = fx.load().CurrentSnapshot().SnapshotID
	staged, err := r.Stage(t.Context(), fx.load(), tableio.New(), changes, nil)
	require.NoError(t, err)
	_, _, err = fx.cat.CommitTable(t.Context(), fx.name, staged.Requirements, staged.Updates)
	require.NoError(t, err)

	for _, df := range fx.liveFiles() {
		got = append(got, df.FilePath())
	}
	assert.ElementsMatch(t, slices.Delete(want, 1, 2), got)
}
