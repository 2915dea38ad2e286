package manifest

import (
	"cmp"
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

// newFile returns the builder of a file in the null partition.
func (fx *fixture) newFile(content iceberg.ManifestEntryContent, format iceberg.FileFormat, name string) *iceberg.DataFileBuilder {
	b, err := iceberg.NewDataFileBuilder(fx.load().Spec(), content, "file:///"+name, format, map[int]any{1000: nil, 1001: nil}, nil, nil, 7, 100)
	require.NoError(fx.t, err)
	return b
}

// A retry reuses the manifest of its added files only if it adds the same files. Their sequence numbers decide which deletes
// apply to them. The manifest list must have the lowest one, because Iceberg Java drops delete files that are older.
func TestReplacement_RetryAddsItsOwnFiles(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	a := fx.newFile(iceberg.EntryContentData, iceberg.ParquetFile, "a.parquet").Build()
	b := fx.newFile(iceberg.EntryContentData, iceberg.ParquetFile, "b.parquet").Build()
	older, newer := new(int64(1)), new(int64(2))

	for name, test := range map[string]struct{ first, retry AddedFile }{
		"the same file":           {AddedFile{a, older}, AddedFile{a, older}},
		"another file":            {AddedFile{a, older}, AddedFile{b, older}},
		"another sequence number": {AddedFile{a, older}, AddedFile{a, newer}},
		"now inherited":           {AddedFile{a, older}, AddedFile{a, nil}},
		"no longer inherited":     {AddedFile{a, nil}, AddedFile{a, older}},
		"inherited both times":    {AddedFile{a, nil}, AddedFile{a, nil}},
	} {
		var r Replacement
		fx.stage(&r, FileChanges{Add: []AddedFile{test.first}})
		fx.commitChanges(FileChanges{})
		fx.commit(fx.stage(&r, FileChanges{Add: []AddedFile{test.retry}}))

		manifests, _ := fx.manifests()
		added, head := fx.entries(manifests[0])[0], fx.load().CurrentSnapshot()
		sequence := *cmp.Or(test.retry.Sequence, &head.SequenceNumber)
		assert.Equal(t, test.retry.File.FilePath(), added.DataFile().FilePath(), name)
		assert.Equal(t, []int64{sequence, sequence, head.SequenceNumber}, []int64{added.SequenceNum(), manifests[0].MinSequenceNum(), *added.FileSequenceNum()}, name)
	}
}

// An expiration by Iceberg Java deletes the file of a DELETED entry, even if another writer has put a live vector in it.
func TestReplacement_RetryKeepsPuffinFileInUse(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 3, iceberg.PrimitiveTypes.Int64)
	addVector := func(dataFile string) iceberg.DataFile {
		df := fx.newFile(iceberg.EntryContentPosDeletes, iceberg.PuffinFile, "shared.puffin").ReferencedDataFile(dataFile).ContentOffset(4).ContentSizeInBytes(9).Build()
		fx.commitChanges(FileChanges{Add: []AddedFile{{File: df}}})
		return df
	}

	var r Replacement
	changes := FileChanges{Remove: []iceberg.DataFile{addVector("a.parquet")}}
	fx.stage(&r, changes)
	addVector("b.parquet")
	fx.commit(fx.stage(&r, changes))

	manifests, _ := fx.manifests()
	for _, m := range manifests {
		assert.Zero(t, m.DeletedDataFiles())
	}
}

// An earlier attempt has rewritten a manifest without a file that the retry keeps.
func TestFilter_DiscardsResultWithoutAKeptFile(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	_, files := fx.replaceManifests(1)
	var r Replacement
	fx.stage(&r, FileChanges{Remove: files})

	manifests, _ := fx.manifests()
	kept, removed, err := r.filter(t.Context(), fx.begin(), manifests, files[:1])
	require.NoError(t, err)
	require.Len(t, removed, 1)
	require.Equal(t, files[1].FilePath(), fx.entries(kept[0].Manifest(2))[0].DataFile().FilePath())
}

// A retry must not bring back a file that an earlier attempt has removed too. It also keeps the snapshot ID, by which an
// earlier request is recognized if the catalog applies it late.
func TestReplacement_RetryRepeatsTheSameChange(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	_, files := fx.replaceManifests(1)
	var r Replacement
	changes := FileChanges{Remove: files[:1]}
	fx.stage(&r, changes)
	firstID := r.id

	manifests, _ := fx.manifests()
	kept, removed, err := r.filter(t.Context(), fx.begin(), manifests, changes.Remove)
	require.NoError(t, err)
	require.Len(t, removed, 1)
	require.Len(t, fx.entries(kept[0].Manifest(2)), 1)

	fx.commit(fx.stage(&r, changes))
	require.Equal(t, firstID, fx.load().CurrentSnapshot().SnapshotID)
}

func TestReplacement_AfterItsSnapshotWasCommitted(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	outdated := FileChanges{SnapshotID: fx.load().CurrentSnapshot().SnapshotID}
	var r Replacement
	fx.commit(fx.stage(&r, outdated))

	_, err := r.Stage(t.Context(), fx.load(), tableio.New(), outdated, nil)
	require.ErrorContains(t, err, "not the table's current snapshot", "the changes would ignore the commits since")

	fx.commit(fx.stage(&r, FileChanges{}))
	require.Len(t, fx.load().Metadata().Snapshots(), 3, "each snapshot has its own ID")
}

// A copy of a manifest that silently ended at a bad entry would drop the remaining files from the table.
func TestReplace_FailsIfAnEntryCannotBeCopied(t *testing.T) {
	t.Parallel()
	fx := newFixture(t, 2, iceberg.PrimitiveTypes.Int64)
	manifests, files := fx.replaceManifests(1)
	editAvro(t, manifests[0].Path, func(f *avroFile) { f.rows[1]["status"] = int32(iceberg.EntryStatusDELETED) })

	_, err := new(Replacement).Stage(t.Context(), fx.load(), tableio.New(), FileChanges{SnapshotID: fx.load().CurrentSnapshot().SnapshotID, Remove: files[:1]}, nil)
	require.ErrorContains(t, err, "rewrite manifest")
}

func TestPackManifests_KeepsApartWhatCannotBeMerged(t *testing.T) {
	t.Parallel()
	c := newFixture(t, 2, iceberg.PrimitiveTypes.Int64).begin()
	for name, test := range map[string]struct {
		second   File
		isMerged bool
	}{
		"the same kind":          {File{Path: "second"}, true},
		"another partition spec": {File{Path: "second", SpecID: 1}, false},
		"delete files":           {File{Path: "second", Content: int(iceberg.ManifestContentDeletes)}, false},
		"listed twice":           {File{Path: "0"}, false}, // The merged manifest would be listed twice too.
	} {
		manifests := make([]iceberg.ManifestFile, minManifestsToMerge)
		for i := range manifests {
			manifests[i] = File{Path: fmt.Sprint(i)}.Manifest(2)
		}
		manifests[1] = test.second.Manifest(2)
		assert.Equal(t, test.isMerged, len(c.packManifests(manifests)[0].sources) > 1, name)
	}
}
