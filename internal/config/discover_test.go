package config

import (
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/catalog/glue"
	"compactor/internal/catalog/sql"
)

const (
	homePyFile    = "/home/.pyiceberg.yaml"
	cwdNativeFile = "/cwd/compactor.yaml"
)

type stringMap = map[string]string

// machine is what Load can discover, from the directory /cwd and with HOME=/home.
type machine struct {
	path              string
	files, env, flags stringMap
}

func (m machine) load() (*Config, error) {
	env := stringMap{"HOME": "/home"}
	maps.Copy(env, m.env)
	return Load(Source{
		Path: m.path, WorkDir: "/cwd", Flags: m.flags, Environ: slices.Sorted(maps.Keys(env)),
		Env: func(name string) (string, bool) { value, ok := env[name]; return value, ok },
		ReadFile: func(path string) ([]byte, error) {
			if content, ok := m.files[path]; ok {
				return []byte(content), nil
			}
			return nil, fs.ErrNotExist
		},
	})
}

func (m machine) mustLoad(t *testing.T) *Config {
	t.Helper()
	c, err := m.load()
	require.NoError(t, err)
	return c
}

// pyLake returns a PyIceberg file with one catalog, named lake.
func pyLake(properties string) stringMap {
	return stringMap{homePyFile: "catalog: {lake: {" + properties + "}}"}
}

func TestDiscovery_SearchOrder(t *testing.T) {
	t.Parallel()
	native, python := []string{cwdNativeFile, "/home/.config/compactor/compactor.yaml"}, []string{"/py/.pyiceberg.yaml", homePyFile, "/cwd/.pyiceberg.yaml"}
	m := machine{files: stringMap{}, env: stringMap{"PYICEBERG_HOME": "/py"}}
	_, notFound := m.load()
	require.ErrorContains(t, notFound, "--catalog-uri")

	for _, path := range slices.Backward(slices.Concat(native, python)) {
		require.ErrorContains(t, notFound, path)
		entry := fmt.Sprintf("{uri: 'http://h%s'}", path)
		if slices.Contains(python, path) {
			entry = "{lake: " + entry + "}"
		}
		m.files[path] = "catalog: " + entry

		c := m.mustLoad(t)
		assert.Equal(t, URL("http://h"+path), c.Catalog.URI)
		assert.Contains(t, c.Summary(), path)
	}
}

func TestDiscovery_ReadsBothExtensions(t *testing.T) {
	t.Parallel()
	const contents = "{catalog: {uri: 'http://h'}, defaults: {expire: {older_than: 90d}}}"
	m := machine{files: stringMap{}}
	for _, base := range []string{"/home/.config/compactor/compactor", "/cwd/compactor"} {
		m.files[base+".yml"] = contents
		c := m.mustLoad(t)
		assert.Equal(t, base+".yml", c.Path)
		assert.Equal(t, "90d", c.Defaults.Expire.OlderThan.String())

		m.files[base+".yaml"] = contents
		_, err := m.load()
		require.ErrorContains(t, err, "both "+base+".yaml and "+base+".yml exist")
	}
}

func TestDiscovery_SelectsCatalog(t *testing.T) {
	t.Parallel()
	const two = "Catalog:\n  A: {URI: 'http://a'}\n  b: {uri: 'http://b'}\n"
	files, selectB := stringMap{homePyFile: two}, stringMap{keyCatalogName: "B"}
	for name, m := range map[string]machine{
		"name":            {files: files, flags: selectB},
		"URI":             {files: files, flags: stringMap{keyCatalogURI: "http://b"}},
		"default-catalog": {files: stringMap{homePyFile: two + "default-catalog: b"}},
		"named default":   {files: stringMap{homePyFile: two + "  default: {uri: 'http://b'}"}},
		"variable":        {files: stringMap{homePyFile: two + "default-catalog: a"}, env: stringMap{"PYICEBERG_DEFAULT_CATALOG": "b"}},
		"no file":         {env: stringMap{"PYICEBERG_CATALOG__MY_LAKE__URI": "http://b"}, flags: stringMap{keyCatalogName: "my-lake"}},
		"policy file":     {files: stringMap{homePyFile: two, cwdNativeFile: "catalog: {name: b}"}},
		"other native":    {files: stringMap{homePyFile: two, cwdNativeFile: "catalog: {uri: 'http://c'}"}, flags: selectB},
	} {
		c := m.mustLoad(t)
		assert.Equal(t, URL("http://b"), c.Catalog.URI, name)
		assert.NotEmpty(t, c.Discovery.PyIcebergCatalog, name)
		assert.Empty(t, c.Claim.Realm, "%s: a local alias is not a realm", name)
	}

	for want, m := range map[string]machine{
		"or use --catalog with one of: A, b": {files: files},
		`there is no catalog "c"`:            {files: files, flags: stringMap{keyCatalogName: "c"}},
		"PYICEBERG_CATALOG__LAKE__URI":       {files: pyLake("warehouse: w")},
		"thrift://HOST:PORT":                 {files: pyLake("uri: 'localhost:8181'")},
		"separated by commas":                {files: pyLake("uri: 'thrift://a:9083,b:9083'")},
		"entra is not supported":             {files: pyLake("uri: 'http://a', auth: {type: entra}")},
		"invalid YAML":                       {files: pyLake("[")},
		"catalog.uri: is required":           {path: "c.yaml", files: stringMap{"c.yaml": "", homePyFile: two + "default-catalog: b"}},
	} {
		_, err := m.load()
		require.ErrorContains(t, err, want)
		assert.Len(t, err, 1, want)
	}
}

