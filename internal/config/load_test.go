package config

import (
	"errors"
	"io/fs"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
)

// fakeEnv returns an environment lookup function backed by m.
func fakeEnv(m map[string]string) func(string) (string, bool) {
	return func(name string) (string, bool) { v, ok := m[name]; return v, ok }
}

// fakeFiles returns a ReadFile function backed by m, which maps paths to contents.
func fakeFiles(m map[string]string) func(string) ([]byte, error) {
	return func(path string) ([]byte, error) {
		content, ok := m[path]
		if !ok {
			return nil, &fs.PathError{Op: "open", Path: path, Err: fs.ErrNotExist}
		}
		return []byte(content), nil
	}
}

// yamlSource returns a Source with content as the file c.yaml and an empty environment.
func yamlSource(content string) Source {
	return Source{Path: "c.yaml", ReadFile: fakeFiles(map[string]string{"c.yaml": content}), Env: fakeEnv(nil)}
}

// mustLoad loads s and fails the test on error.
func mustLoad(t *testing.T, s Source) *Config {
	t.Helper()
	c, err := Load(s)
	require.NoError(t, err)
	return c
}

// loadViolations loads an invalid source and returns the message of each violation.
func loadViolations(t *testing.T, s Source) []string {
	t.Helper()
	_, err := Load(s)
	var v Violations
	require.ErrorAs(t, err, &v)

	out := make([]string, len(v))
	for i, violation := range v {
		out[i] = violation.String()
	}
	return out
}

// minimalYAML is a minimal configuration in the native format.
const minimalYAML = "catalog:\n  uri: http://cat:8181/catalog\n  warehouse: lake\n"

func TestLoad_Defaults(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML))

	assert.Equal(t, "rest", c.Catalog.Type)
	assert.Equal(t, Duration(time.Minute), c.Catalog.Timeout)
	assert.Equal(t, Storage{}, c.Storage)
	assert.Equal(t, Claim{Mode: "none", Realm: "lake", Pooler: "reject", DeadPeer: "quorum",
		Timeout: Duration(10 * time.Minute), MaxHold: Duration(15 * time.Second),
		CommitRetryTimeout: Duration(time.Minute)}, c.Claim)
	assert.Equal(t, Policy{
		Branch: "main",
		Compact: Compact{Enabled: true, TargetFileSize: 512 << 20, MinInputFiles: 5, DeleteRatioThreshold: 0.3, RewriteDeletes: true,
			MaxFileGroupSize: 100 << 30, Strategy: "auto", ServerSideCopy: "auto", ClaimScope: "work", RewriteJobOrder: "small-files", MaxOverlap: 6},
		Manifests:  Manifests{Enabled: true, TargetSize: 8 << 20},
		Statistics: Statistics{Partitions: true},
		Expire:     Expire{OlderThan: Retention(5 * 24 * time.Hour), RetainLast: 1, StreamMaxAge: Retention(30 * 24 * time.Hour), UseTrash: true},
		Orphans:    Orphans{OlderThan: Duration(72 * time.Hour), GracePeriod: Retention(7 * 24 * time.Hour)},
	}, c.Defaults)
	assert.Empty(t, c.Warnings)
}

func TestKeys_DefaultsAreValid(t *testing.T) {
	for _, k := range allKeys() {
		ptr := k.newValue()
		if k.def != "" {
			require.NoError(t, parseInto(ptr, k.def), k.name)
			require.NoError(t, k.check(ptr), k.name)
		}
		for _, bound := range []string{k.low, k.high} {
			_, ok := k.parseBound(bound)
			assert.Equal(t, bound != "", ok, "the bound of %s must parse: %q", k.name, bound)
		}
		assert.True(t, strings.HasSuffix(k.doc, "."), "the doc of %s is a sentence", k.name)
	}

	server := coldFrontNode()
	for name, s := range server.impliedSettings() {
		k := newSchema(allKeys())[name]
		require.NotNil(t, k, name)
		require.NoError(t, parseInto(k.newValue(), s.raw))
	}
	for name := range server.settings() {
		assert.Contains(t, newSchema(allKeys()), name)
	}
}

