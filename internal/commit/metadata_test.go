package commit_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/result"
	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/maintenance"
)

func TestCheckMetadata_StopsEveryStep(t *testing.T) {
	testenv.Integration(t)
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

			requireStopped(f.Apply(maintenance.CompactOptions{MinInputFiles: 2}))
			requireStopped(f.Apply(maintenance.ManifestsOptions{}))
			requireStopped(f.Apply(maintenance.StatisticsOptions{}))
			requireStopped(f.Apply(maintenance.ExpireOptions{}))
		})
	}
}
