package main

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/cmd/compactor/internal/session"
	"compactor/internal/config"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/step/distributed"
	"compactor/pkg/maintenance"
)

func compactCommand(env cmdline.Env) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "compact",
		Aliases: []string{"rewrite-data-files"},
		Flags:   slices.Concat(compactFlags(), shardFlags(), cmdline.BuildFlags(sparkFlags(), distributedCategory)),
	}, parseCompact)
}

func compactFlags() []cli.Flag {
	return append(compactPolicyFlags(),
		rewriteAllFlag(),
		verifyFlag(),
		cmdline.DryRunFlag(),
	)
}

func rewriteAllFlag() cli.Flag {
	return &cli.BoolFlag{Name: "rewrite-all", Usage: "rewrite all data files regardless of size", Category: inputCategory}
}

func verifyFlag() cli.Flag {
	return &cli.BoolFlag{Name: "verify", Usage: "also read the sources of server-side copies, files that workers have verified, and every file of a conversion"}
}

const distributedCategory = "Distributed compaction:"

func shardFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "shard", Usage: "run as shard `I/N`, counting from 0; shard 0 also plans and commits", Category: distributedCategory},
		&cli.StringFlag{Name: "shard-run-id", Usage: "`ID` shared by all shards; use a new ID for each run", Category: distributedCategory},
		&cli.DurationFlag{Name: "shard-timeout", Usage: "wait at most `DURATION` for shard 0 to assign more work", Value: distributed.DefaultShardWait, Category: distributedCategory},
	}
}

const (
	sparkRemoteFlag = "spark-remote"
	// configuredRemote is the value of --spark-remote that selects the address in spark.remote.
	configuredRemote = "configured"
)

func sparkFlags() []cmdline.KeyFlag {
	return []cmdline.KeyFlag{
		{Flag: sparkRemoteFlag, Key: "spark.remote", Usage: "rewrite on Spark executors through the Spark Connect `URL`, such as sc://host:15002; \"configured\" uses spark.remote"},
		{Flag: "spark-command", Key: "spark.command", Usage: "`COMMAND` that runs compactor work on the executors"},
	}
}

// parseShard returns the shard assigned to this process, or nil if the compaction is not sharded.
func parseShard(c *cli.Context) (*maintenance.Shard, error) {
	if !c.IsSet("shard") && !c.IsSet("shard-run-id") {
		if c.IsSet("shard-timeout") {
			return nil, outcome.Usagef("--shard-timeout requires --shard")
		}
		return nil, nil
	}

	s := maintenance.Shard{Run: c.String("shard-run-id"), Wait: c.Duration("shard-timeout")}
	index, count, _ := strings.Cut(c.String("shard"), "/")
	var errs [2]error
	s.Index, errs[0] = strconv.Atoi(index)
	s.Count, errs[1] = strconv.Atoi(count)

	if errors.Join(errs[:]...) != nil {
		return nil, outcome.Usagef("--shard %q: expected I/N, such as 0/4 to 3/4 for four processes", c.String("shard"))
	}
	return &s, distributed.Shard(s).Validate()
}

// compactOptions reads the flags that set no key of the policy, and rejects flags that contradict each other.
func compactOptions(c *cli.Context) (o maintenance.CompactOptions, err error) {
	shard, err := parseShard(c)
	if err != nil {
		return o, err
	}

	strategy, _ := cmdline.String(c, "strategy")
	sortBy, hasSortOrder := cmdline.String(c, "sort-order")
	clusterBy, hasClusterBy := cmdline.String(c, "cluster-by")
	_, onSpark := cmdline.String(c, sparkRemoteFlag)
	_, command := cmdline.String(c, "spark-command")
	switch {
	case command && !onSpark:
		return o, outcome.Usagef("--spark-command requires --spark-remote")
	case onSpark && shard != nil:
		return o, outcome.Usagef("--spark-remote cannot be combined with --shard: Spark distributes the file groups")
	case hasSortOrder && strategy == sortorder.StrategyBinpack:
		return o, outcome.Usagef("--sort-order %q cannot be combined with --strategy binpack, which does not reorder rows", sortBy)
	case hasClusterBy && (hasSortOrder || strategy == sortorder.StrategyBinpack || strategy == sortorder.StrategySort):
		return o, outcome.Usagef("--cluster-by %q cannot be combined with --sort-order, --strategy binpack or --strategy sort", clusterBy)
	}

	return maintenance.CompactOptions{
		RewriteAll: cmdline.Bool(c, "rewrite-all"),
		Verify:     cmdline.Bool(c, "verify"),
		Shard:      shard,
		Spark:      onSpark,
	}, nil
}

func parseCompact(c *cli.Context, tables maintenance.Tables) (session.Command, error) {
	o, err := compactOptions(c)
	if err != nil {
		return session.Command{}, err
	}
	keys := append(compactKeyFlags(), sparkFlags()...)
	if c.String(sparkRemoteFlag) == configuredRemote {
		keys = cmdline.WithoutFlag(keys, sparkRemoteFlag)
	}

	j := stepCommand(c, tables, o, keys)
	j.NoMetrics = o.Shard != nil && o.Shard.Index > 0 // Only the shard that commits exports metrics.
	j.Validate = func(cfg *config.Config) error {
		if o.Spark && cfg.Spark.Remote == "" {
			return outcome.Usagef("--spark-remote configured: no address is configured; set spark.remote, or use --spark-remote sc://host:15002")
		}
		return nil
	}
	return j, nil
}