func TestDiscovery_KeepsCredentialsFromOtherURIs(t *testing.T) {
	t.Parallel()
	for _, files := range []stringMap{
		pyLake("uri: 'http://a', token: hunter2, header.key: hunter2"),
		{cwdNativeFile: "catalog: {name: lake, uri: 'http://a', token_file: t, properties: {header.key: hunter2}}", "t": "hunter2"},
	} {
		same := machine{files: files, flags: stringMap{keyCatalogURI: "http://a/"}}.mustLoad(t)
		assert.Equal(t, "hunter2", same.Catalog.Token.Reveal())

		for _, m := range []machine{
			{files: files, flags: stringMap{keyCatalogURI: "http://b", keyCatalogName: "lake"}},
			{files: files, flags: stringMap{keyCatalogType: glue.Name}},
			{files: files, env: stringMap{"COMPACTOR_CATALOG_URI": "http://a/other"}},
		} {
			c := m.mustLoad(t)
			assert.Empty(t, c.Catalog.Token)
			assert.Empty(t, c.Catalog.Properties)
		}
	}
}

func TestDiscovery_InfersSQLCatalog(t *testing.T) {
	t.Parallel()
	for _, uri := range []string{"sqlite:////d/c.db", "file:c.db", "c.db", "postgresql+psycopg2://h/d", "jdbc:postgresql://h/d", "mysql+pymysql://h/d"} {
		c := machine{flags: stringMap{keyCatalogURI: uri}}.mustLoad(t).Catalog
		assert.Equal(t, []string{sql.Name, "", uri}, []string{c.Type, c.Name, string(c.URI)})
	}
}

func TestPyIceberg_TranslatesAndRedacts(t *testing.T) {
	t.Parallel()
	const rest = "uri: 'http://a', "
	for properties, want := range map[string]stringMap{
		"uri: 'postgresql+psycopg2://u:hunter2@h/d', echo: true, py-io-impl: x": {keyCatalogName: "lake", "catalog.properties": ""},
		"uri: 'postgresql://u:1?hunter2=@h/d'":                                  {keyCatalogType: sql.Name},
		"type: GLUE, glue.id: 012345678901, client.region: r":                   {"catalog.properties": "client.region=r, glue.id=012345678901, glue.region=r"},
		rest + "credential: 'i:hunter2', token: hunter2, ssl: {cabundle: ca}":   {"catalog.credential": redacted, "catalog.ca_cert": "ca"},
		rest + "ssl: {client: {cert: c.pem, key: k.pem}}":                       {"catalog.client_cert": "c.pem", "catalog.client_key": "k.pem"},
		rest + "auth: {type: basic, basic: {username: u, password: hunter2}}":   {"catalog.properties": "header.authorization=" + redacted},
		rest + "auth: {type: google, google: {scopes: [a, b]}}":                 {"catalog.properties": "gcp.auth.scopes=a,b, rest.auth.type=google"},
		rest + "rest.sigv4-enabled: Yes, rest.signing-region: r":                {"catalog.sigv4": "true", "catalog.signing_region": "r"},
		rest + "adls.account-name: a, adls.account-key: hunter2":                {"storage.azure.account_key": redacted},
		rest + "s3.proxy-uri: 'u:hunter2@p'":                                    {"catalog.properties": "s3.proxy-uri=REDACTED@p"},
		rest + "token: hunter2, auth: {type: legacyoauth2}":                     {"catalog.token": redacted},
		rest + "auth: {type: legacyoauth2, legacyoauth2: {credential: 'i:hunter2', auth_url: 'http://t'}}": {
			"catalog.credential": redacted, "catalog.oauth2_server_uri": "http://t",
		},
		rest + "s3.endpoint: h, s3.path-style-access: false": {"catalog.properties": "s3.endpoint=https://h"},
		rest + "auth: {type: oauth2, oauth2: {client_id: i, client_secret: hunter2, token_url: 'http://t'}}": {
			"catalog.credential": redacted, "catalog.oauth2_server_uri": "http://t",
		},
	} {
		c := machine{files: pyLake(properties), env: stringMap{"AWS_REGION": "other"}}.mustLoad(t)
		got := stringMap{}
		for _, e := range c.Entries() {
			got[e.Key] = e.Value
		}
		assert.Subset(t, got, want, properties)
		assert.NotContains(t, fmt.Sprint(c.Describe("", nil)), "hunter2")
	}
}

