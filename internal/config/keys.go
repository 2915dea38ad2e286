package config

import (
	"slices"
	"strings"

	"compactor/internal/catalog/glue"
	"compactor/internal/catalog/registry"
	"compactor/internal/catalog/rest"
)

// Values and key names that are used outside the key definitions.
const (
	urlStylePath = "path"

	modeAuto      = "auto"
	modeColdFront = "coldfront"
	modeFile      = "file"
	modeNone      = "none"

	keyCatalogType = "catalog.type"
	keyCatalogName = "catalog.name"
	keyCatalogURI  = "catalog.uri"

	keyCatalogWarehouse = "catalog.warehouse"

	keyS3Endpoint     = "storage.s3.endpoint"
	keyS3Region       = "storage.s3.region"
	keyS3AccessKeyID  = "storage.s3.access_key_id"
	keyS3SecretKey    = "storage.s3.secret_access_key"
	keyS3SessionToken = "storage.s3.session_token"
	keyS3Profile      = "storage.s3.profile"

	keyClaimMode     = "claim.mode"
	keyClaimRealm    = "claim.realm"
	keyClaimPostgres = "claim.postgres"
	keyClaimDir      = "claim.dir"

	keySparkRemote = "spark.remote"

	keyTargetFileSize  = "compact.target_file_size"
	keyMinFileSize     = "compact.min_file_size"
	keyMaxFileSize     = "compact.max_file_size"
	keyMaxGroupSize    = "compact.max_file_group_size"
	keyActivePartition = "compact.active_partition_threshold"

	keyStrategy  = "compact.strategy"
	keySortOrder = "compact.sort_order"
	keyClusterBy = "compact.cluster_by"

	keyMatch    = "match"
	keyBranch   = "branch"
	keyExternal = "allow_externally_managed"
	keyDisabled = "disabled"

	keyBookmarks = "bookmark_keys"
)

const noCompareAndSwapReason = "iceberg-go commits to it without a compare-and-swap, so two writers could overwrite each other's commit; use rest, sql, glue or hive"

const minOrphanAgeReason = "a younger file may belong to a write that is still in flight"

// allKeys returns every key of the native format except the "tables" list.
func allKeys() []*key {
	policy := policyKeys()
	for _, k := range policy {
		k.name = "defaults." + k.name
	}
	return slices.Concat(catalogKeys(), s3Keys(), azureKeys(), gcsKeys(), claimKeys(), policy, sparkKeys(), metricsKeys())
}

func catalogURIDoc() string {
	var sentences []string
	for _, kind := range registry.Types() {
		sentences = append(sentences, kind.URI.Doc)
	}
	return strings.Join(sentences, " ")
}

func catalogKeys() []*key {
	return []*key{
		{name: "catalog.type", doc: "Catalog type.", def: rest.Name, defDoc: "inferred from the URI", enum: registry.Names(),
			unsupported: map[string]string{"hadoop": noCompareAndSwapReason}},
		{name: "catalog.name", doc: "Catalog name. It selects one of PyIceberg's catalogs. A SQL catalog stores its tables under this name.",
			defDoc: "the default or only catalog"},
		{name: "catalog.uri", isList: true, doc: catalogURIDoc()},
		{name: "catalog.warehouse", doc: "Warehouse name or location. For Glue, a catalog ID such as a 12-digit account ID; if empty or a location, the credentials' account is used."},
		{name: "catalog.credential", doc: "OAuth2 client credentials, client_id:client_secret."},
		{name: "catalog.token", doc: "Bearer token. If the catalog rejects it, its file is read again."},
		{name: "catalog.oauth2_server_uri", doc: "OAuth2 token endpoint for catalog.credential.", validate: checkTokenURL,
			defDoc: "the catalog's own /v1/oauth/tokens"},
		{name: "catalog.scope", doc: "OAuth2 scope for catalog.credential.", defDoc: "catalog"},
		{name: "catalog.properties", doc: "Additional properties, passed to the catalog unchanged. Secrets are redacted in output."},
		{name: "catalog.sigv4", doc: "Sign requests to a REST catalog with AWS Signature Version 4.",
			def: "false"},
		{name: "catalog.signing_name", doc: "Service name in the signature: s3tables, glue, execute-api.", defDoc: "execute-api"},
		{name: "catalog.signing_region", doc: "Region in the signature; also the region of a Glue catalog.", standardEnv: awsRegionNames(),
			useStandardEnv: hasAWSCatalog,
			defDoc:         "storage.s3.region, then the AWS SDK's default"},
		{name: "catalog.timeout", doc: "Timeout for each catalog request, including fetching a token.",
			def: "60s", low: "1s", high: "10m"},
		{name: "catalog.ca_cert", doc: "PEM file with the certificate authority of the catalog and its token server. AWS_CA_BUNDLE applies only to Glue and with sigv4.",
			defDoc: "system certificates", standardEnv: []string{"AWS_CA_BUNDLE"}, useStandardEnv: hasAWSCatalog},
		{name: "catalog.client_cert", doc: "PEM file with the client certificate for a REST catalog and its token server (mutual TLS)."},
		{name: "catalog.client_key", doc: "PEM file with the unencrypted private key of catalog.client_cert.", defDoc: "the file of catalog.client_cert"},
	}
}