func TestLoad_UnknownKeySuggestions(t *testing.T) {
	got := loadViolations(t, yamlSource(`catalog:
  uri: http://cat:8181
  warehose: lake
catalgo: {}
claim:
  uri: http://elsewhere
  tiemout: 5m
defaults:
  compact:
    target_filesize: 1MiB
tables:
  - match: a.*
    orphans: {older_then: 80h}
    compcat: {}
`))

	assert.Equal(t, []string{
		"c.yaml:3: catalog.warehose: unknown key; did you mean catalog.warehouse?",
		"c.yaml:4: catalgo: unknown key; did you mean catalog?",
		"c.yaml:6: claim.uri: unknown key; did you mean catalog.uri?",
		"c.yaml:7: claim.tiemout: unknown key; did you mean claim.timeout?",
		"c.yaml:10: defaults.compact.target_filesize: unknown key; did you mean defaults.compact.target_file_size?",
		"c.yaml:13: tables[0].orphans.older_then: unknown key; did you mean orphans.older_than?",
		"c.yaml:14: tables[0].compcat: unknown key; did you mean compact?",
	}, got)
}

// A required key is not reported as missing if it could be in a malformed part of the file.
func TestLoad_MalformedSectionIsNotMissing(t *testing.T) {
	for content, want := range map[string]string{
		"catalog: [":             "invalid YAML",
		"- catalog":              "must be a mapping",
		"catalog: 5":             "catalog",
		"catalog: {uri: [a, b]}": "catalog.uri",
	} {
		got := loadViolations(t, yamlSource(content+"\n"))
		assert.Contains(t, got[0], want, content)
		assert.NotContains(t, strings.Join(got, "\n"), "is required", content)
	}

	got := loadViolations(t, yamlSource("claim: 5\n"))
	assert.Contains(t, strings.Join(got, "\n"), "catalog.uri: is required")
}

func TestLoad_ReportsAllViolations(t *testing.T) {
	got := loadViolations(t, yamlSource(`catalog:
  type: hadoop
  timeout: 1h
  uri: cat:8181
claim:
  mode: bakry
  realm: a"b
  max_hold: 100
  max_hold: 15s
storage:
  s3: {endpoint: minio, access_key_id: me, max_retries: many}
  gcs: {no_auth: perhaps}
defaults:
  orphans: {older_than: 1h, max_ratio: 150%}
  compact: {target_file_size: 128M, min_input_files: 0}
tables:
  - disabled: true
  - match: "a["
    compact: {min_file_size: 1GiB}
`))

	want := []string{
		"c.yaml:2: catalog.type: hadoop is not supported: " + noCompareAndSwapReason,
		"c.yaml:3: catalog.timeout: 1h is out of range: 1s to 10m",
		`c.yaml:6: claim.mode: "bakry" is not one of auto, coldfront, bakery, advisory, file, none; did you mean bakery?`,
		"c.yaml:7: claim.realm: must not contain a double quote, which delimits the namespace in a lock key",
		`c.yaml:8: claim.max_hold: "100" needs a unit: d, h, min, s or ms`,
		"c.yaml:9: claim.max_hold: is already set on line 8",
		"c.yaml:11: storage.s3.endpoint: minio must start with http:// or https://",
		"c.yaml:11: storage.s3.access_key_id: requires a secret access key: set COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY or AWS_SECRET_ACCESS_KEY",
		`c.yaml:11: storage.s3.max_retries: "many" is not a whole number`,
		`c.yaml:12: storage.gcs.no_auth: "perhaps" is neither true nor false`,
		"c.yaml:14: defaults.orphans.older_than: 1h is out of range: 24h to 36500d; " + minOrphanAgeReason,
		"c.yaml:14: defaults.orphans.max_ratio: 1.5 is out of range: 0.0001 to 1, or 0 (no limit with the trash, otherwise 0.5)",
		`c.yaml:15: defaults.compact.target_file_size: "128M" has an ambiguous unit: use MB (powers of 1000) or MiB (powers of 1024)`,
		"c.yaml:15: defaults.compact.min_input_files: 0 is out of range: 1 to 100000",
		"c.yaml:17: tables[0]: needs a match key: a table name or a glob such as sales.*",
		`c.yaml:18: tables[1].match: "a[" is not a glob: syntax error in pattern`,
		"c.yaml:19: tables[1].compact.min_file_size: 1GiB is more than the target of 512MiB: a rewritten file would be a candidate again",
		"storage: contains more than one of s3, azure and gcs; configure only one object store",
	}
	assert.ElementsMatch(t, want, got)
}

