package config

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const deploymentYAML = `postgres:
  dsn: "host=db dbname=cf user=cf password=hush sslmode=disable"
iceberg:
  warehouse: wh
  lakekeeper_endpoint: http://lk:8181/catalog
  namespace: default
s3:
  endpoint: weed:8333
  region: us-east-1
  access_key: admin
  secret_key: adminsecret
  use_ssl: false
  url_style: path
archiver:
  tables: [{source_table: events, partition_period: monthly}]
someone_elses: {key: 1}
`

func TestColdFront_DeploymentFile(t *testing.T) {
	c := mustLoad(t, yamlSource(deploymentYAML))

	assert.Equal(t, FormatColdFront, c.Format)
	assert.Equal(t, "rest", c.Catalog.Type)
	assert.Equal(t, URL("http://lk:8181/catalog"), c.Catalog.URI)
	assert.Equal(t, "wh", c.Catalog.Warehouse)
	assert.Equal(t, S3{Endpoint: "http://weed:8333", Region: "us-east-1", AccessKeyID: "admin", SecretAccessKey: "adminsecret",
		URLStyle: "path", MaxRetries: 5}, *c.Storage.S3)
	assert.True(t, c.Storage.OverrideDeleteDisabled)
	assert.Equal(t, "coldfront", c.Claim.Mode)
	assert.Equal(t, "wh", c.Claim.Realm)
	assert.Equal(t, "host=db dbname=cf user=cf password=hush sslmode=disable", c.Claim.Postgres.Reveal())
	assert.Empty(t, c.Warnings)
	assert.Equal(t, "file c.yaml:2", c.origins["claim.postgres"].String())
	assert.Equal(t, "implied by the format of c.yaml", c.origins["claim.mode"].String())
	require.NoError(t, c.ValidateClaim())
}

func TestColdFront_PolicyDefaults(t *testing.T) {
	c := mustLoad(t, yamlSource(deploymentYAML))
	props := map[string]string{"write.target-file-size-bytes": "1048576", "history.expire.max-snapshot-age-ms": "86400000"}

	p := c.PolicyFor("public.events", props)
	assert.Equal(t, "512MiB", p.Compact.TargetFileSize.String(), "the table property is ignored, as in ColdFront's CLI")
	assert.Equal(t, 5, p.Compact.DeleteFileThreshold)
	assert.Equal(t, "1d", p.Expire.OlderThan.String(), "the table property overrides the default age")
	assert.Equal(t, "7d", c.PolicyFor("public.events", nil).Expire.OlderThan.String())

	s := yamlSource(deploymentYAML)
	s.Flags = map[string]string{"defaults.compact.target_file_size": "64MiB"}
	assert.Equal(t, "64MiB", mustLoad(t, s).PolicyFor("public.events", props).Compact.TargetFileSize.String())
}

func TestColdFront_Endpoints(t *testing.T) {
	yes := true
	for _, c := range []struct {
		s3       string
		endpoint URL
		style    string
		interop  *bool
	}{
		{"{endpoint: \"storage.googleapis.com\", use_ssl: true, access_key: a, secret_key: b}", "https://storage.googleapis.com", "path", &yes},
		{"{endpoint: \"minio.example.com:443\", use_ssl: true, url_style: vhost, access_key: a, secret_key: b}", "https://minio.example.com:443", "vhost", &yes},
		{"{endpoint: \"s3.eu-central-1.amazonaws.com\", use_ssl: true, access_key: a, secret_key: b}", "https://s3.eu-central-1.amazonaws.com", "path", nil},
		{"{endpoint: \"s3.cn-north-1.amazonaws.com.cn\", use_ssl: true, access_key: a, secret_key: b}", "https://s3.cn-north-1.amazonaws.com.cn", "path", nil},
		{"{endpoint: \"https://minio:9000\", access_key: a, secret_key: b}", "https://minio:9000", "path", &yes},
		{"{endpoint: \"minio:9000\", use_ssl: \"false\", access_key: a, secret_key: b}", "http://minio:9000", "path", nil},
		{"{region: eu-south-2, url_style: path, use_ssl: true, access_key: a, secret_key: b}", "", "", nil},
		{"{region: eu-south-2}", "", "", nil},
	} {
		cfg := mustLoad(t, yamlSource("postgres: {dsn: host=db}\niceberg: {warehouse: w, lakekeeper_endpoint: \"http://lk:8181\"}\ns3: "+c.s3+"\n"))
		assert.Equal(t, c.endpoint, cfg.Storage.S3.Endpoint, c.s3)
		assert.Equal(t, c.style, cfg.Storage.S3.URLStyle, c.s3)
		assert.Equal(t, c.interop, cfg.Storage.S3.GCSInterop, c.s3)
	}
}

