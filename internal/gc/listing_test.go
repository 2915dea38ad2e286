package gc_test

import (
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// A live file may appear to be missing because its path is corrupt. Nothing is deleted until the
// file is restored or no snapshot references it.
func TestOrphans_SkipsTableWithMissingFiles(t *testing.T) {
	for name, dataPath := range map[string]string{"default data path": "", "external data path": "elsewhere"} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tbl := f.CreateTable(f.Ident)
			if dataPath != "" {
				tbl = f.CreateTable(table.Identifier{"ns", "outside"}, steptest.WithProps(table.WriteDataPathKey, "file://"+filepath.Join(f.Dir, dataPath)))
				f.Ident = tbl.Identifier()
			}
			tbl = tabletest.AppendFiles(t, tbl, 1, 2)
			f.AgeAllFiles()
			orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			lost := strings.TrimPrefix(tabletest.Files(t, tbl)[0], "file://")
			require.NoError(t, os.Rename(lost, lost+".away"))
			before := f.AllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.ErrorIs(t, err, outcome.ErrBroken)
			require.Contains(t, rep.Reason, lost)
			f.RequireDeleted(before)

			require.NoError(t, os.Rename(lost+".away", lost))
			_, err = f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.NoFileExists(t, orphan)
		})
	}
}

// Files that another writer expires and deletes during the listing do not count as missing.
func TestOrphans_ConcurrentExpiration(t *testing.T) {
	var expire func()
	f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
		if c.Op == storetest.List && expire != nil {
			do := expire
			expire = nil
			do()
		}
		return storetest.Fault{}
	}).Wrap})
	tbl := f.CreateExpirable(4)
	f.AgeAllFiles()
	orphan := f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
	expired := tbl.Metadata().Snapshots()[0]
	expire = func() {
		_, _, err := f.OpenCatalog(nil).CommitTable(t.Context(), f.Ident, nil, []table.Update{testSnapshot{id: expired.SnapshotID}.drop()})
		require.NoError(t, err)
		require.NoError(t, os.Remove(strings.TrimPrefix(expired.ManifestList, "file://")))
	}

	rep, err := f.Apply(maintenance.OrphanOptions{})
	require.NoError(t, err)
	require.Nil(t, expire)
	require.Equal(t, outcome.Done, rep.Status)
	require.NoFileExists(t, orphan)
}
