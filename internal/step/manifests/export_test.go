package manifests

import (
	"context"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/manifest"
)

// ChecksumOf returns the checksum of the live entries of the current snapshot.
func ChecksumOf(t *testing.T, tbl *table.Table) entryChecksum {
	t.Helper()
	fio, err := tbl.FS(context.Background())
	require.NoError(t, err)
	manifests, err := tbl.CurrentSnapshot().Manifests(fio)
	require.NoError(t, err)

	var d entryChecksum
	for _, m := range manifests {
		for e, err := range m.Entries(fio, true) {
			require.NoError(t, err)
			d.add(manifest.NewSpecs(tbl.Metadata()), e)
		}
	}
	return d
}

func (c *entryChecksum) Entries() int64 { return c.n }
