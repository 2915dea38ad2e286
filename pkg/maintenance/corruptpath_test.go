package maintenance

import (
	"bytes"
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

// corruptPath flips a bit of a data file's path in the manifests of the current snapshot. The
// affected byte is fromEnd bytes before the end of the path.
func (f *fixture) corruptPath(path string, fromEnd int) {
	f.t.Helper()
	tbl := f.load()
	storage, err := tbl.FS(f.t.Context())
	require.NoError(f.t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(storage)
	require.NoError(f.t, err)

	corrupt := []byte(path)
	corrupt[len(path)-fromEnd] ^= 1
	found := 0
	for _, m := range manifests {
		if m.ManifestContent() != iceberg.ManifestContentData {
			continue
		}
		file := strings.TrimPrefix(m.FilePath(), "file://")
		raw, err := os.ReadFile(file)
		require.NoError(f.t, err)
		raw = tabletest.DecompressAvro(f.t, raw)
		found += bytes.Count(raw, []byte(path))
		require.NoError(f.t, os.WriteFile(file, bytes.ReplaceAll(raw, []byte(path), corrupt), 0o600))
	}
	require.Equal(f.t, 1, found)
}

// A data file whose path is corrupt in its manifest looks unreferenced, and its deletes look
// dangling. The deletes must be kept, so that repairing the manifest restores the original rows.
func TestCorruptPath_KeepsDeleteFiles(t *testing.T) {
	for _, at := range []int{1, 20, 60, 100} {
		for version, o := range map[string]CompactOptions{"2": {RewriteDeletes: true}, "3": {}} {
			t.Run(fmt.Sprintf("version %s, %d", version, at), func(t *testing.T) {
				f := newFixture(t, fixtureOptions{})
				tbl := f.createTable(f.ident, withProps(table.PropertyFormatVersion, version, table.WriteDeleteModeKey, table.WriteModeMergeOnRead))
				tbl = tabletest.AppendFiles(t, tbl, 2, 3)
				for _, id := range []int64{4, 1} {
					if version == "2" { // A position delete file can reference any data file.
						tbl = tabletest.CommitSharedPositionDelete(t, tbl, []int64{id})
					} else {
						tbl = tabletest.DeleteWhere(t, tbl, iceberg.EqualTo(iceberg.Reference("id"), id))
					}
				}
				for _, path := range tabletest.Files(t, tbl) {
					f.corruptPath(path, at)
				}

				rep, err := f.compact(o)
				require.ErrorIs(t, err, outcome.ErrIntegrity)
				require.Equal(t, outcome.Halt, rep.Status)
				require.Contains(t, rep.Reason, "its path differs in one byte from")

				_, err = f.compact(CompactOptions{Plan: smallPlanOptions()})
				require.Error(t, err)
				_, err = f.expire(ExpireOptions{})
				require.NoError(t, err)
				deletes := tabletest.DeleteFilePaths(t, f.load())
				require.Equal(t, tabletest.DeleteFilePaths(t, tbl), deletes)
				for _, path := range deletes {
					require.FileExists(t, strings.TrimPrefix(path, "file://"))
				}
			})
		}
	}
}

// If a path is corrupt in a merged manifest, only the old manifests have the correct path.
// Expiration must keep both those manifests and the file.
func TestCorruptPath_HaltsExpiration(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	f.createWithSnapshots(4)
	_, err := f.rewriteManifests(ManifestsOptions{})
	require.NoError(t, err)
	tbl := f.load()
	f.corruptPath(tabletest.Files(t, tbl)[2], 20)
	files := f.files()

	for _, dry := range []bool{true, false} {
		rep, err := f.expire(ExpireOptions{DryRun: dry})
		require.ErrorIs(t, err, outcome.ErrIntegrity)
		require.Contains(t, rep.Reason, "its path differs in one byte from")
	}

	require.Equal(t, files, f.files())
	require.Equal(t, tbl.MetadataLocation(), f.load().MetadataLocation(), "nothing expired")
}
