package check_test

import (
	"context"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog"
	"compactor/internal/catalog/registry"
	"compactor/internal/check"
	"compactor/internal/report"
	"compactor/internal/report/layout"
	"compactor/internal/store"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// fixture is a local table that is partitioned by p. It has two snapshots of one file each.
type fixture struct {
	t     *testing.T
	cat   *catalog.Catalog
	tbl   *table.Table
	first int64                      // snapshot ID
	fault func(storetest.Call) error // may be nil
}

func newFixture(t *testing.T, version int) *fixture {
	t.Helper()
	f, dir := &fixture{t: t}, t.TempDir()
	faults := storetest.New(func(c storetest.Call) (fault storetest.Fault) {
		if f.fault != nil {
			fault.Err = f.fault(c)
		}
		return fault
	})

	var err error
	f.cat, err = registry.Open(t.Context(), catalog.Options{
		Catalog: catalog.Settings{Type: "sql", Name: "test", URI: "sqlite:" + dir + "/catalog.db", Warehouse: "file://" + dir + "/warehouse"},
		Storage: store.Options{Wrap: faults.Wrap},
	})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, f.cat.Close()) })

	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	tabletest.Create(storetest.Context(t.Context(), f.cat.Store()), t, f.cat.Client(), table.Identifier{"ns", "t"}, tabletest.PartitionedSchema(),
		icebergcatalog.WithPartitionSpec(&spec), icebergcatalog.WithProperties(iceberg.Properties{"format-version": fmt.Sprint(version)}))
	f.first = tabletest.Append(t, f.load(), `[{"id":1,"s":"a string whose bounds are truncated","p":"a"},{"id":2,"p":"a"}]`).CurrentSnapshot().SnapshotID
	tabletest.Append(t, f.load(), `[{"id":3,"s":"x","p":"b"},{"id":4,"s":"y","p":"b"}]`)
	f.load()
	return f
}

func (f *fixture) reload(ctx context.Context) (*table.Table, error) {
	return f.cat.LoadTable(ctx, table.Identifier{"ns", "t"})
}

// load updates f.tbl.
func (f *fixture) load() *table.Table {
	var err error
	f.tbl, err = f.reload(f.t.Context())
	require.NoError(f.t, err)
	return f.tbl
}

func (f *fixture) commit(updates ...table.Update) {
	_, _, err := f.cat.CommitTable(f.t.Context(), f.tbl.Identifier(), nil, updates)
	require.NoError(f.t, err)
}

func (f *fixture) check(o check.Options) check.Report {
	o.Reload, o.FindIntact = f.reload, true
	rep, err := check.Table(f.t.Context(), f.tbl, o)
	require.NoError(f.t, err)
	return rep
}

// fileOf returns the data file of a partition.
func (f *fixture) fileOf(partition string) (*checktest.Table, checktest.File) {
	victim := checktest.Open(f.t, f.tbl)
	return victim, victim.Files(func(df iceberg.DataFile) bool { return df.Partition()[1000] == partition })[0]
}

func TestTable_FindsEveryCorruption(t *testing.T) {
	injected := map[string]bool{}
	for version := 1; version <= 3; version++ {
		f := newFixture(t, version)
		if version > 1 {
			tabletest.DeleteWhere(t, f.tbl, iceberg.IsIn(iceberg.Reference("id"), int64(1), int64(3)))
		}
		require.Empty(t, f.checkLatest().Findings, "version %d", version)

		for _, c := range checktest.Corruptions() {
			t.Run(fmt.Sprint("v", version, " ", c.Name), func(t *testing.T) {
				victim := checktest.Open(t, f.tbl)
				defer victim.Restore()
				file := c.Inject(victim)
				if file == "" {
					return
				}
				injected[c.Name] = true

				rep := f.check(check.Options{})
				if c.ReadData {
					// Deletes can reveal a wrong partition, and row IDs a wrong count. A wrong target looks like a lost delete.
					rep.Findings = slices.DeleteFunc(rep.Findings, func(f check.Finding) bool { return f.Kind == check.LostDelete && c.Kind == check.InvalidEntry })
					if c.Kind != check.WrongPartition && (c.Kind != check.WrongRecordCount || version < 3) {
						require.Empty(t, rep.Findings)
					}
					rep = f.check(check.Options{ReadData: 1})
				}
				require.Equal(t, check.Broken, rep.Status, textOf(rep))
				for _, got := range rep.Findings {
					assert.Equal(t, []any{c.Kind, file, c.Repairable}, []any{got.Kind, got.File, got.Repairable}, got.Message)
					assert.Contains(t, got.Fix, "compactor repair ns.t")
				}
			})
		}
	}
	assert.Len(t, injected, len(checktest.Corruptions())-2, "the tables have everything but statistics and equality deletes")
}

