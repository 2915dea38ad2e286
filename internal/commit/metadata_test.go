package commit_test

import (
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/commit"
	"compactor/internal/outcome"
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

func TestCheckMetadata_FindsErrorsThatAffectTheStep(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	f.CreatePartitioned(3)
	tabletest.Append(t, f.Load(), `[{"id":1,"p":"a"},{"id":2,"p":"a"}]`)
	f.DeleteByPosition(1)

	for name, test := range map[string]struct {
		corruption, where string
		want              error
	}{
		"intact":                            {},
		"no filter":                         {"duplicate data file", "", outcome.ErrBroken},
		"data manifest within the filter":   {"duplicate data file", "p = 'a'", outcome.ErrBroken},
		"data manifest beyond the filter":   {"duplicate data file", "p = 'b'", nil},
		"delete manifest beyond the filter": {"vector without a data file", "p = 'b'", outcome.ErrBroken},
	} {
		victim := f.Victim()
		if test.corruption != "" {
			victim.Inject(test.corruption)
		}
		tbl, err := f.OpenCatalog(nil).LoadTable(t.Context(), f.Ident) // A new connection has no cached manifests.
		require.NoError(t, err)

		require.ErrorIs(t, commit.Begin(f.Commit, "test", tbl).CheckMetadata(t.Context(), tbl, test.where, nil), test.want, name)
		victim.Restore()
	}
}
