package gc

import (
	"bytes"
	"encoding/json"
	"fmt"
	"iter"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/testing/tabletest"
)

func TestDryRun_LogsPathsBeyondReportLimit(t *testing.T) {
	meta, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "file://"+t.TempDir(), nil)
	require.NoError(t, err)
	tbl := table.New(table.Identifier{"n", "t"}, meta, meta.Location()+"/metadata/1.metadata.json", nil, nil)
	s, err := backends.New(store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })

	list, paths := &fileQueue{}, make([]string, result.MaxPaths+2)
	for i := range paths {
		paths[i] = fmt.Sprintf("%s/metadata/%06d.stats", tbl.Location(), i)
		list.add(result.OrphanFile{Path: paths[i]})
	}

	var log bytes.Buffer
	var files result.FileSweep
	plan := sweep{
		log: zerolog.New(&log), storage: s.FS(t.Context(), map[string]string{store.PropDeleteEnabled: "false"}), current: tbl,
		statistics: paths, scan: &reachability{},
	}
	require.NoError(t, plan.list(t.Context(), &files))
	require.Len(t, paths, files.Planned)
	require.Equal(t, paths[:result.MaxPaths], files.Paths)
	require.Equal(t, 2, strings.Count(log.String(), "delete planned"))

	log.Reset()
	orphans := Orphans{log: zerolog.New(&log), tbl: tbl, rep: &result.Orphans{}, orphans: list}
	orphans.List()
	require.Len(t, orphans.rep.Files, result.MaxPaths)
	require.Equal(t, 2, strings.Count(log.String(), "delete planned"))
}

func TestBudget_ConcurrentTablesStayWithinTheLimit(t *testing.T) {
	const limit = 1_000_000
	budget := NewBudget(limit)
	var granted atomic.Int64
	var tables sync.WaitGroup
	for range 4 {
		tables.Go(func() {
			var n int64
			for n <= limit && budget.Reserve(1) == 1 {
				n++
			}
			granted.Add(n)
		})
	}
	tables.Wait()
	require.EqualValues(t, limit, granted.Load())
}

// If someone else expires a retained snapshot and keeps its files, only the boundary tells a resumed sweep to keep them
// too. The files of a retained snapshot's statistics are not the sweep's to delete either.
func TestPendingDelete_RecordsTheBoundary(t *testing.T) {
	for name, c := range map[string]struct {
		parents  []int64 // of the snapshots 1, 2, ...; 0 is none, and 9 has expired earlier
		expiring int64
		boundary []int64
	}{
		"the oldest expires":           {parents: []int64{0, 1, 2, 3}, expiring: 1, boundary: []int64{2, 4}},
		"the newest expires":           {parents: []int64{0, 1, 2, 3}, expiring: 4, boundary: []int64{1, 3}},
		"a tag before a gap expires":   {parents: []int64{0, 9, 2, 3}, expiring: 1, boundary: []int64{2, 4}},
		"a branch off the middle ends": {parents: []int64{0, 1, 2, 2}, expiring: 4, boundary: []int64{1, 2, 3}},
	} {
		t.Run(name, func(t *testing.T) {
			var snapshots []table.Snapshot
			var statistics []table.StatisticsFile
			for i, parent := range c.parents {
				s := table.Snapshot{SnapshotID: int64(i + 1), ManifestList: "list.avro"}
				if parent != 0 {
					s.ParentSnapshotID = &parent
				}
				snapshots = append(snapshots, s)
				statistics = append(statistics, table.StatisticsFile{SnapshotID: s.SnapshotID, StatisticsPath: fmt.Sprint(s.SnapshotID, ".stats")})
			}
			empty, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "file:///t", nil)
			require.NoError(t, err)
			base := table.New(table.Identifier{"n", "t"}, metadataWithSnapshots{empty, snapshots, statistics}, "", nil, nil)

			r := newPendingDelete(base, []table.Snapshot{{SnapshotID: c.expiring}}, 0)
			require.Equal(t, c.boundary, history.IDs(tableSnapshots(r.Boundary)))
			require.Equal(t, []string{fmt.Sprint(c.expiring, ".stats")}, r.Statistics)
		})
	}
}

// metadataWithSnapshots replaces the snapshots and statistics files of a table's metadata.
type metadataWithSnapshots struct {
	table.Metadata

	snapshots  []table.Snapshot
	statistics []table.StatisticsFile
}

func (m metadataWithSnapshots) Snapshots() []table.Snapshot { return m.snapshots }

func (m metadataWithSnapshots) Statistics() iter.Seq[table.StatisticsFile] {
	return slices.Values(m.statistics)
}

// Another catalog may use the version, so none of its files may be overlooked. Snapshot 1 has no manifest list, as
// format version 1 allows. Snapshot 2 is another attempt of a commit that the table retains, and has its own list.
func TestFilesOfVersions_OverlooksNoFile(t *testing.T) {
	s, err := backends.New(store.Options{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })

	manifestPath := t.TempDir() + "/m.avro"
	file, err := iceberg.NewDataFileBuilder(*iceberg.UnpartitionedSpec, iceberg.EntryContentData, "/t/a.parquet", iceberg.ParquetFile, nil, nil, nil, 1, 1)
	require.NoError(t, err)
	var content bytes.Buffer
	_, err = iceberg.WriteManifest(manifestPath, &content, 1, *iceberg.UnpartitionedSpec, tabletest.Schema(), 1,
		[]iceberg.ManifestEntry{iceberg.NewManifestEntry(iceberg.EntryStatusADDED, new(int64(1)), nil, nil, file.Build())})
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(manifestPath, content.Bytes(), 0o600))

	var version metadatafile.Outline
	require.NoError(t, json.Unmarshal(fmt.Appendf(nil, `{
		"snapshots":[{"snapshot-id":1,"manifests":[%q]},{"snapshot-id":2,"manifest-list":"/t/first-attempt.avro"}],
		"statistics":[{"statistics-path":"/t/table.stats"}],"partition-statistics":[{"statistics-path":"/t/partition.stats"}]}`, manifestPath), &version))
	retained := []table.Snapshot{{SnapshotID: 2, ManifestList: "/t/second-attempt.avro"}}

	protected, err := filesOfVersions(t.Context(), s.FS(t.Context(), nil), []*metadatafile.Outline{&version}, retained)
	require.NoError(t, err)
	for _, path := range []string{manifestPath, "/t/a.parquet", "/t/first-attempt.avro", "/t/table.stats", "/t/partition.stats"} {
		require.True(t, protected.contains(path), path)
	}
	require.False(t, protected.contains("/t/other.parquet"))
}
