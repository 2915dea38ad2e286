package config

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/assert"
)

func TestRealm_IgnoresWarehouseSpelling(t *testing.T) {
	for realm, spellings := range map[string][]string{
		"Lake":           {"Lake/"},
		"s3://bucket":    {"s3://bucket/"},
		"s3://bucket/Wh": {"s3://bucket/Wh/", "s3://bucket//Wh//", "s3a://bucket/Wh", "S3N://Bucket/Wh"},
		"gs://bucket/wh": {"gcs://bucket/wh/"},
		"abfss://c@a/wh": {"abfs://c@a/wh/"},
		"file:///srv/wh": {"/srv/wh", "/srv/./x/../wh/", "file:/srv/wh", "file:///srv/wh/", "file://localhost/srv/wh"},

		"arn:aws:s3tables:us-east-1:111122223333:bucket/b": {"arn:aws:s3tables:us-east-1:111122223333:bucket/b/"},
	} {
		for _, warehouse := range append(spellings, realm) {
			c := mustLoad(t, yamlSource(fmt.Sprintf("catalog:\n  uri: http://cat:8181\n  warehouse: %q\n", warehouse)))
			assert.Equal(t, realm, c.Claim.Realm, warehouse)
			assert.Equal(t, warehouse, c.Catalog.Warehouse, "the catalog receives the original spelling")
		}
	}
}

func TestRealm_ExplicitValueIsVerbatim(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML+"claim:\n  realm: s3a://bucket/wh/\n"))
	assert.Equal(t, "s3a://bucket/wh/", c.Claim.Realm)
}

func TestRealm_IgnoresSQLCatalogSpelling(t *testing.T) {
	for _, spelling := range []string{"uri: 'postgresql://db/iceberg'", "uri: 'jdbc:postgresql://db:5432/iceberg', name: prod"} {
		c := mustLoad(t, yamlSource("catalog: {type: sql, warehouse: 's3://lake', "+spelling+"}"))
		assert.Equal(t, "s3://lake", c.Claim.Realm, spelling)
	}

	c := mustLoad(t, yamlSource("catalog: {type: sql, uri: 'postgresql://db/iceberg'}"))
	assert.Empty(t, c.Catalog.Name, "the name is found in the database")
	c.Claim.Mode, c.Claim.Postgres = "advisory", "postgres://db/claims"
	assert.ErrorContains(t, c.ValidateClaim(), "claim.realm: is required", "a fallback would differ from the realm of a writer that names the catalog")
}
