package commit_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/result"
	"compactor/internal/step/compact"
	"compactor/internal/step/expire"
	"compactor/internal/step/manifests"
	"compactor/internal/step/statistics"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

func TestCheckMetadata_StopsEveryStep(t *testing.T) {
	for _, corruption := range []string{
		"existing entry without a sequence number", "duplicate data file", "second deletion vector", "vector older than its data file",
		"unknown equality field", "overlapping row IDs",
	} {
		t.Run(corruption, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			tabletest.AppendFiles(t, f.CreateTable(f.Ident, steptest.WithProps(table.PropertyFormatVersion, "3")), 6, 3)
			f.DeleteByPosition(0)
			f.DeleteKeys(4, 1)
			require.NotEmpty(t, f.Victim().Inject(corruption))
			before, files := f.Load(), f.Files()
			requireStopped := func(rep result.Step, err error) {
				t.Helper()
				require.ErrorContains(t, err, "compactor check", rep.Step)
				f.RequireUnchanged(before, files)
			}

			requireStopped(f.Compact(compact.Options{Plan: steptest.SmallPlanOptions()}))
			requireStopped(f.RewriteManifests(manifests.Options{}))
			requireStopped(f.ComputeStatistics(statistics.Options{}))
			requireStopped(f.Expire(expire.Options{}))
		})
	}
}