func sparkKeys() []*key {
	return []*key{
		{name: keySparkRemote, doc: "Spark Connect URL, such as sc://host:15002/;use_ssl=true.", validate: checkSparkRemote,
			standardEnv: []string{"SPARK_REMOTE"}, passwordAdvice: "COMPACTOR_SPARK_TOKEN"},
		{name: "spark.token", doc: "Token for Spark Connect.", standardEnv: []string{"SPARK_CONNECT_AUTHENTICATE_TOKEN"}},
		{name: "spark.command", doc: "Command that runs compactor work on the executors. Its configuration must be available there.",
			def: "compactor work --memory 1GiB"},
		{name: "spark.timeout", doc: "Timeout for rewriting one file group on an executor. A group that times out is left unchanged.",
			def: "1h", low: "1s", high: "23h"},
	}
}

func metricsKeys() []*key {
	return []*key{
		{name: "metrics.textfile", doc: "File for the Prometheus node exporter's textfile collector, replaced after each run."},
		{name: "metrics.pushgateway", doc: "URL of a Prometheus Pushgateway that receives metrics after each run.",
			validate: checkURL},
		{name: "metrics.job", doc: "Pushgateway job name. Use a different name for each maintenance schedule, because a run replaces the job's metrics.",
			def: "compactor"},
	}
}

func hasAWSCatalog(c *Config) bool { return c.Catalog.SigV4 || c.Catalog.Type == glue.Name }

// awsRegionNames returns the AWS region variables in the AWS SDK's order of precedence.
func awsRegionNames() []string { return []string{"AWS_REGION", "AWS_DEFAULT_REGION"} }