func (f *fixture) checkLatest() check.Report {
	f.load()
	return f.check(check.Options{AllSnapshots: true, ReadData: 1})
}

func TestTable_DescribesFindingAndIntactSnapshot(t *testing.T) {
	f := newFixture(t, 2)
	victim, file := f.fileOf("b")
	second := f.tbl.CurrentSnapshot().SnapshotID
	tabletest.Append(t, f.tbl, `[{"id":5,"p":"c"}]`)
	f.commit(table.NewSetSnapshotRefUpdate("audit", second, table.BranchRef, 0, 0, 0))
	f.load()
	victim.Remove(file.FilePath())

	rep := f.check(check.Options{})
	require.Len(t, rep.Findings, 1)
	got := rep.Findings[0]
	assert.Equal(t, []check.Entry{{Manifest: file.Manifest, File: file.FilePath(), Sequence: 2}}, got.Entries)
	assert.Equal(t, second, got.AddedBy.ID)
	assert.Contains(t, textOf(rep), "2 rows in partition p=b on main, audit")
	assert.Contains(t, textOf(rep), fmt.Sprint("main: broken; the newest intact snapshot is ", f.first))
	assert.Contains(t, f.check(check.Options{Ref: "audit"}).Findings[0].Fix, "compactor repair ns.t --branch audit --drop-missing-files")

	victim.Remove(file.Manifest)
	assert.Contains(t, f.check(check.Options{}).Findings[0].Fix, fmt.Sprintf("compactor repair ns.t --rollback-to %d --expire-broken", f.first))
}

func TestTable_OverwrittenManifestIsNotRepairable(t *testing.T) {
	f := newFixture(t, 2)
	victim, file := f.fileOf("b")
	victim.EditListRecord(file.Manifest, func(r checktest.Record) { r["manifest_length"], r["added_files_count"] = int64(1000), int32(2) })

	got := f.check(check.Options{}).Findings
	require.Len(t, got, 1)
	assert.Equal(t, check.Corrupt, got[0].Kind)
	assert.False(t, got[0].Repairable)
}

func TestTable_ReportsTrueValues(t *testing.T) {
	f := newFixture(t, 2)
	victim, file := f.fileOf("b")
	_, resized := f.fileOf("a")
	victim.EditEntry(resized, func(r checktest.Record) { r["file_size_in_bytes"] = int64(9) })
	victim.EditEntry(file, func(r checktest.Record) {
		r["record_count"] = int64(1)
		r["upper_bounds"] = []any{checktest.Record{"key": int32(2), "value": []byte("x")}}
	})

	got := f.check(check.Options{ReadData: 1}).Findings
	require.Len(t, got, 3)
	assert.Equal(t, map[int]check.ColumnMetrics{2: {Values: 2, Lower: []byte("x"), Upper: []byte("y")}}, got[0].Metrics)
	assert.Equal(t, int64(2), *got[1].Actual)
	assert.Equal(t, resized.FileSizeBytes(), *got[2].Actual)
}

func TestTable_IgnoresConcurrentExpiration(t *testing.T) {
	f := newFixture(t, 2)
	victim := checktest.Open(t, f.tbl)
	victim.Remove(f.tbl.SnapshotByID(f.first).ManifestList)
	require.Empty(t, f.check(check.Options{}).Findings)
	require.Equal(t, check.Broken, f.check(check.Options{AllSnapshots: true}).Status)

	// f.tbl remains the version from before the expirations.
	f.commit(table.NewRemoveSnapshotsUpdate([]int64{f.first}, false))
	rep := f.check(check.Options{AllSnapshots: true})
	assert.Empty(t, rep.Findings)
	assert.Contains(t, rep.NotChecked, "snapshots that expired during the check")

	latest, err := f.reload(t.Context())
	require.NoError(t, err)
	head := tabletest.Append(t, latest, `[{"id":5,"p":"c"}]`).CurrentSnapshot().SnapshotID
	f.commit(table.NewRemoveSnapshotsUpdate([]int64{f.tbl.CurrentSnapshot().SnapshotID}, false))
	victim.Remove(f.tbl.CurrentSnapshot().ManifestList)
	rep = f.check(check.Options{})
	assert.Empty(t, rep.Findings)
	assert.Equal(t, head, rep.Refs[0].SnapshotID)
}