func TestLoad_InvalidStructure(t *testing.T) {
	for _, c := range []struct{ name, content, want string }{
		{"invalid YAML", "catalog: [", "c.yaml:1: invalid YAML"},
		{"a list", "- a", "c.yaml:1: the file must be a mapping"},
		{"two documents", minimalYAML + "---\nclaim: {}\n", "more than one document"},
		{"section is a string", "catalog: rest\n", "c.yaml:1: catalog: must be a mapping"},
		{"value is a mapping", "catalog: {uri: {a: b}}\n", "c.yaml:1: catalog.uri: must be a single value"},
		{"merge key", "x: &x {mode: none}\nclaim:\n  <<: *x\n", "c.yaml:3: claim: merge keys"},
		{"tables is not a list", "tables: {match: a}\n", "c.yaml:1: tables: must be a list"},
		{"entry is not a mapping", "tables: [a.b]\n", "c.yaml:1: tables[0]: must be a mapping"},
		{"properties is not a mapping", "catalog: {properties: a}\n", "c.yaml:1: catalog.properties: must be a mapping"},
		{"TLS verification disabled", minimalYAML + "  properties: {rest.tls.skip-verify: \"true\"}\n", "catalog.properties: rest.tls.skip-verify is not supported"},
		{"missing URI", "catalog: {type: rest}\n", "catalog.uri: is required"},
		{"empty file", "", "catalog.uri: is required"},
	} {
		t.Run(c.name, func(t *testing.T) {
			assert.Contains(t, strings.Join(loadViolations(t, yamlSource(c.content)), "\n"), c.want)
		})
	}
}

func TestLoad_ConflictingAuthentication(t *testing.T) {
	s := yamlSource(minimalYAML + "  sigv4: true\n")
	s.Env = fakeEnv(map[string]string{"COMPACTOR_CATALOG_TOKEN": "x", "COMPACTOR_CATALOG_CREDENTIAL": "y"})
	assert.Equal(t, []string{
		"c.yaml:4: catalog.sigv4: cannot be combined with a token or a credential",
		"environment COMPACTOR_CATALOG_TOKEN: catalog.token: cannot be combined with catalog.credential",
	}, loadViolations(t, s))

	assert.Equal(t, []string{"c.yaml:1: catalog.sigv4: requires catalog.type rest; a glue catalog does not use it"},
		loadViolations(t, yamlSource("catalog: {type: glue, sigv4: true}\n")))
	assert.Equal(t, []string{"c.yaml:1: catalog.uri: must not contain a user or a password"},
		loadViolations(t, yamlSource("catalog: {uri: \"http://me:hush@cat\"}\n")))
}

func TestLoad_GlueWarehouse(t *testing.T) {
	for _, good := range []string{
		"", "111122223333", "111122223333:s3tablescatalog/lake", "s3://lake/warehouse", "lake, properties: {glue.id: x}",
	} {
		mustLoad(t, yamlSource("catalog: {type: glue, warehouse: "+good+"}\n"))
	}

	for _, bad := range []string{"lake", "1111-2222-3333", "arn:aws:glue:eu-west-1:111122223333:catalog"} {
		got := loadViolations(t, yamlSource("catalog: {type: glue, warehouse: \""+bad+"\"}\n"))
		require.Len(t, got, 1)
		assert.Contains(t, got[0], "c.yaml:1: catalog.warehouse: is not a Glue catalog ID: use the 12-digit")
	}
}

func TestLoad_NullSectionIsAbsent(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML+"storage:\n  s3:\nclaim:\ndefaults:\n  expire:\n    enabled:\ntables:\n"))
	assert.Nil(t, c.Storage.S3)
	assert.Equal(t, "default", c.origins["defaults.expire.enabled"].String())

	c = mustLoad(t, yamlSource(minimalYAML+"storage:\n  s3: {}\n"))
	require.NotNil(t, c.Storage.S3)
	assert.Equal(t, store.Options{}.WithDefaults().S3.MaxAttempts-1, c.Storage.S3.MaxRetries, "the Go API has the store's default")
}