func s3Keys() []*key {
	return []*key{
		{name: keyS3Endpoint, doc: "URL of an S3-compatible object store, including http:// or https://.",
			defDoc: "AWS", validate: checkURL,
			standardEnv: []string{"AWS_ENDPOINT_URL_S3", "AWS_ENDPOINT_URL"}},
		{name: keyS3Region, doc: "Region to use until the store reports a bucket's own.", defDoc: "the catalog's, then the AWS SDK's default, then us-east-1",
			standardEnv: awsRegionNames()},
		{name: keyS3AccessKeyID, doc: "Access key ID. Together with the secret key, it replaces the AWS SDK's default credential chain.",
			standardEnv: []string{"AWS_ACCESS_KEY_ID"}},
		{name: keyS3SecretKey, doc: "Secret access key.", standardEnv: []string{"AWS_SECRET_ACCESS_KEY"}},
		{name: keyS3SessionToken, doc: "Session token for temporary credentials.", standardEnv: []string{"AWS_SESSION_TOKEN"}},
		{name: keyS3Profile, doc: "Profile in the AWS configuration files.", standardEnv: []string{"AWS_PROFILE"}},
		{name: "storage.s3.url_style", doc: "Path-style or virtual-hosted-style addressing.", enum: []string{urlStylePath, "vhost"},
			defDoc: "path with an endpoint, otherwise vhost"},
		{name: "storage.s3.ca_cert", doc: "PEM file with the certificate authority of the store and of the servers that issue its credentials. It also applies to Azure and Google Cloud Storage.", defDoc: "AWS_CA_BUNDLE and the system certificates"},
		{name: "storage.s3.gcs_interop", doc: "Check uploads with MD5, as Google's S3-compatible API requires.",
			defDoc: "true for Google endpoints"},
		{name: "storage.s3.max_retries", doc: "Maximum number of retries per request. Unless it is 0, throttled requests are retried for about a minute.", def: "5", low: "0", high: "20"},
		{name: "storage.s3.version_retention", doc: "How long a versioned bucket keeps noncurrent versions. It applies if the bucket's lifecycle rules cannot be read, and saves the copies to the trash if it covers the grace period.",
			low: "1s", high: "36500d", zeroDoc: "unknown"},
	}
}

func azureKeys() []*key {
	return []*key{
		{name: "storage.azure.connection_string", doc: "Connection string with AccountName and AccountKey."},
		{name: "storage.azure.account_name", doc: "Storage account."},
		{name: "storage.azure.account_key", doc: "Shared key of the storage account."},
		{name: "storage.azure.sas_token", doc: "Shared access signature."},
		{name: "storage.azure.endpoint", doc: "URL of the object store.", defDoc: "Azure", validate: checkURL},
		{name: "storage.azure.managed_identity", doc: "Use the managed identity of the machine.", def: "false"},
		{name: "storage.azure.client_id", doc: "Client ID of a user-assigned managed identity."},
	}
}

func gcsKeys() []*key {
	return []*key{
		{name: "storage.gcs.endpoint", doc: "URL of the object store.", defDoc: "Google Cloud", validate: checkURL},
		{name: "storage.gcs.credentials_file", doc: "JSON key of a service account.", defDoc: "the default chain"},
		{name: "storage.gcs.no_auth", doc: "Send no credentials, for emulators.", def: "false"},
		{name: "storage.override_delete_disabled", def: "false", doc: "Delete files even if the catalog sets s3.delete-enabled=false."},
	}
}

func claimKeys() []*key {
	return []*key{
		{name: keyClaimMode, doc: "Locking mechanism. auto selects coldfront or bakery, whichever is installed in the database, advisory on plain PostgreSQL, and none if there are no claim settings.",
			def: modeAuto, enum: []string{modeAuto, modeColdFront, "bakery", "advisory", modeFile, modeNone}},
		{name: keyClaimRealm, doc: "Prefix of every table's lock key. All writers of a table must use the same realm. The default is normalized, for example by removing a trailing slash.",
			validate: checkRealm,
			defDoc:   "catalog.warehouse; without a warehouse, an explicit catalog.name"},
		{name: keyClaimPostgres, doc: "PostgreSQL connection string for claims. It may contain a password only if it comes from the environment or a secret file.",
			defDoc: "from PGHOST and related variables", passwordAdvice: "PGPASSWORD, use a password file"},
		{name: keyClaimDir, doc: "Directory for lock files. Required in file mode."},
		{name: "claim.pooler", doc: "Whether to reject a connection pooler or allow it. Use session only if the pooler is in session mode.",
			def: "reject", enum: []string{"reject", "session"}},
		{name: "claim.dead_peer", doc: "Bakery mode: policy for skipping an unresponsive peer.", def: "quorum", enum: []string{"quorum", "wait", "escape"}},
		{name: "claim.window", doc: "Bakery mode: time without a heartbeat after which a peer may be skipped. The lease and the commit timeout are half of this value. " +
			"claim install stores it in the mesh, and other commands reject a different value. A new mesh has 20s.",
			def: "0", low: "2s", high: "10m", zeroDoc: "use the mesh's window"},
		{name: "claim.timeout", doc: "How long to wait for a claim.", def: "10m", low: "1ms", high: "7d", zeroDoc: "wait forever"},
		{name: "claim.max_hold", doc: "How long to hold the claim before yielding it to a waiting writer, which then waits at most for one more commit. A compaction commits at about 20 times this interval. " +
			"In coldfront mode, a round that is still working yields at once, whatever this value is.",
			def: "15s", low: "1ms", high: "1d",
			zeroDoc: "no limit"},
		{name: "claim.max_rounds", doc: "Maximum number of rounds per step, not counting rewrites that other writers invalidate. Remaining work is reported.",
			def: "0", low: "1", high: "100000", zeroDoc: "no limit"},
		{name: "claim.commit_retry_timeout", doc: "How long to retry conflicting, throttled or invalidated work without progress.", def: "1m", low: "1ms", high: "1d"},
	}
}

