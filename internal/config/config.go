// Package config merges a file, environment variables and flags into a validated Config.
//
// The file format is strict: an unknown key is an error that gives the line and the closest known key.
//
// Without a path, Load searches for compactor.yaml and then for PyIceberg's configuration.
// If that yields no catalog, it reads the settings of a ColdFront server.
//
// Each value has an Origin. In order of precedence, values come from flags, the environment, the
// file, ColdFront's server, table properties and defaults. Secrets are never flags, except for a
// password in --dsn. They come from
// the environment or from a file named by a key that ends in _file. Their types redact them when
// printed, so a Config is safe to log.
//
// A variable, file, table property or pattern that looks like a setting but has no effect stops the steps that it could
// govern, because it may have been meant to keep data. See Config.CheckTable and Config.CheckIgnored.
//
// The key definitions in keys.go determine the valid keys, environment variable names, ranges,
// "config show" and docs/reference/configuration.md.
//
// The package reads only configuration files and the secret files that they name. A Config is safe
// for concurrent reads.
package config

import (
	"compactor/internal/store"
	"compactor/internal/textfmt"
)

// Format is the name under which reports show the format of the configuration file.
const Format = "native"

// Config holds all settings. Use Load to create it.
type Config struct {
	Path       string // Empty if no file was read.
	Discovery  Discovery
	Catalog    Catalog
	Storage    Storage
	Claim      Claim
	Defaults   Policy        // Base policy for all tables.
	Tables     []TablePolicy // Overrides by name; later entries win, field by field.
	Spark      Spark
	Metrics    Metrics
	Warnings   []string // Problems that do not stop a run.
	IgnoreCase bool     // Whether table names are case-insensitive. The caller sets it from the catalog.

	origins         map[string]Origin
	secretFiles     map[string]string // see SecretFile
	ignored         []ignoredSetting
	catalogOptional bool
	validators      map[string]func(string) error // see Source
	// unparsed lists the keys and sections that could not be parsed, so that they are not also
	// reported as missing. An empty string means the whole file.
	unparsed []string

	claimUnconfigured bool   // see ClaimUnconfigured
	claimSetting      string // why mode auto requires a database, if it has none
}

// SecretFile returns the path of the file from which a key such as "catalog.token" was read, or "".
func (c *Config) SecretFile(key string) string { return c.secretFiles[key] }

// Catalog configures the Iceberg catalog. See keys.go for the units, defaults and ranges of all settings.
type Catalog struct {
	Type            string // rest, sql, glue or hive.
	Name            string
	URI             URL
	Warehouse       string
	Credential      Secret // client_id:client_secret for OAuth2.
	Token           Secret
	OAuth2ServerURI URL
	Scope           string
	Properties      Properties
	SigV4           bool
	SigningName     string
	SigningRegion   string
	Timeout         Duration // Per request.
	CACert          string   // Path of a PEM file.
	ClientCert      string   // Path of a PEM file.
	ClientKey       string   // Path of a PEM file.
}

// Storage configures at most one object store. If none is set, credentials are vended by the catalog
// or found in the environment.
type Storage struct {
	S3                     *S3
	Azure                  *Azure
	GCS                    *GCS
	OverrideDeleteDisabled bool
}

// S3 is an S3 or S3-compatible store.
type S3 struct {
	Endpoint         URL // Empty means AWS.
	Region           string
	AccessKeyID      string
	SecretAccessKey  Secret
	SessionToken     Secret
	Profile          string
	URLStyle         string // path, vhost, or empty: path when there is an endpoint.
	CACert           string // Path of a PEM file.
	GCSInterop       *bool  // If nil, detected from the endpoint.
	MaxRetries       int
	VersionRetention Duration // Zero means unknown.
}

// Azure is Azure Data Lake Storage Gen2.
type Azure struct {
	ConnectionString Secret
	AccountName      string
	AccountKey       Secret
	SASToken         Secret
	Endpoint         URL
	ManagedIdentity  bool
	ClientID         string
}

// GCS is Google Cloud Storage, accessed through its native API.
type GCS struct {
	Endpoint        URL
	CredentialsFile string // Path of a JSON key; empty: the default chain.
	NoAuth          bool
}

// Claim configures how a table's claim is acquired.
type Claim struct {
	Mode      string // coldfront, bakery, advisory, file, none or auto.
	Realm     string
	Postgres  DSN
	Dir       string
	Pooler    string // reject or session.
	DeadPeer  string // quorum, wait or escape.
	Window    Duration
	Timeout   Duration // Zero waits forever.
	MaxHold   Duration // Zero means no limit.
	MaxRounds int

	CommitRetryTimeout Duration
}

