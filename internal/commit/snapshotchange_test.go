package commit

import (
	"bytes"
	"io/fs"
	"os"
	"path/filepath"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
)

// A commit that is not recognized loses its files. If another one is taken for it, the work counts as done.
func TestSnapshotChange_IsApplied(t *testing.T) {
	by := func(runID, round string) iceberg.Properties {
		return iceberg.Properties{history.KeyRunID: runID, history.KeyRound: round}
	}
	base := overwrite(10, 0, by("ours", "1")) // An earlier commit does not count, whatever its summary says.
	req := Request{
		base: tableWith(t, "v1", 10, []table.Snapshot{base}, nil),
		staged: table.TableCommit{Updates: []table.Update{
			table.NewAddSnapshotUpdate(new(overwrite(11, 10, by("ours", "1")))), table.NewSetSnapshotRefUpdate("main", 11, table.BranchRef, 0, 0, 0),
		}},
	}

	for name, test := range map[string]struct {
		added table.Snapshot
		want  bool
	}{
		"the catalog has dropped the summary": {overwrite(11, 10, nil), true},
		"an earlier request of the round":     {overwrite(12, 10, by("ours", "1")), true},
		"another round of the run":            {overwrite(12, 10, by("ours", "2")), false},
		"the same round of another run":       {overwrite(12, 10, by("theirs", "1")), false},
	} {
		current := tableWith(t, "v2", test.added.SnapshotID, []table.Snapshot{base, test.added}, nil)
		applied, _, err := snapshotChange{runID: "ours", round: "1"}.IsApplied(t.Context(), req, current)
		require.NoError(t, err, name)
		require.Equal(t, test.want, applied, name)
	}
}

// A manifest that cannot be read is no evidence that a commit was applied.
func TestReferencesAny_UnreadableManifest(t *testing.T) {
	dir := t.TempDir()
	s := table.Snapshot{SnapshotID: 1, ManifestList: filepath.Join(dir, "list.avro")}
	missing := iceberg.NewManifestFile(1, filepath.Join(dir, "missing.avro"), 1, 0, s.SnapshotID).AddedFiles(1).Build()
	var list bytes.Buffer
	require.NoError(t, iceberg.WriteManifestList(1, &list, s.SnapshotID, nil, nil, 0, []iceberg.ManifestFile{missing}))
	require.NoError(t, os.WriteFile(s.ManifestList, list.Bytes(), 0o600))

	found, err := referencesAny(t.Context(), manifest.Reader{Storage: icebergio.LocalFS{}}, s, nil, map[string]bool{})
	require.ErrorIs(t, err, fs.ErrNotExist)
	require.ErrorContains(t, err, "missing.avro")
	require.False(t, found)
}

// The label tells the commits of a run apart, and tells later runs which snapshots are compactions.
func TestRound_LabelNamesTheStep(t *testing.T) {
	for want, r := range map[string]struct {
		step   string
		number int
	}{"1": {result.StepCompact, 1}, "2": {result.StepPublish, 2}, "manifests": {result.StepManifests, 1}, "manifests-2": {result.StepManifests, 2}} {
		require.Equal(t, want, (&Round{Number: r.number, committer: &Committer{Result: result.Step{Step: r.step}}}).label())
	}
}