// policyKeys returns the keys of a policy without the "defaults." prefix.
func policyKeys() []*key {
	branch := &key{name: keyBranch, doc: "Branch to compact, inspect and rewrite the manifests of. The other steps ignore it.", def: "main"}
	external := &key{name: keyExternal, def: "false", doc: "Maintain a table although its location holds a Delta Lake, Hudi or Paimon table, " +
		"or a version-hint.text file, or although its writer keeps its own list of files. If that system is still in use, it can lose data."}
	bookmarks := &key{name: keyBookmarks, isList: true, defDoc: "none", validate: checkBookmarkKeys,
		doc: "Snapshot summary keys, such as \"watermark, batch-id\", in which your own jobs record their progress. Expiration repeats such a key in an empty snapshot " +
			"before its last snapshot expires, so that a job finds it however long it pauses. Unlike other settings, the lists from the defaults, matching entries and the table property add up."}
	return slices.Concat([]*key{branch, external, bookmarks}, compactKeys(), manifestsKeys(), statisticsKeys(), expireKeys(), orphansKeys())
}

func manifestsKeys() []*key {
	return []*key{
		{name: "manifests.enabled", doc: "Rewrite manifests in compactor run.", def: "true"},
		{name: "manifests.target_size", doc: "Target size of rewritten manifests.", def: "8MiB", low: "1KiB", high: "1GiB",
			properties: []string{"commit.manifest.target-size-bytes"}},
		{name: "manifests.where", doc: "Merge only manifests whose files may contain rows matching this filter. The syntax is that of compact.where.",
			defDoc: "all manifests"},
	}
}

func statisticsKeys() []*key {
	return []*key{
		{name: "statistics.enabled", doc: "Compute table and partition statistics in compactor run.", def: "false"},
		{name: "statistics.columns", isList: true, doc: "Columns for which to count distinct values, such as \"region, customer\". Quote names as in compact.sort_order.",
			defDoc: "all top-level columns of primitive types"},
		{name: "statistics.partitions", doc: "Also write partition statistics. Disable this if the catalog rejects them.",
			def: "true"},
	}
}

func orphansKeys() []*key {
	return []*key{
		{name: "orphans.enabled", doc: "Delete orphan files in compactor run.", def: "false"},
		{name: "orphans.older_than", doc: "Minimum age of an orphan file, measured by the object store's clock.",
			def: "72h",
			low: "24h", high: "36500d", lowReason: minOrphanAgeReason},
		{name: "orphans.max_ratio", doc: "Stop if more than this ratio of the listed files appear to be orphans. The check starts at 100 orphans.",
			def: "0", low: "0.0001", high: "1", zeroDoc: "no limit with the trash, otherwise 0.5"},
		{name: keyGracePeriod, doc: "How long removed files stay in the table's trash, from which compactor restore puts them back. Files keep the period that they were trashed with.",
			def: "7d", low: "1s", high: "36500d", zeroDoc: "delete files at once"},
		{name: "orphans.trash_dropped_tables", doc: "Move to the trash the files of tables that had the same location and are no longer in the catalog.",
			def: "false", operatorOnly: true},
	}
}

