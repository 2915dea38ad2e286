package main

import (
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

func TestRestore_TrashPurgeAndRestore(t *testing.T) {
	t.Parallel()
	lakekeeper := func(o testenv.LakekeeperOptions) func(*testing.T) *fixture {
		return func(t *testing.T) *fixture {
			t.Helper()
			f := newFixtureOn(t, testenv.NewLakekeeper(t, o))
			f.unsetS3Credentials()
			return f
		}
	}
	const copySuffix, recordSuffix = ".trashed", ".json"
	for name, c := range map[string]struct {
		newFixture func(*testing.T) *fixture
		suffix     string // of the object in the trash
	}{
		"static credentials": {newFixture, copySuffix},
		"vended credentials": {lakekeeper(testenv.LakekeeperOptions{}), copySuffix},
		"remote signing":     {lakekeeper(testenv.LakekeeperOptions{RemoteSigning: true}), copySuffix},
		"versioned bucket":   {newVersionedFixture, recordSuffix},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := c.newFixture(t)
			orphan := tabletest.AppendFiles(t, f.create(), 2, 2).Location() + "/data/p=a%2Fb/x y+z.parquet"
			f.putObjects(orphan)
			run := func(command string, flags ...string) {
				r := f.runOnTable(command, flags...)
				require.Zero(t, r.code, r.stdout+r.stderr)
			}

			run("orphans", "--older-than", "0s", "--"+riskFlag)
			run("restore")
			require.NotContains(t, f.objects(), orphan)
			require.Len(t, f.trash(), 1)
			require.True(t, strings.HasSuffix(f.trash()[0], c.suffix), f.trash())

			run("restore", "--all-runs")
			content, err := f.directCatalog.Store().FS(t.Context(), nil).ReadFile(orphan)
			require.NoError(t, err)
			require.Equal(t, "content", string(content))

			run("orphans", "--grace-period", "0")
			require.Empty(t, f.trash())
			require.Contains(t, f.objects(), orphan)
		})
	}
}

// newVersionedFixture has its own servers, so that versioning does not affect other tests.
func newVersionedFixture(t *testing.T) *fixture {
	t.Helper()
	testenv.Integration(t)
	f := newFixtureOn(t, testenv.NewLake(t))
	_, err := f.s3Client().PutBucketVersioning(t.Context(), &s3.PutBucketVersioningInput{
		Bucket: &f.lake.Bucket, VersioningConfiguration: &types.VersioningConfiguration{Status: types.BucketVersioningStatusEnabled},
	})
	require.NoError(t, err)
	return f
}

func isInTrash(path string) bool { return strings.Contains(path, "/_compactor/trash/") }
