package config

import (
	"errors"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/glue"
)

// coldFrontNode returns a server with an S3 store.
func coldFrontNode() ColdFrontServer {
	return ColdFrontServer{
		Address: "db", Installed: true, LakekeeperEndpoint: "http://lk:8181", Warehouse: "wh",
		S3: &ColdFrontS3{Endpoint: "weed:8333", Region: "us-east-1", URLStyle: "path", KeyID: "admin", Secret: "adminsecret"},
	}
}

// onServer returns s with a reader that returns server.
func onServer(s Source, server ColdFrontServer) Source {
	s.ReadColdFront = func(DSN) (ColdFrontServer, error) { return server, nil }
	return s
}

func TestColdFrontServer_WhenItIsRead(t *testing.T) {
	const ownURI, serverURI = "http://own", "http://lk:8181/catalog"
	pyIceberg := stringMap{"/project/.pyiceberg.yaml": "catalog: {default: {uri: '" + ownURI + "'}}"}
	native := stringMap{"/project/compactor.yaml": "catalog: {uri: '" + ownURI + "'}"}
	policy := stringMap{"/project/compactor.yaml": "claim: {max_hold: 5s}"}
	host := stringMap{"PGHOST": "db"}

	for name, c := range map[string]struct {
		src        Source
		files, env stringMap
		wantDSN    string // empty if the server must not be read
		wantURI    URL
	}{
		"PGHOST":                  {env: host, wantDSN: "host=db", wantURI: serverURI},
		"only PGPORT":             {env: stringMap{"PGPORT": "6432"}, wantDSN: "port=6432", wantURI: serverURI},
		"claim.postgres":          {env: stringMap{"COMPACTOR_CLAIM_POSTGRES": "host=c"}, wantDSN: "host=c", wantURI: serverURI},
		"policy file":             {files: policy, env: host, wantDSN: "host=db", wantURI: serverURI},
		"psql's defaults":         {src: Source{RequireColdFront: true}, wantDSN: defaultDSN, wantURI: serverURI},
		"--dsn and PyIceberg":     {src: Source{DSN: "host=d password=p"}, files: pyIceberg, env: host, wantDSN: "host=d password=p", wantURI: serverURI},
		"--dsn and a found file":  {src: Source{DSN: "host=d"}, files: native, wantDSN: "host=d", wantURI: serverURI},
		"--dsn and --catalog-uri": {src: Source{DSN: "host=d", Flags: stringMap{keyCatalogURI: ownURI}}, wantDSN: "host=d", wantURI: ownURI},
		"claim without a realm":   {src: Source{CatalogOptional: true}, env: host, wantDSN: "host=db", wantURI: serverURI},

		"PGHOST and PyIceberg":     {files: pyIceberg, env: host, wantURI: ownURI},
		"PGHOST and a found file":  {files: native, env: host, wantURI: ownURI},
		"PGHOST and --catalog-uri": {src: Source{Flags: stringMap{keyCatalogURI: ownURI}}, env: host, wantURI: ownURI},
		"PGHOST and Glue":          {src: Source{Flags: stringMap{keyCatalogType: glue.Name}}, env: host},
		"claim with a realm":       {src: Source{CatalogOptional: true, Flags: stringMap{keyClaimRealm: "r"}}, env: host},
	} {
		var read DSN
		c.src.WorkDir, c.src.Env, c.src.ReadFile = "/project", fakeEnv(c.env), fakeFiles(c.files)
		c.src.ReadColdFront = func(dsn DSN) (ColdFrontServer, error) { read = dsn; return coldFrontNode(), nil }

		cfg, err := Load(c.src)
		require.NoError(t, err, name)
		assert.Equal(t, c.wantDSN, read.Reveal(), name)
		assert.Equal(t, c.wantURI, cfg.Catalog.URI, name)
		if c.wantDSN != "" {
			assert.Equal(t, read, cfg.Claim.Postgres, name)
			assert.Equal(t, modeColdFront, cfg.Claim.Mode, name)
		}
	}

	plain := onServer(Source{Env: fakeEnv(host)}, ColdFrontServer{})
	assert.Contains(t, loadViolations(t, plain)[0], "catalog.uri: is required")
}

func TestColdFrontServer_Stores(t *testing.T) {
	load := func(server ColdFrontServer, env stringMap) Storage {
		return mustLoad(t, onServer(Source{DSN: "host=db", Env: fakeEnv(env)}, server)).Storage
	}
	ambient := stringMap{"AWS_ACCESS_KEY_ID": "x", "AWS_SECRET_ACCESS_KEY": "y", "AWS_SESSION_TOKEN": "z", "AWS_REGION": "eu-west-1"}
	server := coldFrontNode()
	want := S3{Endpoint: "http://weed:8333", Region: "us-east-1", AccessKeyID: "admin", SecretAccessKey: "adminsecret", URLStyle: "path", MaxRetries: 5}
	assert.Equal(t, Storage{S3: &want, OverrideDeleteDisabled: true}, load(server, ambient))

	own := load(server, stringMap{"COMPACTOR_STORAGE_S3_PROFILE": "mine"}).S3
	assert.Equal(t, S3{Endpoint: want.Endpoint, Region: want.Region, Profile: "mine", URLStyle: "path", MaxRetries: 5}, *own)
	assert.Nil(t, load(server, stringMap{"COMPACTOR_STORAGE_GCS_NO_AUTH": "true"}).S3)

	server.S3.Endpoint, server.S3.UseSSL = "storage.googleapis.com", true
	google := load(server, nil).S3
	assert.Equal(t, URL("https://storage.googleapis.com"), google.Endpoint)
	assert.True(t, google.UseGCSInterop())

	server.S3.Endpoint, want.Endpoint, want.URLStyle = "", "", ""
	assert.Equal(t, want, *load(server, nil).S3, "AWS ignores url_style")

	server.S3 = nil
	assert.Equal(t, Storage{OverrideDeleteDisabled: true}, load(server, ambient), "vended credentials")

	server.Azure = &Azure{ConnectionString: "AccountName=a;AccountKey=Yg=="}
	assert.Equal(t, server.Azure, load(server, nil).Azure)

	server.Azure, server.StoreErr = nil, errors.New("no grant")
	assert.Equal(t, "mine", load(server, stringMap{"COMPACTOR_STORAGE_S3_PROFILE": "mine"}).S3.Profile)
	_, err := Load(onServer(Source{DSN: "host=db", Env: fakeEnv(ambient)}, server))
	require.ErrorIs(t, err, server.StoreErr)
}

func TestColdFrontServer_Policy(t *testing.T) {
	props := stringMap{"write.target-file-size-bytes": "1048576", "history.expire.max-snapshot-age-ms": "8640000000"}
	s := onServer(yamlSource("defaults: {expire: {older_than: 1h}}"), coldFrontNode())
	s.DSN = "host=db"
	c := mustLoad(t, s)

	assert.Equal(t, "1MiB", c.PolicyFor("public.events", props).Compact.TargetFileSize.String())
	assert.Equal(t, "100d", c.PolicyFor("public.events", props).Expire.OlderThan.String(), "a default never shortens a table's retention")
	assert.Equal(t, "1h", c.PolicyFor("public.events", nil).Expire.OlderThan.String())
}