// keyGracePeriod also applies to an expiration that uses the trash.
const keyGracePeriod = "orphans.grace_period"

func compactKeys() []*key {
	return []*key{
		{name: "compact.enabled", doc: "Compact data files in compactor run.", def: "true"},
		{name: keyTargetFileSize, doc: "Target size of rewritten data files.", def: "512MiB", low: "1KiB", high: "64GiB",
			properties: []string{"write.target-file-size-bytes"}},
		{name: keyMinFileSize, doc: "Files below this size are candidates for compaction.", def: "0", low: "1", high: "64GiB", zeroDoc: "75% of the target, if scans gain"},
		{name: keyMaxFileSize, doc: "Files above this size are candidates for compaction.", def: "0", low: "1", high: "256GiB", zeroDoc: "180% of the target, if files are resized on request"},
		{name: "compact.min_input_files", doc: "Rewrite a group with at least this many candidate files, regardless of its size. A value below the default also merges medium files. As in Spark, 1 has the same effect as 2.",
			def: "5", low: "1", high: "100000"},
		{name: "compact.delete_file_threshold", doc: "A data file with at least this many delete files is a candidate.",
			def: "0", low: "1", high: "1000000",
			zeroDoc: "20 to 1000 equality delete files, unless they are converted"},
		{name: "compact.delete_ratio_threshold", doc: "This ratio of deleted rows makes a data file a candidate. Unless the value is above the default, 9% are enough in a quiet partition, and as little as 2% in an old file. Without rewrite_deletes, an equality delete record counts as one row of the data it applies to.",
			def: "0.3", low: "0.0001", high: "1"},
		{name: "compact.apply_deletes_every", doc: "Once in this period, compactor run rewrites every data file that has deletes, so that the deleted rows can leave storage. If that is overdue by another period, compactor check fails.",
			def: "0", low: "1h", high: "36500d", zeroDoc: "disabled"},
		{name: "compact.rewrite_deletes", doc: "Convert equality deletes to position deletes, or to deletion vectors in format v3. A scan of over 200 million rows waits up to 19 hours for enough of them. A table that Apache Beam writes to is converted only if this key is set.",
			def: "true"},
		{name: keyMaxGroupSize, doc: "Maximum input size of a file group. Unless claim.max_hold is 0, bin-packed groups are also limited to twice the target size, and sorted groups by the available time and temporary space.",
			def: "100GiB", low: "1KiB", high: "1TiB"},
		{name: "compact.where", doc: "Rewrite only files whose partition and column bounds may match this Spark SQL filter, such as \"day >= '2026-12-01' and region in ('eu', 'us')\" or \"ts >= now() - 3d\".",
			defDoc: "all files"},
		{name: "compact.min_partition_idle", doc: "Skip partitions that received files within this period, so that active partitions are not rewritten repeatedly.",
			def: "0", zeroDoc: "disabled"},
		{name: keyActivePartition, doc: "Compact an active partition anyway once it has this many small files.",
			def: "0", low: "1", high: "1000000", zeroDoc: "disabled"},
		{name: "compact.max_files_to_rewrite", doc: "Rewrite at most this many data files in one plan.", def: "0", low: "1", high: "100000000", zeroDoc: "no limit"},
		{name: "compact.rewrite_job_order", doc: "Order in which file groups are rewritten: most small files first, or by size or file count.",
			def: "small-files", enum: []string{"small-files", "bytes-asc", "bytes-desc", "files-asc", "files-desc"}},
		{name: keyStrategy, doc: "Rewrite strategy. binpack preserves row order, sort uses sort_order or the table's sort order, and zorder and hilbert cluster rows by cluster_by. auto follows the table's sort order, or else the order that the data has.",
			def: "auto", enum: []string{"auto", "binpack", "sort", "zorder", "hilbert"}},
		{name: keySortOrder, isList: true, doc: "Overrides the table's sort order. Lists columns or transforms with an optional direction and null order, such as \"region, ts desc nulls last, bucket(16, id)\". Quote special names with double quotes or backticks.",
			defDoc: "the table's sort order"},
		{name: keyClusterBy, isList: true, doc: "Columns to cluster by instead of sorting, such as \"region, ts, customer\". Rows follow a space-filling curve, so a filter on any of these columns reads less data.",
			defDoc: "rows are not clustered"},
		{name: "compact.max_overlap", doc: "In a sorted or clustered table, rewrite files of any size where more than this many key ranges overlap. The work depends on the amount of new data, not on the table's size.",
			def: "6", low: "2", high: "10000", zeroDoc: "disabled"},
		{name: "compact.recompress", doc: "Recompress copied pages if the table specifies a compression level, and use no server-side copies.",
			def: "false"},
		{name: "compact.server_side_copy", doc: "Copy unchanged row groups within the object store instead of downloading them. auto copies well-sized row groups without wasted space, and always copies every eligible row group.",
			def: "auto", enum: []string{"auto", "always", "never"}},
		{name: "compact.claim_scope", doc: "work holds the claim during the rewrite and the commit. commit rewrites without blocking writers, and leaves concurrently changed files for the next run.",
			def: "work", enum: []string{"work", "commit"}},
	}
}