func TestTable_FailedRequestsAreNotErrors(t *testing.T) {
	f := newFixture(t, 2)
	for _, cause := range []error{fs.ErrPermission, context.DeadlineExceeded} {
		for _, op := range []storetest.Op{storetest.Stat, storetest.Open, storetest.Read} {
			for _, suffix := range []string{".avro", ".parquet"} {
				f.fault = func(c storetest.Call) error {
					if c.Op == op && strings.HasSuffix(c.Path, suffix) {
						return cause
					}
					return nil
				}
				rep := f.check(check.Options{ReadData: 1})
				assert.Equal(t, check.Incomplete, rep.Status, "%s %s: %s", op, suffix, textOf(rep))
			}
		}
	}
}

func TestTable_LargeTable(t *testing.T) {
	f := newFixture(t, 2)
	rows := make([]string, 130)
	for i := range rows {
		rows[i] = fmt.Sprintf(`{"id":%d,"p":"%[1]d"}`, i)
	}
	tabletest.Append(t, f.tbl, "["+strings.Join(rows, ",")+"]")
	f.load()

	assert.EqualValues(t, 1, f.check(check.Options{ReadData: 1e-12}).Checked.FilesRead, "a subset is never empty")
	assert.InDelta(t, 66, f.check(check.Options{ReadData: 0.5}).Checked.FilesRead, 45)

	victim, file := f.fileOf("7")
	victim.Remove(file.FilePath())
	for listErr, want := range map[error]int{nil: 1, fs.ErrPermission: 132} {
		requests := 0
		f.fault = func(c storetest.Call) error {
			if c.Op == storetest.List {
				return listErr
			}
			if c.Op == storetest.Stat && strings.HasSuffix(c.Path, ".parquet") {
				requests++
			}
			return nil
		}
		assert.Len(t, f.check(check.Options{}).Findings, 1)
		assert.Equal(t, want, requests, "requests for data files if listing returns %v", listErr)
	}

	for _, file := range victim.Files(checktest.IsData) {
		victim.Remove(file.FilePath())
	}
	rep := f.check(check.Options{Memory: 128 << 10})
	assert.Less(t, len(rep.Findings), 100)
	assert.Contains(t, textOf(rep), "too many findings")
}

func TestTable_FailedCommitIsAWarning(t *testing.T) {
	f := newFixture(t, 2)
	checktest.Open(t, f.tbl).WriteNewerMetadata(1)
	rep := f.check(check.Options{})
	assert.Equal(t, check.Intact, rep.Status)
	assert.Len(t, rep.Findings, 1)

	// Commits that follow the load are not evidence either.
	tabletest.Append(t, tabletest.Append(t, f.tbl, `[{"id":5,"p":"c"}]`), `[{"id":6,"p":"c"}]`)
	assert.Empty(t, f.check(check.Options{}).Findings)
}

func TestTable_AcceptsMissingCountsAndOtherFormats(t *testing.T) {
	f := newFixture(t, 1)
	victim, file := f.fileOf("a")
	victim.Write(file.FilePath(), make([]byte, file.FileSizeBytes()))
	victim.EditEntry(file, func(r checktest.Record) { r["file_format"] = "ORC" })
	victim.EditList(func(records []checktest.Record) []checktest.Record {
		for name := range records[0] {
			if strings.HasSuffix(name, "_count") {
				records[0][name] = nil
			}
		}
		return records
	})

	rep := f.checkLatest()
	assert.Equal(t, check.Intact, rep.Refs[0].Status, textOf(rep))
	assert.Contains(t, rep.NotChecked, "the contents of ORC, Avro and encrypted files")
}

func textOf(r check.Report) string {
	return report.FormatChecks(report.Checks{Outcomes: []report.CheckedTable{{Report: r}}}, false, layout.Options{})
}
