package testenv

import (
	"context"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/catalog"
	_ "github.com/apache/iceberg-go/catalog/rest"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// openCatalog opens the lake's catalog. A non-empty uri overrides its address.
func openCatalog(t *testing.T, lake *Lake, uri string) catalog.Catalog {
	t.Helper()
	properties := iceberg.Properties(lake.Properties())
	if uri != "" {
		properties["uri"] = uri
	}
	cat, err := catalog.Load(t.Context(), "lake", properties)
	require.NoError(t, err)
	return cat
}

// createTable creates the lake's namespace and a table "t" with the columns id and s.
func createTable(t *testing.T, cat catalog.Catalog, lake *Lake) *table.Table {
	t.Helper()
	require.NoError(t, cat.CreateNamespace(t.Context(), table.Identifier{lake.Namespace}, nil))
	schema := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.String})
	tbl, err := cat.CreateTable(t.Context(), table.Identifier{lake.Namespace, "t"}, schema)
	require.NoError(t, err)
	return tbl
}

func TestSharedLake_UniqueNamespace(t *testing.T) {
	EachCatalog(t, func(t *testing.T, lake *Lake) {
		require.NotEqual(t, lake.Namespace, SharedLake(t).Namespace)
		cat := openCatalog(t, lake, "")
		tbl := createTable(t, cat, lake)

		_, err := newS3(lake, lake.S3Endpoint).HeadObject(t.Context(), &s3.HeadObjectInput{
			Bucket: &lake.Bucket, Key: aws.String(strings.TrimPrefix(tbl.MetadataLocation(), "s3://"+lake.Bucket+"/")),
		})
		require.NoError(t, err)
		exists, err := cat.CheckTableExists(t.Context(), table.Identifier{lake.Namespace, "t"})
		require.NoError(t, err)
		require.True(t, exists)
	})
}

func TestNewLake_IsolationAndCleanup(t *testing.T) {
	Integration(t)
	var pids []int
	var addresses []string
	t.Run("tables are isolated", func(t *testing.T) {
		first, second := NewLake(t), NewLake(t)
		for _, lake := range []*Lake{first, second} {
			createTable(t, openCatalog(t, lake, ""), lake)
			pids = append(pids, lake.Pid(), lake.store.Pid())
			addresses = append(addresses, lake.S3Endpoint[len("http://"):], lake.CatalogURI[len("http://"):])
		}
		exists, err := openCatalog(t, second, "").CheckTableExists(t.Context(), table.Identifier{first.Namespace, "t"})
		require.NoError(t, err)
		require.False(t, exists)
	})

	requireStopped(t, pids, addresses)
}

func TestLake_SurvivesKill(t *testing.T) {
	Integration(t)
	lake := NewLake(t)
	createTable(t, openCatalog(t, lake, ""), lake)

	lake.Kill9(t)
	require.Zero(t, lake.Pid())
	lake.Start(t)

	require.EventuallyWithT(t, func(c *assert.CollectT) {
		cat, err := catalog.Load(context.Background(), "lake", iceberg.Properties(lake.Properties()))
		if !assert.NoError(c, err) {
			return
		}
		exists, err := cat.CheckTableExists(context.Background(), table.Identifier{lake.Namespace, "t"})
		assert.NoError(c, err)
		assert.True(c, exists)
	}, 20*time.Second, 200*time.Millisecond)
}

// requireStopped asserts that the processes have exited and nothing listens on the addresses.
func requireStopped(t *testing.T, pids []int, addresses []string) {
	t.Helper()
	for _, pid := range pids {
		require.Positive(t, pid)
		require.False(t, IsAlive(pid), "process %d", pid)
	}
	for _, address := range addresses {
		conn, err := net.DialTimeout("tcp", address, time.Second)
		if err == nil {
			_ = conn.Close()
		}
		require.Error(t, err, "something listens on %s", address)
	}
}
