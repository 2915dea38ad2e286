package main

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/internal/config"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/progress"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/pkg/claim"
	"compactor/pkg/maintenance"
)

func compactCommand(env environment) *cli.Command {
	return tableCommand(env, &cli.Command{
		Name:    "compact",
		Aliases: []string{"rewrite-data-files"},
		Flags:   slices.Concat(compactFlags(), shardFlags(), buildFlags(sparkFlags(), distributedCategory)),
	}, compactStep())
}

func compactFlags() []cli.Flag {
	return append(compactPolicyFlags(),
		rewriteAllFlag(),
		&cli.BoolFlag{Name: "rewrite-deletes", Usage: "convert equality deletes to position deletes (deletion vectors in format v3)", Category: inputCategory},
		verifyFlag(),
		dryRunFlag(),
	)
}

func rewriteAllFlag() cli.Flag {
	return &cli.BoolFlag{Name: "rewrite-all", Usage: "rewrite all data files regardless of size", Category: inputCategory}
}

func verifyFlag() cli.Flag {
	return &cli.BoolFlag{Name: "verify", Usage: "before committing, compare all input and output rows, and check the metadata of the outputs"}
}

const distributedCategory = "Distributed compaction:"

func shardFlags() []cli.Flag {
	return []cli.Flag{
		&cli.StringFlag{Name: "shard", Usage: "run as shard `I/N`, counting from 0; shard 0 also plans and commits", Category: distributedCategory},
		&cli.StringFlag{Name: "shard-run-id", Usage: "`ID` shared by all shards; use a new ID for each run", Category: distributedCategory},
		&cli.DurationFlag{Name: "shard-timeout", Usage: "wait at most `DURATION` for the other shards", Value: time.Hour, Category: distributedCategory},
	}
}

var shardRunIDPattern = regexp.MustCompile(`^[A-Za-z0-9][A-Za-z0-9._-]*$`)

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

	switch {
	case errors.Join(errs[:]...) != nil || s.Index < 0 || s.Index >= s.Count:
		return nil, outcome.Usagef("--shard %q: expected I/N, such as 0/4 to 3/4 for four processes", c.String("shard"))
	case !shardRunIDPattern.MatchString(s.Run):
		return nil, outcome.Usagef("--shard-run-id %q: use letters, digits, '.', '_' and '-', and the same ID for all shards", s.Run)
	case c.Args().Len() != 1:
		return nil, outcome.Usagef("--shard requires exactly one TABLE, got %d", c.Args().Len())
	}
	return &s, nil
}

// compactOptions converts the table's policy and the flags.
func compactOptions(c *cli.Context, tgt target) maintenance.CompactOptions {
	s, p := tgt.session, tgt.Policy.Compact
	return maintenance.CompactOptions{
		TargetFileSize: int64(p.TargetFileSize), MinFileSize: int64(p.MinFileSize), MaxFileSize: int64(p.MaxFileSize), MinInputFiles: p.MinInputFiles,
		DeleteFileThreshold: p.DeleteFileThreshold, DeleteRatioThreshold: p.DeleteRatioThreshold, MaxOverlap: p.MaxOverlap,
		RewriteAll: boolFlag(c, "rewrite-all"), RewriteDeletes: p.RewriteDeletes || boolFlag(c, "rewrite-deletes"),

		Where: p.Where, MinPartitionIdle: time.Duration(p.MinPartitionIdle), ActivePartitionThreshold: p.ActivePartitionThreshold,
		StreamMaxAge: streamMaxAge(tgt.Policy.Expire), MaxFiles: p.MaxFilesToRewrite, MaxGroupBytes: int64(p.MaxFileGroupSize), JobOrder: p.RewriteJobOrder,

		Strategy: p.Strategy, SortBy: p.SortOrder, ClusterBy: p.ClusterBy,
		Recompress: p.Recompress, ServerSideCopy: p.ServerSideCopy, Verify: boolFlag(c, "verify"),

		ClaimOnlyCommits: p.ClaimScope == claimScopeCommit, LockingDisabled: claim.Mode(s.cfg.Claim.Mode) == claim.ModeNone, Resources: s.resources(),
		DryRun: tgt.DryRun, ManifestsOnly: tgt.ManifestsOnly,
	}
}

func compactStep() stepKind {
	return stepKind{
		Step: runner.Step{
			Name: result.StepCompact, FollowsBranch: true, TakesTurns: true,
			Enabled: func(p *config.Policy) *bool { return &p.Compact.Enabled },
		},
		keyFlags: compactKeyFlags, parse: parseCompact,
	}
}

func parseCompact(c *cli.Context) (stepFunc, error) {
	shard, err := parseShard(c)
	if err != nil {
		return nil, err
	}

	strategy, _ := stringFlag(c, "strategy")
	sortBy, hasSortOrder := stringFlag(c, "sort-order")
	clusterBy, hasClusterBy := stringFlag(c, "cluster-by")
	_, onSpark := stringFlag(c, sparkRemoteFlag)
	_, command := stringFlag(c, "spark-command")
	switch {
	case command && !onSpark:
		return nil, outcome.Usagef("--spark-command requires --spark-remote")
	case onSpark && shard != nil:
		return nil, outcome.Usagef("--spark-remote cannot be combined with --shard: Spark distributes the file groups")
	case hasSortOrder && strategy == sortorder.StrategyBinpack:
		return nil, outcome.Usagef("--sort-order %q cannot be combined with --strategy binpack, which does not reorder rows", sortBy)
	case hasClusterBy && (hasSortOrder || strategy == sortorder.StrategyBinpack || strategy == sortorder.StrategySort):
		return nil, outcome.Usagef("--cluster-by %q cannot be combined with --sort-order, --strategy binpack or --strategy sort", clusterBy)
	}

	return func(ctx context.Context, tgt target) (result.Step, error) {
		s := tgt.session
		bars := &groupProgress{sink: s.progress, table: tgt.Name, open: map[string]*progress.Task{}}
		defer bars.done()

		o := compactOptions(c, tgt)
		o.Distributed = onSpark || shard != nil
		tgt.ignoreDeadline, o.Progress = o.Distributed, bars.update
		if o.RewriteAll || o.MaxFiles > 0 || s.cfg.Claim.MaxRounds > 0 {
			tgt.Target = tgt.WithoutTurn() // A resumed compaction would repeat its work or exceed these limits.
		}
		if s.budget.HasDeadline() {
			o.Resources.TimeLeft = tgt.TimeLeft
		}

		switch {
		case tgt.DryRun:
		case onSpark:
			return compactOnExecutors(ctx, tgt, o)
		case shard != nil:
			return tgt.maintainer().CompactShard(ctx, tgt.Table, o, *shard)
		}
		return tgt.maintainer().Compact(ctx, tgt.Table, o)
	}, nil
}

// claimScopeCommit is the value of compact.claim_scope that rewrites files without the claim.
const claimScopeCommit = "commit"