func TestLoad_ResolvesAliases(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML+"defaults:\n  expire: {older_than: &age 9d}\n  orphans: {older_than: *age}\n"))
	assert.Equal(t, "9d", c.Defaults.Orphans.OlderThan.String())
}

func TestLoad_Precedence(t *testing.T) {
	s := yamlSource(minimalYAML + "claim:\n  timeout: 2m\n  window: 30s\n  max_hold: 9s\n")
	s.Env = fakeEnv(map[string]string{"COMPACTOR_CLAIM_TIMEOUT": "3m", "COMPACTOR_CLAIM_WINDOW": "40s", "COMPACTOR_CLAIM_DIR": ""})
	s.Flags = map[string]string{"claim.timeout": "4m", "claim.max_rounds": "7"}
	s.FlagNames = map[string]string{"claim.timeout": "wait"}

	c := mustLoad(t, s)
	for key, want := range map[string][2]string{
		"claim.timeout":    {"4m", "flag --wait"},
		"claim.window":     {"40s", "environment COMPACTOR_CLAIM_WINDOW"},
		"claim.max_hold":   {"9s", "file c.yaml:7"},
		"claim.max_rounds": {"7", "flag --claim-max-rounds"},
		"claim.dir":        {"", "default"},
		"claim.realm":      {"lake", "default, from catalog.warehouse"},
	} {
		assert.Equal(t, want, [2]string{effectiveValue(c, key), c.origins[key].String()}, key)
	}
}

// effectiveValue returns the value of key as formatted by Entries.
func effectiveValue(c *Config, key string) string {
	for _, e := range c.Entries() {
		if e.Key == key {
			return e.Value
		}
	}
	return "(no such key)"
}

func TestLoad_UnknownFlagKey(t *testing.T) {
	s := yamlSource(minimalYAML)
	s.Flags = map[string]string{"claim.tmeout": "1m"}
	assert.Equal(t, []string{"flag --claim-tmeout: claim.tmeout: unknown key; did you mean claim.timeout?"}, loadViolations(t, s))
}

func TestLoad_EnvironmentOnly(t *testing.T) {
	c := mustLoad(t, Source{Env: fakeEnv(map[string]string{
		"COMPACTOR_CATALOG_URI": "http://cat:8181", "COMPACTOR_CATALOG_CREDENTIAL": "id:pw",
		"COMPACTOR_CATALOG_PROPERTIES": "prefix=p, header.x=y", "COMPACTOR_DEFAULTS_COMPACT_TARGET_FILE_SIZE": "1GiB",
		"COMPACTOR_STORAGE_S3_ENDPOINT": "http://minio:9000", "AWS_ACCESS_KEY_ID": "id", "AWS_SECRET_ACCESS_KEY": "key"})})

	assert.Equal(t, S3{Endpoint: "http://minio:9000", AccessKeyID: "id", SecretAccessKey: "key", MaxRetries: 5}, *c.Storage.S3,
		"a COMPACTOR_ variable creates the section, which enables the standard AWS variables")
	assert.Equal(t, URL("http://cat:8181"), c.Catalog.URI)
	assert.Equal(t, "id:pw", c.Catalog.Credential.Reveal())
	assert.Equal(t, Properties{"prefix": "p", "header.x": "y"}, c.Catalog.Properties)
	assert.Equal(t, Size(1<<30), c.Defaults.Compact.TargetFileSize)

	c.Claim.Mode, c.Claim.Postgres = "advisory", "postgres://db/claims"
	require.ErrorContains(t, c.ValidateClaim(), "claim.realm: is required", "other writers could not guess a default realm")

	named := yamlSource("catalog: {uri: 'http://cat:8181', name: lake}")
	assert.Equal(t, "lake", mustLoad(t, named).Claim.Realm, "without a warehouse, the realm defaults to the catalog name")
}

func TestLoad_MissingFileIsNotViolation(t *testing.T) {
	_, err := Load(Source{Path: filepath.Join(t.TempDir(), "none.yaml")})
	require.ErrorIs(t, err, fs.ErrNotExist)
	var v Violations
	assert.False(t, errors.As(err, &v))
}

