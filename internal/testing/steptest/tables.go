package steptest

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/pkg/maintenance"
)

// DeleteKeys commits an equality delete of n IDs from first on.
func (f *Fixture) DeleteKeys(first, n int) {
	tbl := f.Load()
	tabletest.CommitEqualityDelete(f.T, tbl, tabletest.WriteFile(f.T, tbl, tabletest.SequentialRows(first, n)))
}

// DeleteByPosition deletes the row with an ID.
func (f *Fixture) DeleteByPosition(id int64) {
	tabletest.DeleteWhere(f.T, f.Load(), iceberg.EqualTo(iceberg.Reference("id"), id))
}

// CreateWithEqualityDeletes creates three files of ten rows. It deletes ID 0 by position and IDs 9 and 10
// by key, and then inserts ID 9 again.
func (f *Fixture) CreateWithEqualityDeletes(version string) {
	tabletest.AppendFilesInOneCommit(f.T, f.CreateTable(f.Ident, WithProps(table.PropertyFormatVersion, version)), 3, 10)
	f.DeleteByPosition(0)
	f.DeleteKeys(9, 2)
	tabletest.Append(f.T, f.Load(), tabletest.SequentialRows(9, 1))
}

// PathsByStatus returns the paths of the head's live and DELETED entries, as iceberg-go reads them.
func (f *Fixture) PathsByStatus() (live, deleted []string) {
	tbl := f.Load()
	storage, err := tbl.FS(f.T.Context())
	require.NoError(f.T, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(storage)
	require.NoError(f.T, err)

	for _, m := range manifests {
		for e, err := range m.Entries(storage, false) {
			require.NoError(f.T, err)
			if e.Status() == iceberg.EntryStatusDELETED {
				deleted = append(deleted, e.DataFile().FilePath())
			} else {
				live = append(live, e.DataFile().FilePath())
			}
		}
	}
	return live, deleted
}

// CreateWithPositionDeletes creates a table with two data files and three position delete files.
func (f *Fixture) CreateWithPositionDeletes() {
	f.T.Helper()
	tbl := tabletest.AppendFiles(f.T, f.CreateTable(f.Ident), 2, 10)
	for _, id := range []int64{14, 1, 0} { // Descending, because the helper derives positions from live rows.
		tbl = tabletest.CommitSharedPositionDelete(f.T, tbl, []int64{id})
	}
}

// CreateWithDeletedKeys creates a data file with 100 rows, and five equality delete files for IDs 0 to 5.
func (f *Fixture) CreateWithDeletedKeys() {
	f.T.Helper()
	tabletest.AppendFiles(f.T, f.CreateTable(f.Ident), 1, 100)
	for id := range 5 {
		f.DeleteKeys(id, 2)
	}
}

// CreateExpirable creates a table with n snapshots: n-1 appends and a compaction that replaces all
// their files.
func (f *Fixture) CreateExpirable(n int) *table.Table {
	f.T.Helper()
	tabletest.AppendFiles(f.T, f.CreateTable(f.Ident), n-1, 3)
	_, err := f.Apply(maintenance.CompactOptions{MinInputFiles: 2})
	require.NoError(f.T, err)
	f.Catalog.Commits = 0
	return f.Load()
}

// CreateWithFiles creates the table with n data files of three rows each, in a single snapshot.
func (f *Fixture) CreateWithFiles(n int) *table.Table {
	f.T.Helper()
	return tabletest.AppendFilesInOneCommit(f.T, f.CreateTable(f.Ident), n, 3)
}

// CreateTable creates an empty table in the fixture's catalog.
func (f *Fixture) CreateTable(ident table.Identifier, opts ...icebergcatalog.CreateTableOpt) *table.Table {
	f.T.Helper()
	tabletest.Create(storetest.Context(context.Background(), f.direct.Store()), f.T, f.direct.Client(), ident, tabletest.Schema(), opts...)
	tbl, err := f.direct.LoadTable(context.Background(), ident)
	require.NoError(f.T, err)
	return tbl
}

// WithProps returns an option that sets table properties from alternating keys and values.
func WithProps(kv ...string) icebergcatalog.CreateTableOpt {
	p := iceberg.Properties{}
	for i := 0; i+1 < len(kv); i += 2 {
		p[kv[i]] = kv[i+1]
	}
	return icebergcatalog.WithProperties(p)
}

// CreateWithSnapshots creates a table with n snapshots, each adding one small manifest, and returns
// its rows.
func (f *Fixture) CreateWithSnapshots(n int) []string {
	f.T.Helper()
	return tabletest.Rows(f.T, tabletest.AppendFiles(f.T, f.CreateTable(f.Ident), n, 3))
}

// Victim opens the table for injecting corruption.
func (f *Fixture) Victim() *checktest.Table { return checktest.Open(f.T, f.Load()) }

// CreateForRepair creates three files of three rows, deletes ID 0 unless the version is 1, and returns the rows.
func (f *Fixture) CreateForRepair(version string) []string {
	tabletest.AppendFilesInOneCommit(f.T, f.CreateTable(f.Ident, WithProps(table.PropertyFormatVersion, version)), 3, 3)
	if version != "1" {
		f.DeleteByPosition(0)
	}
	return tabletest.Rows(f.T, f.Load())
}

// CommitUnchecked commits files without looking for them in storage or in the table, as Flink does.
func (f *Fixture) CommitUnchecked(remove []iceberg.DataFile, add ...iceberg.DataFile) {
	tbl := f.Load()
	changes := manifest.FileChanges{SnapshotID: *history.Head(tbl), Remove: remove, Operation: table.OpOverwrite}
	for _, df := range add {
		changes.Add = append(changes.Add, manifest.AddedFile{File: df})
	}
	staged, err := new(manifest.Replacement).Stage(f.T.Context(), tbl, tableio.New(), changes, nil)
	require.NoError(f.T, err)
	f.CommitUpdates(staged.Updates...)
}

// CreatePartitioned creates an empty table that is partitioned by column p.
func (f *Fixture) CreatePartitioned(version int) {
	f.T.Helper()
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tabletest.Create(storetest.Context(context.Background(), f.direct.Store()), f.T, f.direct.Client(), f.Ident, tabletest.PartitionedSchema(),
		icebergcatalog.WithPartitionSpec(&spec), icebergcatalog.WithProperties(iceberg.Properties{table.PropertyFormatVersion: fmt.Sprint(version)}))
}
