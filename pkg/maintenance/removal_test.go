package maintenance

import (
	"bytes"
	"fmt"
	"strings"
	"testing"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/result"
)

func TestDryRun_LogsPathsBeyondReportLimit(t *testing.T) {
	f := newFixture(t, fixtureOptions{})
	tbl := f.createTable(f.ident)
	var log bytes.Buffer
	f.maintainer.Log = zerolog.New(&log)

	list, paths := &fileQueue{}, make([]string, result.MaxPaths+2)
	for i := range paths {
		paths[i] = fmt.Sprintf("%s/data/%d.parquet", tbl.Location(), i)
		list.add(result.OrphanFile{Path: paths[i]})
	}

	expire := sweep{expiration: &expiration{step: f.maintainer.newStep(result.StepExpire, tbl)}, current: tbl, ownDirs: tableDirs(tbl, nil), files: &result.FileSweep{}}
	expire.deleteStage(t.Context(), &expire.files.ContentFiles, paths, true)
	require.Len(t, paths, expire.files.Planned)
	require.Equal(t, paths[:result.MaxPaths], expire.files.Paths)
	require.Equal(t, 2, strings.Count(log.String(), "delete planned"))

	log.Reset()
	orphans := orphanSweep{step: f.maintainer.newStep(result.StepOrphans, tbl), orphans: list}
	orphans.rep.Orphans = &result.Orphans{}
	orphans.reportFiles()
	require.Len(t, orphans.rep.Orphans.Files, result.MaxPaths)
	require.Equal(t, 2, strings.Count(log.String(), "delete planned"))
}
