//go:build long

package smoke

import (
	"testing"

	"compactor/internal/testing/testenv"
)

// TestSmoke_MinIO runs the Compose job's matrix without containers: real MinIO behind the Lakekeeper double.
func TestSmoke_MinIO(t *testing.T) {
	for _, access := range []string{"own", "vended", "remote-signing"} {
		t.Run(access, func(t *testing.T) {
			lake := testenv.NewLakekeeper(t, testenv.LakekeeperOptions{RemoteSigning: access == "remote-signing"})
			s := settings{CatalogURI: lake.CatalogURI, Warehouse: lake.Warehouse, Postgres: testenv.Postgres(t).DSN}
			if access == "own" {
				s.S3Endpoint, s.S3Region, s.AccessKey, s.SecretKey = lake.S3Endpoint, lake.Region, lake.AccessKey, lake.SecretKey
			}
			runSmoke(t, s)
		})
	}
}
