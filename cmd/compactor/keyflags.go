package main

import (
	"slices"
	"strings"

	"github.com/dustin/go-humanize/english"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog/registry"
	"compactor/internal/config"
)

// keyFlag is a flag that sets a configuration key. The key defines its default and valid values.
type keyFlag struct{ flag, key, usage string }

func catalogFlags() []keyFlag {
	return []keyFlag{
		{"catalog-type", "catalog.type", "catalog `TYPE`: " + english.WordSeries(registry.Names(), "or")},
		{"catalog-uri", "catalog.uri", "catalog `URI`"},
		{"catalog", "catalog.name", "`NAME` of a catalog in PyIceberg's configuration or in a SQL database"},
		{"warehouse", "catalog.warehouse", "warehouse `NAME` or location"},
		{"s3-endpoint", "storage.s3.endpoint", "S3 endpoint `URL`"},
		{"s3-region", "storage.s3.region", "S3 `REGION`"},
		{"s3-url-style", "storage.s3.url_style", "S3 addressing `STYLE`: path or vhost"},
	}
}

func claimFlags() []keyFlag {
	return []keyFlag{
		{"claim-mode", "claim.mode", "claim `MODE`: auto, coldfront, bakery, advisory, file or none"},
		{"claim-realm", "claim.realm", "`PREFIX` of the lock key; all writers of a table must use the same prefix"},
		{"claim-dir", "claim.dir", "keep lock files in `DIR` (file mode)"},
		{"claim-pooler", "claim.pooler", "connection pooler `POLICY`: reject, or session to allow session pooling"},
		{"claim-timeout", "claim.timeout", "wait at most `DURATION` for the claim; 0 waits forever"},
		{"max-hold", "claim.max_hold", "yield the claim to a waiting writer after `DURATION`; 0 holds it for the whole step"},
		{"max-rounds", "claim.max_rounds", "run at most `N` rounds per step"},
		{"commit-retry-timeout", "claim.commit_retry_timeout", "stop retrying a conflicting commit after `DURATION`"},
	}
}

func compactKeyFlags() []keyFlag {
	return slices.Concat(inputKeyFlags(), layoutKeyFlags(), executionKeyFlags())
}

// Help sections of the compaction flags.
const (
	inputCategory     = "File selection:"
	layoutCategory    = "Output layout:"
	executionCategory = "Execution:"
)

// compactPolicyFlags returns the flags for compactKeyFlags, grouped into help sections.
func compactPolicyFlags() []cli.Flag {
	return slices.Concat(
		buildFlags(layoutKeyFlags(), layoutCategory),
		buildFlags(inputKeyFlags(), inputCategory),
		buildFlags(executionKeyFlags(), executionCategory),
	)
}

func inputKeyFlags() []keyFlag {
	return []keyFlag{
		branchFlag(),
		{"where", "defaults.compact.where", "rewrite only files that may contain rows matching `FILTER`, such as \"ts >= now() - 3d\""},
		{"min-file-size", "defaults.compact.min_file_size", "rewrite files smaller than `SIZE`"},
		{"max-file-size", "defaults.compact.max_file_size", "rewrite files larger than `SIZE`"},
		{"min-input-files", "defaults.compact.min_input_files", "rewrite any file group with at least `N` files"},
		{"delete-file-threshold", "defaults.compact.delete_file_threshold", "rewrite a file with at least `N` delete files"},
		{"delete-ratio-threshold", "defaults.compact.delete_ratio_threshold", "rewrite a file when at least this `RATIO` of its rows is deleted"},
		{"max-overlap", "defaults.compact.max_overlap", "in a sorted or clustered table, rewrite files where more than `N` key ranges overlap"},
		{"min-partition-idle", "defaults.compact.min_partition_idle", "skip partitions that were written to in the last `DURATION`"},
		{"active-partition-threshold", "defaults.compact.active_partition_threshold", "compact an active partition anyway once it has `N` small files"},
		{"max-files-to-rewrite", "defaults.compact.max_files_to_rewrite", "rewrite at most `N` data files"},
	}
}

func layoutKeyFlags() []keyFlag {
	return []keyFlag{
		{"target-file-size", "defaults.compact.target_file_size", "write files of about `SIZE`"},
		{"strategy", "defaults.compact.strategy", "rewrite `STRATEGY`: binpack, sort, zorder, hilbert, or auto, which sorts if the table has a sort order"},
		{"sort-order", "defaults.compact.sort_order", "sort by `KEYS`, such as \"region, ts desc nulls last, bucket(16, id)\""},
		{"cluster-by", "defaults.compact.cluster_by", "cluster rows by `COLUMNS` along a Z-order or Hilbert curve"},
		{"stream-max-age", "defaults.expire.stream_max_age", "protect a streaming writer, including the partition spec of its upserts, for `DURATION` after its last commit; 0 disables this in every step"},
		{"recompress", "defaults.compact.recompress", "recompress copied pages if the table specifies another codec or a compression level"},
	}
}