func TestColdFront_CatalogURI(t *testing.T) {
	for in, want := range map[string]string{
		"http://lk:8181":                 "http://lk:8181/catalog",
		"http://lk:8181/":                "http://lk:8181/catalog",
		"http://lk:8181/catalog":         "http://lk:8181/catalog",
		"http://lk:8181/catalog/":        "http://lk:8181/catalog",
		"https://proxy/lake/api/catalog": "https://proxy/lake/api/catalog",
		"https://proxy/lake/":            "https://proxy/lake",
	} {
		assert.Equal(t, want, lakekeeperURI(in), in)
	}
}

func TestColdFront_VendedCredentials(t *testing.T) {
	c := mustLoad(t, yamlSource("postgres: {dsn: host=db}\niceberg: {warehouse: w, lakekeeper_endpoint: \"http://lk:8181\"}\ns3:\n  endpoint: \"\"\n  access_key: \"\"\n"))
	assert.Nil(t, c.Storage.S3, "empty keys must not hide the credentials the catalog vends")
	assert.Equal(t, Storage{OverrideDeleteDisabled: true}, c.Storage)
}

func TestColdFront_Azure(t *testing.T) {
	content := "postgres: {dsn: host=db}\niceberg: {warehouse: w, lakekeeper_endpoint: \"http://lk:8181\"}\nazure:\n  connection_string: "
	c := mustLoad(t, yamlSource(content+"\"DefaultEndpointsProtocol=https;AccountName=lake;AccountKey=QUJD==;EndpointSuffix=core.windows.net\"\n"))
	assert.Contains(t, c.Storage.Azure.ConnectionString.Reveal(), ";AccountName=lake;AccountKey=QUJD==;")
	assert.Equal(t, []string{"c.yaml:4: azure.connection_string: must contain AccountName and AccountKey"}, loadViolations(t, yamlSource(content+"\"AccountName=lake\"\n")))
}

func TestColdFront_Violations(t *testing.T) {
	got := loadViolations(t, yamlSource(`postgres: {dsn: "host"}
iceberg: {warehose: w, namespace: default}
s3: {endpoint: "minio:9000", access_key: a, use_ssl: perhaps, url_style: virtual, use_tls: true}
azure: {connection_string: "AccountName=a;AccountKey=b"}
claim: {mode: none}
archiver: {tables: []}
`))

	assert.ElementsMatch(t, []string{
		"c.yaml:1: postgres.dsn: is neither a postgres:// URL nor keywords such as host=db dbname=lake user=compactor",
		`c.yaml:3: s3.use_ssl: "perhaps" is neither true nor false`,
		`c.yaml:3: s3.url_style: "virtual" is not one of path, vhost`,
		"c.yaml:3: s3.access_key: requires a secret access key: set s3.secret_key",
		"c.yaml:5: claim: belongs to the native format and has no effect in a ColdFront deployment file; use environment variables (COMPACTOR_CLAIM_…) or a native configuration file",
		"iceberg.lakekeeper_endpoint: is required: the base URL of the catalog, such as http://lakekeeper:8181/catalog (or set COMPACTOR_CATALOG_URI)",
		"iceberg.warehouse: is required: the warehouse in Lakekeeper (or set COMPACTOR_CATALOG_WAREHOUSE)",
		"storage: contains more than one of s3, azure and gcs; configure only one object store",
	}, got)

	got = loadViolations(t, yamlSource("iceberg: {warehouse: w}\ncatalog: {uri: \"http://c\"}\n"))
	assert.Len(t, got, 1)
	assert.Contains(t, got[0], "c.yaml:1: iceberg: unknown key", "a file with a catalog section is always in the native format")
}

func TestColdFront_WarnsAboutMisspelledKeys(t *testing.T) {
	content := strings.Replace(deploymentYAML, "url_style:", "url_stile:", 1)
	c := mustLoad(t, yamlSource(content))
	assert.Equal(t, []string{"c.yaml:13: s3.url_stile: unknown key is ignored; did you mean s3.url_style?"}, c.Warnings)
}

func TestColdFront_FileOverridesStandardVariables(t *testing.T) {
	s := yamlSource(deploymentYAML)
	s.Env = fakeEnv(map[string]string{"AWS_ACCESS_KEY_ID": "other", "AWS_SECRET_ACCESS_KEY": "other", "AWS_REGION": "eu-west-1",
		"PGHOST": "elsewhere", "COMPACTOR_CLAIM_MODE": "auto", "COMPACTOR_CLAIM_POSTGRES": "host=node2 password=x"})

	c := mustLoad(t, s)
	assert.Equal(t, "admin", c.Storage.S3.AccessKeyID)
	assert.Equal(t, Secret("adminsecret"), c.Storage.S3.SecretAccessKey)
	assert.Equal(t, "us-east-1", c.Storage.S3.Region)
	assert.Equal(t, "auto", c.Claim.Mode)
	assert.Equal(t, "host=node2 password=x", c.Claim.Postgres.Reveal())
}