// Spark configures compaction through Spark Connect.
type Spark struct {
	Remote  DSN // For example, sc://host:15002/;use_ssl=true.
	Token   Secret
	Command string   // Runs "compactor work" on the executors.
	Timeout Duration // Per file group.
}

// Metrics configures where metrics are exported after a run.
type Metrics struct {
	Textfile    string
	Pushgateway URL
	Job         string // Pushgateway job name.
}

// Policy configures the maintenance steps for a table.
type Policy struct {
	Branch                 string // The branch that Compact and Manifests apply to.
	AllowExternallyManaged bool
	BookmarkKeys           string // Comma-separated.
	TTL                    TTL
	Compact                Compact
	Manifests              Manifests
	Statistics             Statistics
	Expire                 Expire
	Orphans                Orphans
}

// BookmarkKeyList returns BookmarkKeys as a list.
func (p Policy) BookmarkKeyList() []string { return textfmt.SplitList(p.BookmarkKeys) }

// TTL configures the removal of old partitions. Only an entry that names a table can set it.
type TTL struct {
	Enabled      bool // It is true if an entry gives the table this policy, and no entry turns it off.
	Column       TimeColumn
	OlderThan    Retention
	AllowEmpty   bool
	MoveBranches string // Comma-separated globs.
}

// Compact configures data file compaction.
type Compact struct {
	Enabled                  bool
	TargetFileSize           Size
	MinFileSize              Size // Zero means 75% of the target.
	MaxFileSize              Size // Zero means 180% of the target.
	MinInputFiles            int
	DeleteFileThreshold      int // Zero derives the threshold from the data size.
	DeleteRatioThreshold     float64
	ApplyDeletesEvery        Retention // Zero leaves deletes to the thresholds.
	RewriteDeletes           bool
	MaxFileGroupSize         Size
	Where                    string   // Empty selects all files.
	MinPartitionIdle         Duration // Zero also compacts active partitions.
	ActivePartitionThreshold int      // Small file count that overrides MinPartitionIdle; zero disables it.
	MaxFilesToRewrite        int      // Zero means no limit.
	RewriteJobOrder          string
	Strategy                 string
	SortOrder                string // Empty: the table's sort order.
	ClusterBy                string
	MaxOverlap               int // Zero ignores overlap.
	Recompress               bool
	ServerSideCopy           string
	ClaimScope               string // work or commit.
}

// Manifests configures the manifest rewrite.
type Manifests struct {
	Enabled    bool
	TargetSize Size
	Where      string // Empty: all manifests.
}

// Statistics configures table and partition statistics.
type Statistics struct {
	Enabled    bool
	Columns    string // Empty: all top-level columns of primitive types.
	Partitions bool
}

// Expire configures snapshot expiration.
type Expire struct {
	Enabled              bool
	OlderThan            Retention
	RetainLast           int
	StreamMaxAge         Retention
	HarmlessSummaryKeys  string // Comma-separated.
	AllowFlinkV3Upsert   bool
	KeepFiles            bool
	UseTrash             bool
	Locations            string // Comma-separated external locations in which files may be deleted.
	CleanExpiredMetadata bool
}

// HarmlessSummaryKeyList returns HarmlessSummaryKeys as a list.
func (e Expire) HarmlessSummaryKeyList() []string { return textfmt.SplitList(e.HarmlessSummaryKeys) }

// LocationList returns Locations as a list.
func (e Expire) LocationList() []string {
	locations, _ := ParseLocations(e.Locations) // Validated when loaded.
	return locations
}

// Orphans configures orphan file removal.
type Orphans struct {
	Enabled     bool
	OlderThan   Duration
	MaxRatio    float64   // Zero: depends on GracePeriod.
	GracePeriod Retention // Zero: files are deleted at once.

	TrashDroppedTables bool
}

// TablePolicy overrides the policy of matching tables. Only the keys in Set apply.
type TablePolicy struct {
	Match    string // A glob on namespace.table; * also matches dots.
	Disabled bool   // Skips all maintenance.
	Policy
	Origin Origin // Position of the entry in the file.
	// Set maps each key that the entry sets, such as "compact.target_file_size", to its origin.
	Set map[string]Origin
}

// UseGCSInterop reports whether requests must be adapted to Google's S3-compatible API. It defaults
// to true for Google endpoints.
func (s *S3) UseGCSInterop() bool {
	if s.GCSInterop != nil {
		return *s.GCSInterop
	}
	return store.IsGoogleEndpoint(string(s.Endpoint))
}

// HasCatalog reports whether a catalog is configured.
func (c *Config) HasCatalog() bool { return c.Catalog.URI != "" || needsNoURI(c.Catalog.Type) }
