package gc_test

import (
	"errors"
	"net/http"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

func TestExpire_KeepsFilesOfOtherTable(t *testing.T) {
	for name, redirect := range map[string]func(otherTable, warehouse string) table.Update{
		"data path in the other table": func(otherTable, _ string) table.Update {
			return table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: otherTable + "/data"})
		},
		"data path above both tables": func(_, warehouse string) table.Update {
			return table.NewSetPropertiesUpdate(iceberg.Properties{table.WriteDataPathKey: warehouse})
		},
		"location above both tables": func(_, warehouse string) table.Update { return table.NewSetLocationUpdate(warehouse) },
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			otherTable := tabletest.AppendFiles(t, f.CreateTable(table.Identifier{"ns", "victim"}), 1, 3)
			rows := tabletest.Rows(t, otherTable)

			tx := f.CreateWithFiles(2).NewTransaction()
			require.NoError(t, tx.AddFiles(t.Context(), tabletest.Files(t, otherTable), nil, false))
			_, err := tx.Commit(t.Context())
			require.NoError(t, err)
			_, err = f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)
			f.CommitUpdates(redirect(otherTable.Location(), "file://"+f.Dir+"/warehouse"))

			rep, err := f.Apply(maintenance.ExpireOptions{})
			require.NoError(t, err)
			require.Equal(t, rows, tabletest.Rows(t, otherTable))
			require.Equal(t, tabletest.Files(t, otherTable), rep.Expire.Files.OutsidePaths)
			require.Equal(t, 2, rep.Expire.Files.ContentFiles, "the table's own files are deleted")
		})
	}
}

func TestExpire_DeletesFromOwnDataPath(t *testing.T) {
	for name, listErr := range map[string]error{
		"a crashed writer left invalid metadata": nil,
		"list requests are not signed":           &store.SignError{Status: http.StatusBadRequest, Err: errors.ErrUnsupported},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Wrap: storetest.New(func(c storetest.Call) storetest.Fault {
				if c.Op == storetest.List {
					return storetest.Fault{Err: listErr}
				}
				return storetest.Fault{}
			}).Wrap})
			external := "file://" + f.Dir + "/external"
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.WriteDataPathKey, external+"/data")), 2, 3)
			f.WriteOrphan(external, "metadata/00001-truncated.metadata.json", steptest.TenDays)
			_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
			require.NoError(t, err)

			rep, err := f.Apply(maintenance.ExpireOptions{RetainLast: 1})
			require.NoError(t, err)
			require.Empty(t, rep.Expire.Files.OutsidePaths)
			require.Equal(t, 2, rep.Expire.Files.ContentFiles)
		})
	}
}
