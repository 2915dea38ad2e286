package commit

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/tabletest"
)

func TestCheckWriteLocations(t *testing.T) {
	check := func(location string, props iceberg.Properties) error {
		meta, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, location, props)
		require.NoError(t, err)
		return checkWriteLocations(table.New(table.Identifier{"n", "t"}, meta, location+"/metadata/v1.metadata.json", nil, nil))
	}

	for _, location := range []string{
		"s3://b/n/t", "s3://b/n/t/", "S3://b/n/t", "s3a://b/env=a/t+1", "s3://b/n/a%20b", "s3://b/n.db/it's(1)", "file:///w/n/t", "/w/n/t",
		"abfss://c@a.dfs.core.windows.net/t",
	} {
		require.NoError(t, check(location, nil), location)
		require.NoError(t, check(location, iceberg.Properties{table.ObjectStoreEnabledKey: "true"}), location)
	}

	for _, location := range []string{"s3://b//n/t", "s3://b/n/a b", "s3://b/n/t#1", "s3://b/n/t?1", "s3://b/n/ä", "file:///w/a b"} {
		err := check(location, nil)
		require.ErrorIs(t, err, outcome.ErrSkipped, location)
		require.NoError(t, check(location, iceberg.Properties{table.WriteDataPathKey: "s3://b/data/t/", table.WriteMetadataPathKey: "s3://b/meta/t"}),
			"%s: setting the suggested properties fixes the error", location)
	}

	require.ErrorIs(t, check("s3://b/n/%zz", nil), outcome.ErrSkipped, "iceberg-go cannot parse the location")
	require.ErrorContains(t, check("s3://b/n/t", iceberg.Properties{table.WriteDataPathKey: "s3://b/d d"}), table.WriteDataPathKey)
	require.ErrorContains(t, check("s3://b/n/t", iceberg.Properties{table.WriteMetadataPathKey: "s3://b/d d"}), table.WriteMetadataPathKey)
}
