package maintenance

import (
	"context"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/action"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/distributed"
)

// CompactOptions configures [Maintainer.Compact]. A zero field leaves the choice to the table's policy.
type CompactOptions struct {
	// Branch is the branch to compact. The default is main.
	Branch string `key:"defaults.branch"`
	// Where selects only files that may match a SQL condition, such as "day >= '2025-01-01'".
	Where string `key:"defaults.compact.where"`
	// TargetFileSize is the desired output size in bytes. The default is write.target-file-size-bytes, or 512 MiB.
	TargetFileSize int64 `key:"defaults.compact.target_file_size"`
	// MinFileSize is the size in bytes below which a file is a candidate. The default is 75% of the target.
	MinFileSize int64 `key:"defaults.compact.min_file_size"`
	// MaxFileSize is the size in bytes above which a file is a candidate. The default is 180% of the target.
	MaxFileSize int64 `key:"defaults.compact.max_file_size"`
	// MinInputFiles is the number of candidates that justifies a group of any size. The default is 5.
	MinInputFiles int `key:"defaults.compact.min_input_files"`
	// DeleteRatioThreshold makes a file a candidate once this ratio of its rows is deleted. The default is 0.3.
	DeleteRatioThreshold float64 `key:"defaults.compact.delete_ratio_threshold"`
	// MinPartitionIdle skips partitions that were written to within this duration. The default is disabled.
	MinPartitionIdle time.Duration `key:"defaults.compact.min_partition_idle"`
	// MaxFiles limits the data files that are read. The default is no limit.
	MaxFiles int `key:"defaults.compact.max_files_to_rewrite"`
	// MaxGroupBytes limits the input size of a file group. The default is 100 GiB.
	MaxGroupBytes int64 `key:"defaults.compact.max_file_group_size"`
	// RewriteAll makes every data file a candidate, so repeated calls never converge to a no-op.
	RewriteAll bool
	// RewriteDeletes converts equality deletes to position deletes, or to deletion vectors in format v3. By default, a
	// large table waits for enough of them. True converts them at once, and false never does.
	RewriteDeletes *bool `key:"defaults.compact.rewrite_deletes"`

	// Strategy is "binpack", "sort", "zorder" or "hilbert". The default, "auto", follows the table's sort order.
	Strategy string `key:"defaults.compact.strategy"`
	// SortBy overrides the table's sort order, for example "day, id DESC NULLS LAST".
	SortBy string `key:"defaults.compact.sort_order"`
	// ClusterBy is a comma-separated list of columns to cluster by. It cannot be combined with SortBy.
	ClusterBy string `key:"defaults.compact.cluster_by"`

	// ClaimScope is "work", the default, to hold the claim during the rewrite and the commit. With "commit", writers
	// do not wait for the rewrite, and the groups that they change concurrently are rewritten again or skipped.
	ClaimScope string `key:"defaults.compact.claim_scope"`
	// Verify compares the values of all rows before each commit, in addition to their number. It also checks the
	// bounds, counts, page indexes and Bloom filters of the outputs.
	Verify bool

	// At most one of the remaining fields may be set. Each has the groups rewritten elsewhere, and holds the claim only for the commit.

	// Shard makes this process one of several that divide the groups among themselves.
	Shard *Shard
	// Spark rewrites on the executors of the Spark Connect server that spark.remote names in Config.YAML.
	Spark bool
	// Remote passes the tasks of a round, up to 2,000, to [Maintainer.Work], typically on other machines. It should return the
	// results that it has even if it fails. Its context ends a minute after the deadline, or before results become too old to commit.
	Remote func(context.Context, []Task) ([]TaskResult, error)
}

func (o CompactOptions) build() (runner.Step, error) {
	shard := (*distributed.Shard)(o.Shard)
	if shard != nil {
		if err := shard.Validate(); err != nil {
			return runner.Step{}, err
		}
	}
	step := action.Compact(action.CompactRequest{RewriteAll: o.RewriteAll, Verify: o.Verify, Shard: shard, Spark: o.Spark, Remote: o.Remote})
	return step, atMostOne("CompactOptions: Shard, Spark and Remote", shard != nil, o.Spark, o.Remote != nil)
}

// CompactResult describes a compaction. In a dry run, the counts of files and bytes are those of the plan.
type CompactResult struct {
	Result

	FilesIn, FilesOut  int // data files
	BytesIn, BytesOut  int64
	RowsIn, RowsOut    int64 // they differ by the deletes that were applied
	DeleteFilesRemoved int
	FilesLeft          int      // data files that a limit has left for the next run
	Problems           []string // why files were skipped or groups failed
}

func newCompactResult(s result.Step) CompactResult {
	c := s.Rewritten
	if p := s.Plan; p != nil {
		c = p.Change()
		s.DeletesRemoved = p.DeleteFiles + p.EqualityFiles
	}
	out := CompactResult{
		Result:  newResult(s),
		FilesIn: c.FilesIn, FilesOut: c.FilesOut,
		BytesIn: c.BytesIn, BytesOut: c.BytesOut,
		RowsIn: c.RowsIn, RowsOut: c.RowsOut,
		DeleteFilesRemoved: s.DeletesRemoved,
		FilesLeft:          s.FilesLeft,
	}
	for _, skip := range slices.Concat(s.Skipped, s.Failed) {
		out.Problems = append(out.Problems, skip.Subject+": "+skip.Reason)
	}
	return out
}

// Compact merges a table's small data files, applies deletes and merges delete files. Each round makes one commit, after
// checking that the input rows minus the deleted rows equal the output rows. The replaced files remain until their
// snapshots expire.
//
// The error wraps ErrPartial if some files were skipped or failed, and ErrSkipped if all were skipped.
func (m *Maintainer) Compact(ctx context.Context, ident table.Identifier, o CompactOptions) (CompactResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newCompactResult(rep), err
}