func TestPyIceberg_Precedence(t *testing.T) {
	t.Parallel()
	c := machine{
		files: pyLake("uri: 'http://a', credential: c, client.access-key-id: id, s3.secret-access-key: old, s3.role-arn: r"),
		flags: stringMap{keyS3Region: "r"},
		env: stringMap{
			"PYICEBERG_CATALOG__LAKE__S3__SECRET_ACCESS_KEY": "new", "COMPACTOR_CATALOG_TOKEN": "t", "COMPACTOR_CATALOG_PROPERTIES": "a=b",
			"AWS_ACCESS_KEY_ID": "other", "AWS_SECRET_ACCESS_KEY": "other",
		},
	}.mustLoad(t)

	assert.Subset(t, c.Catalog.Properties.Reveal(), stringMap{"s3.access-key-id": "id", "s3.secret-access-key": "new", "a": "b"})
	assert.Empty(t, c.Storage.S3.AccessKeyID)
	assert.Empty(t, c.Catalog.Credential)
	assert.Equal(t, "r", c.Catalog.Properties["s3.role-arn"])
}

func TestPyIceberg_WarnsAboutIgnoredSettings(t *testing.T) {
	t.Parallel()
	const base = "uri: 'http://a', token: t, s3.profile-name: p, rest.signing-region: r, "
	for _, name := range []string{
		"s3.anonymous", "s3.signer", "client.profile-name", "gcs.requester-pays", "adls.account-host",
		"py-catalog-impl", "auth.basic.username", "rest.sigv4-enabled",
	} {
		c := machine{files: pyLake(base + name + ": true")}.mustLoad(t)
		assert.Contains(t, fmt.Sprint(c.Warnings), name+": ")
	}
	assert.Empty(t, machine{files: pyLake(base + "s3.anonymous: false, client.profile-name: p")}.mustLoad(t).Warnings)
}

func TestDiscovery_OtherURICannotDisableClaim(t *testing.T) {
	t.Parallel()
	m := machine{files: stringMap{cwdNativeFile: "catalog: {uri: 'http://a'}\nclaim: {realm: r}"}}
	require.ErrorContains(t, m.mustLoad(t).ValidateClaim(), "claim.realm is set in "+cwdNativeFile)

	m.flags = stringMap{keyCatalogURI: "http://alias-of-a"}
	require.ErrorContains(t, m.mustLoad(t).ValidateClaim(), cwdNativeFile+" configures a claim")

	m.flags[keyClaimMode] = modeNone
	require.NoError(t, m.mustLoad(t).ValidateClaim())
}

func TestDiscovery_EquivalentURIsKeepRealm(t *testing.T) {
	t.Parallel()
	for own, spellings := range map[string][]string{
		"sqlite:///c.db":                {"sqlite:////cwd/c.db", "./c.db", "jdbc:sqlite:/cwd/c.db"},
		"postgresql+psycopg2://u:p@h/d": {"postgresql://u:p@h/d", "postgres://u@H:5432/d", "jdbc:postgresql://h/d?user=u"},
		"https://h/c":                   {"https://H:443/c/"},
	} {
		m := machine{files: pyLake("warehouse: w, uri: '" + own + "'"), flags: stringMap{keyCatalogName: "lake"}}
		for _, uri := range spellings {
			m.flags[keyCatalogURI] = uri
			assert.Equal(t, "w", m.mustLoad(t).Claim.Realm, uri)
		}

		m.flags[keyCatalogURI] = own + "2"
		assert.Contains(t, fmt.Sprint(m.mustLoad(t).Warnings), "differs from catalog lake")
	}
}

func TestDiscovery_AcceptsNameInDatabase(t *testing.T) {
	t.Parallel()
	for _, variable := range []string{"PYICEBERG_CATALOG__PROD_A__URI", "PYICEBERG_CATALOG__DEFAULT__URI"} {
		c := machine{env: stringMap{variable: "sqlite:///c.db"}, flags: stringMap{keyCatalogName: "Prod_A"}}.mustLoad(t)
		assert.Equal(t, "Prod_A", c.Catalog.Name)
	}
}

func TestDiscovery_PolicyFileSuggestsCatalogFlag(t *testing.T) {
	t.Parallel()
	_, err := machine{path: "c.yaml", files: stringMap{"c.yaml": ""}}.load()
	require.ErrorContains(t, err, "add --catalog NAME")
}

func TestDiscovery_WarnsAboutPasswordInNativeFile(t *testing.T) {
	t.Parallel()
	const uri = "uri: 'postgresql://u:p@h/d'"
	c := machine{files: stringMap{cwdNativeFile: "catalog: {" + uri + "}"}}.mustLoad(t)
	assert.Contains(t, fmt.Sprint(c.Warnings), "contains a password")
	assert.Empty(t, machine{files: pyLake(uri)}.mustLoad(t).Warnings)
}

func TestDiscovery_TypoDoesNotHideCatalog(t *testing.T) {
	t.Parallel()
	files := pyLake("uri: 'http://a'")
	files[cwdNativeFile] = "defaults: {expire: {older_then: 7d}}"
	_, err := machine{files: files}.load()
	require.ErrorContains(t, err, "older_then")
	require.NotContains(t, err.Error(), "catalog")
}
