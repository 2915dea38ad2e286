package gc

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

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
		log: zerolog.New(&log), storage: s.FS(t.Context(), nil), current: tbl,
		statistics: paths, guests: newGuestFiles(nil), scan: &reachability{},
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
