package config

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

func coldFrontSource() Source { return onServer(Source{DSN: "host=db"}, coldFrontNode()) }

func TestColdFront_CatalogAndClaim(t *testing.T) {
	c := mustLoad(t, coldFrontSource())

	assert.Equal(t, []string{"rest", "http://lk:8181/catalog", "wh"}, []string{c.Catalog.Type, string(c.Catalog.URI), c.Catalog.Warehouse})
	assert.Equal(t, []string{"coldfront", "wh", "host=db"}, []string{c.Claim.Mode, c.Claim.Realm, c.Claim.Postgres.Reveal()})
	assert.Equal(t, "implied by ColdFront", c.origins["claim.mode"].String())
	assert.Empty(t, c.Warnings)
	require.NoError(t, c.ValidateClaim())
}

func TestColdFront_PolicyDefaults(t *testing.T) {
	c := mustLoad(t, coldFrontSource())
	props := map[string]string{"write.target-file-size-bytes": "1048576", "history.expire.max-snapshot-age-ms": "86400000"}

	p := c.PolicyFor("public.events", props)
	assert.Equal(t, "1MiB", p.Compact.TargetFileSize.String())
	assert.Equal(t, "512MiB", c.PolicyFor("public.events", nil).Compact.TargetFileSize.String())
	assert.Equal(t, 5, p.Compact.DeleteFileThreshold)
	assert.Equal(t, "1d", p.Expire.OlderThan.String(), "the table property overrides the default age")
	assert.Equal(t, "7d", c.PolicyFor("public.events", nil).Expire.OlderThan.String())

	s := coldFrontSource()
	s.Flags = map[string]string{"defaults.compact.target_file_size": "64MiB"}
	assert.Equal(t, "64MiB", mustLoad(t, s).PolicyFor("public.events", props).Compact.TargetFileSize.String())
}

func TestColdFront_Endpoints(t *testing.T) {
	yes := true
	for _, c := range []struct {
		s3       ColdFrontS3
		endpoint URL
		style    string
		interop  *bool
	}{
		{ColdFrontS3{Endpoint: "storage.googleapis.com", UseSSL: true}, "https://storage.googleapis.com", "path", &yes},
		{ColdFrontS3{Endpoint: "minio.example.com:443", UseSSL: true, URLStyle: "vhost"}, "https://minio.example.com:443", "vhost", &yes},
		{ColdFrontS3{Endpoint: "s3.eu-central-1.amazonaws.com", UseSSL: true}, "https://s3.eu-central-1.amazonaws.com", "path", nil},
		{ColdFrontS3{Endpoint: "s3.cn-north-1.amazonaws.com.cn", UseSSL: true}, "https://s3.cn-north-1.amazonaws.com.cn", "path", nil},
		{ColdFrontS3{Endpoint: "https://minio:9000"}, "https://minio:9000", "path", &yes},
		{ColdFrontS3{Endpoint: "minio:9000"}, "http://minio:9000", "path", nil},
		{ColdFrontS3{Region: "eu-south-2", URLStyle: "path", UseSSL: true}, "", "", nil},
	} {
		server := coldFrontNode()
		server.S3 = &c.s3
		cfg := mustLoad(t, onServer(Source{DSN: "host=db"}, server))
		assert.Equal(t, c.endpoint, cfg.Storage.S3.Endpoint, c.s3)
		assert.Equal(t, c.style, cfg.Storage.S3.URLStyle, c.s3)
		assert.Equal(t, c.interop, cfg.Storage.S3.GCSInterop, c.s3)
	}
}

func TestColdFront_CatalogURI(t *testing.T) {
	for endpoint, want := range map[string][2]string{
		"http://lk:8181":                 {"http://lk:8181/catalog", "http://lk:8181"},
		"http://lk:8181/":                {"http://lk:8181/catalog", "http://lk:8181"},
		"http://lk:8181/catalog":         {"http://lk:8181/catalog"},
		"http://lk:8181/catalog/":        {"http://lk:8181/catalog"},
		"https://proxy/lake/api/catalog": {"https://proxy/lake/api/catalog"},
		"https://proxy/lake/":            {"https://proxy/lake"},
	} {
		server := coldFrontNode()
		server.LakekeeperEndpoint = endpoint
		s := onServer(Source{DSN: "host=db"}, server)
		c := mustLoad(t, s)
		assert.Equal(t, want, [2]string{string(c.Catalog.URI), c.FallbackCatalogURI()}, endpoint)

		s.Flags = map[string]string{"catalog.uri": "http://other:8181"}
		assert.Empty(t, mustLoad(t, s).FallbackCatalogURI(), "the operator has chosen the address")
	}
}

// Such a file may name another catalog than the server does, so it must not be ignored.
func TestColdFront_RejectsDeploymentFile(t *testing.T) {
	s := onServer(yamlSource("postgres: {dsn: host=db}\niceberg: {warehouse: other}\n"), coldFrontNode())
	s.RequireColdFront = true
	assert.Contains(t, loadViolations(t, s)[0], "c.yaml:1: postgres: unknown key")
}