func executionKeyFlags() []keyFlag {
	return []keyFlag{
		{"rewrite-job-order", "defaults.compact.rewrite_job_order", "`ORDER` of file groups: small-files, bytes-asc, bytes-desc, files-asc or files-desc"},
		{"max-file-group-size", "defaults.compact.max_file_group_size", "read at most `SIZE` per file group; unless --max-hold is 0, groups may be smaller"},
		{"server-side-copy", "defaults.compact.server_side_copy", "`WHEN` to copy unchanged row groups within the object store: auto, always or never"},
		{"claim-scope", "defaults.compact.claim_scope", "`SCOPE` of the claim: work covers the rewrite and the commit; commit covers only the commit"},
	}
}

func manifestsKeyFlags() []keyFlag {
	return []keyFlag{
		branchFlag(),
		{"target-size", "defaults.manifests.target_size", "write manifests of about `SIZE`"},
		{"where", "defaults.manifests.where", "merge only manifests whose files may contain rows matching `FILTER`"},
	}
}

func statisticsKeyFlags() []keyFlag {
	return []keyFlag{
		{"columns", "defaults.statistics.columns", "count distinct values of these `COLUMNS`, such as \"region, customer\""},
		{"partitions", "defaults.statistics.partitions", "also write partition statistics; disable with --partitions=false"},
	}
}

func expireKeyFlags() []keyFlag {
	return []keyFlag{
		{olderThanFlag, "defaults.expire.older_than", "expire snapshots older than `AGE`, a duration or a timestamp"},
		{"retain-last", "defaults.expire.retain_last", "keep the newest `N` snapshots of each branch regardless of age"},
		{"stream-max-age", "defaults.expire.stream_max_age", "keep a streaming writer restorable for `DURATION` after its last commit; 0 disables this"},
		{"allow-flink-v3-upsert", "defaults.expire.allow_flink_v3_upsert", "expire snapshots of a format v3 table that Flink upserts into; with Iceberg 1.11 and 1.12, this stops the Flink job permanently"},
		{"keep-files", "defaults.expire.keep_files", "expire snapshots without deleting files"},
		{"use-trash", "defaults.expire.use_trash", "move the files to the trash instead of deleting them at once"},
		{"clean-expired-metadata", "defaults.expire.clean_expired_metadata", "also remove unused schemas and partition specs"},
		overrideDeleteDisabledFlag(),
	}
}

// repairKeyFlags returns the flags of expiration that can end a refusal of --expire-broken.
func repairKeyFlags() []keyFlag {
	return slices.DeleteFunc(expireKeyFlags(), func(f keyFlag) bool { return f.flag != "stream-max-age" && f.flag != "allow-flink-v3-upsert" })
}

func orphanKeyFlags() []keyFlag {
	return []keyFlag{
		{"stream-max-age", "defaults.expire.stream_max_age", "keep files that a streaming writer may still commit for `DURATION`; 0 disables this"},
		{"grace-period", "defaults.orphans.grace_period", "keep removed files in the trash for `DURATION`; 0 deletes them at once and empties the trash"},
		{"max-orphan-ratio", "defaults.orphans.max_ratio", "stop if more than this `RATIO` of a location's files are orphans; ignored below 100 orphans"},
		overrideDeleteDisabledFlag(),
	}
}

// overrideDeleteDisabledFlag returns the flag shared by the steps that delete table files.
func overrideDeleteDisabledFlag() keyFlag {
	return keyFlag{"override-delete-disabled", "storage.override_delete_disabled", "delete files even if the catalog sets s3.delete-enabled=false"}
}

// externalKeyFlags returns the flags of every command that changes a table.
func externalKeyFlags() []keyFlag {
	return []keyFlag{{"allow-externally-managed", "defaults.allow_externally_managed",
		"maintain a table although Delta Lake, Hudi, Paimon or readers of version-hint.text may use its files"}}
}

// flagSetting is the value that a flag gives to a configuration key.
type flagSetting struct{ Flag, Key, Value string }

// flagSettings returns the values of the flags in defs that are set.
func flagSettings(c *cli.Context, defs []keyFlag) (settings []flagSetting, err error) {
	for _, def := range defs {
		raw, set := stringFlag(c, def.flag)
		if set && raw == "" {
			return nil, emptyFlagError(def.flag)
		}
		if set {
			settings = append(settings, flagSetting{Flag: def.flag, Key: def.key, Value: raw})
		}
	}
	return settings, nil
}

// withoutFlag removes a flag whose present value has a meaning only on the command line.
func withoutFlag(defs []keyFlag, name string) []keyFlag {
	return slices.DeleteFunc(defs, func(def keyFlag) bool { return def.flag == name })
}

func buildFlags(defs []keyFlag, category string) []cli.Flag {
	out := make([]cli.Flag, 0, len(defs))
	for _, d := range defs {
		if slices.Contains(config.AllowedValues(d.key), "true") {
			out = append(out, &cli.BoolFlag{Name: d.flag, Usage: d.usage, Category: category, DefaultText: config.Default(d.key)})
			continue
		}

		flag := &cli.StringFlag{Name: d.flag, Usage: d.usage, Category: category, DefaultText: config.Default(d.key)}
		if strings.HasPrefix(d.key, "defaults.compact.") && strings.HasSuffix(d.flag, "-size") {
			flag.Aliases = []string{d.flag + "-bytes"} // Spark's name for the option.
		}
		out = append(out, flag)
	}
	return out
}

func branchFlag() keyFlag {
	return keyFlag{"branch", "defaults.branch", "work on the data files and manifests of branch `NAME`"}
}