func TestValidateClaim(t *testing.T) {
	c := mustLoad(t, yamlSource(minimalYAML+"claim: {realm: lake}\n"))
	require.ErrorContains(t, c.ValidateClaim(), "claim.postgres: is required in claim mode auto")

	c.Claim.Mode = "file"
	require.ErrorContains(t, c.ValidateClaim(), "claim.dir: is required")
	c.Claim.Dir = "/run/claims"
	require.NoError(t, c.ValidateClaim())

	c.Claim = Claim{Mode: "none"}
	require.NoError(t, c.ValidateClaim())

	require.Empty(t, mustLoad(t, yamlSource(minimalYAML+"claim: {mode: none}\n")).Warnings, "writers that retry need no claim")
	none := mustLoad(t, yamlSource(minimalYAML+"claim: {mode: none, postgres: host=db}\n"))
	require.Len(t, none.Warnings, 1)
	assert.Contains(t, none.Warnings[0], "locking is disabled")
}

func TestLoad_Examples(t *testing.T) {
	environment := map[string]map[string]string{
		"lakekeeper-minio.yaml": {"COMPACTOR_CATALOG_CREDENTIAL": "id:pw", "COMPACTOR_STORAGE_S3_SECRET_ACCESS_KEY": "minio-secret"},
		"aws.yaml":              {"AWS_REGION": "eu-central-1"},
		"embedded.yaml":         nil,
	}
	examples, err := filepath.Glob("../../configs/*.yaml")
	require.NoError(t, err)
	require.Len(t, examples, len(environment), "every example is tested here")

	seen := map[string]*Config{}
	for _, path := range examples {
		c, err := Load(Source{Path: path, Env: fakeEnv(environment[filepath.Base(path)])})
		require.NoError(t, err, path)
		require.NoError(t, c.ValidateClaim(), path)
		assert.Empty(t, c.Warnings, path)
		seen[filepath.Base(path)] = c
	}

	for name, want := range map[string]struct{ kind, mode, realm string }{
		"lakekeeper-minio.yaml": {"rest", "advisory", "lake"},
		"aws.yaml":              {"glue", "advisory", "example-lake"},
		"embedded.yaml":         {"sql", "file", "demo"},
	} {
		c := seen[name]
		require.NotNil(t, c, name)
		assert.Equal(t, []string{want.kind, want.mode, want.realm}, []string{c.Catalog.Type, c.Claim.Mode, c.Claim.Realm}, name)
	}

	assert.Equal(t, "eu-central-1", seen["aws.yaml"].Storage.S3.Region)
	assert.Equal(t, "eu-central-1", seen["aws.yaml"].Catalog.SigningRegion)
	assert.True(t, seen["lakekeeper-minio.yaml"].Disabled("sales.orders_archive", nil))
	assert.Equal(t, "30d", seen["lakekeeper-minio.yaml"].PolicyFor("sales.orders", nil).Expire.OlderThan.String())
}

// This test replaces the catalog section of the AWS example with its commented-out alternative.
func TestLoad_S3TablesExample(t *testing.T) {
	content, err := os.ReadFile("../../configs/aws.yaml")
	require.NoError(t, err)

	var out []string
	for _, line := range strings.Split(string(content), "\n") {
		switch {
		case strings.HasPrefix(line, "# catalog:"), strings.HasPrefix(line, "#   ") && strings.Contains(line, ": ") && !strings.Contains(line, "AWS_"):
			out = append(out, strings.TrimPrefix(line, "# "))
		case strings.HasPrefix(line, "catalog:"), line == "  type: glue", strings.HasPrefix(line, "  warehouse: s3:"):
		default:
			out = append(out, line)
		}
	}

	c := mustLoad(t, yamlSource(strings.Join(out, "\n")))
	assert.True(t, c.Catalog.SigV4)
	assert.Equal(t, "s3tables", c.Catalog.SigningName)
	assert.Equal(t, "rest", c.Catalog.Type)
}

func TestLoad_WarnsAboutPrefixOfSpark(t *testing.T) {
	warnings := func(key string) string {
		return strings.Join(mustLoad(t, yamlSource(minimalYAML+"  properties: {"+key+": catalog}\n")).Warnings, "\n")
	}
	assert.Contains(t, warnings("spark.sql.catalog.lake.scope"), "remove the prefix")
	assert.Empty(t, warnings("scope"))
}