func expireKeys() []*key {
	return []*key{
		{name: "expire.enabled", doc: "Expire snapshots in compactor run.", def: "false"},
		{name: "expire.older_than", doc: "Snapshots older than this expire, unless they were still current during this period.",
			def: "5d", low: "1s", high: "36500d", zeroDoc: "no minimum age",
			properties: []string{"history.expire.max-snapshot-age-ms", "max-snapshot-age-ms"}, unit: "ms"},
		{name: "expire.retain_last", doc: "Number of snapshots to retain on each branch regardless of age.",
			def: "1", low: "1", high: "2147483647",
			zeroDoc:    "same as 1",
			properties: []string{"history.expire.min-snapshots-to-keep", "min-snapshots-to-keep"}},
		{name: "expire.stream_max_age", doc: "How long expiration retains the last commit of a stopped streaming writer, such as Flink, Kafka Connect or Spark, and all later snapshots. Afterward, only its bookmark stays. For this long, compaction also keeps files in the partition spec that the writer upserts with. Below 30d, the value also limits how long orphan removal keeps the writer's uncommitted files.",
			def: "30d", low: "1s", high: "36500d", zeroDoc: "streams are not protected"},
		{name: "expire.harmless_summary_keys", isList: true, doc: "Snapshot summary keys, such as \"ticket, author\", in which no writer records its progress. Expiration retains no snapshots for them, and compactor's snapshots do not repeat them. Keys of Flink, Kafka Connect and Spark streaming have no effect here.",
			defDoc: "every unknown key counts as a streaming writer"},
		{name: "expire.allow_flink_v3_upsert", doc: "Expire snapshots of a format v3 table that Flink upserts into. With Iceberg 1.11 and 1.12, this stops the Flink job permanently.",
			def: "false"},
		{name: "expire.keep_files", doc: "Expire metadata only and leave the files to a later orphan removal.",
			def: "false"},
		{name: "expire.use_trash", doc: "Move the files of expired snapshots to the trash for orphans.grace_period, instead of deleting them at once. Where no trash is possible, the default deletes them, and an explicit true fails.",
			def: "true"},
		{name: "expire.locations", isList: true, doc: "Locations outside the table's directory, such as \"s3://landing/orders, s3://old/orders\", in which its files may be deleted and restored, and compacted even if the location is another table's. Orphan removal searches them only where they include the table's location.",
			defDoc: "external files are kept and reported", operatorOnly: true, validate: func(raw string) error { _, err := ParseLocations(raw); return err }},
		{name: "expire.clean_expired_metadata", doc: "Also remove unused schemas and partition specs.", def: "false"},
	}
}
