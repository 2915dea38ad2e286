package rewrite

import (
	"cmp"
	"math"

	"compactor/internal/config"
	"compactor/internal/engine"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

// Options selects the files to rewrite and limits the resources. A zero field leaves the choice to the
// table's policy, which comes from its compactor.* properties, and otherwise uses its default.
type Options struct {
	// TargetFileSize is the desired output size in bytes. The default is the table's write.target-file-size-bytes, or
	// 512 MiB. Files below 75% or above 180% of the target are candidates for rewriting, and so are files with many
	// deletes.
	//
	// If none of TargetFileSize, MinInputFiles, SortBy and ClusterBy is set, files are rewritten for their size only if
	// that lowers the scan cost by about a tenth.
	TargetFileSize int64
	// MinInputFiles is how many candidate files, such as small files, make a partition worth rewriting even if they
	// have few bytes in total. The default is 5.
	MinInputFiles int
	// RewriteAll makes every data file a candidate, whatever its size. Without it, only files that need it are
	// rewritten, for example because they are small or have many deletes. RewriteAll is the only option that moves
	// files into a finer partition spec, such as hour(ts) after day(ts).
	RewriteAll bool
	// Where restricts the plan to the files that may contain rows that match a SQL condition, such as "day >=
	// '2025-01-01'". It selects files and drops no rows: the rows of those files that do not match are rewritten too.
	// By default, all files are considered.
	Where string

	// SortBy is the order in which to sort the rows of the new files, for example "day, id DESC NULLS LAST". By
	// default, the table's sort order applies.
	SortBy string
	// ClusterBy is a comma-separated list of columns by which to cluster the rows along a Hilbert curve instead of
	// sorting them, so that a filter on any of these columns reads less data. By default, rows are not clustered.
	// ClusterBy cannot be combined with SortBy.
	ClusterBy string

	// Verify also downloads the sources of the row groups that the object store copies server-side, and compares their
	// values with those of the copies. Without it, [Result.Check] decodes only the copies.
	Verify bool
	// Parallel is the number of groups that are rewritten concurrently. The default is 1.
	Parallel int
	// Memory is the limit in bytes for all concurrent groups together. A group that needs more is skipped.
	// The default is no limit. Also set the Go runtime's memory limit, or garbage can grow the heap beyond this limit.
	Memory int64
	// TempDir is the directory for temporary files. The default is os.TempDir().
	TempDir string

	// The remaining fields permit what is skipped by default. No table property can set them.

	// Locations lists further directories whose files may be rewritten, like the command's expire.locations. By default,
	// files outside the table's location and write paths are skipped, such as those of add_files. They may belong to
	// another table, whose rows a rewrite would copy to where this table's owner can read them.
	Locations []string
	// AllowExternallyManaged accepts a table whose files another system seems to manage, like the command's
	// --allow-externally-managed.
	AllowExternallyManaged bool
	// AllowOtherEncryption accepts new objects that lack the KMS key or the encryption scope of their inputs.
	AllowOtherEncryption bool
}

// forPlanner returns the planner's options: those of the table's policy, overridden by o.
func (o Options) forPlanner(policy planner.Options) planner.Options {
	explicit := planner.Options{TargetFileSize: o.TargetFileSize, MinInputFiles: o.MinInputFiles, SortBy: o.SortBy, ClusterBy: o.ClusterBy}
	out := policy
	out.RequireGain = !planner.RequestsLayout(explicit, policy)
	out.MinInputFiles = cmp.Or(o.MinInputFiles, policy.MinInputFiles)
	out.Where = cmp.Or(o.Where, policy.Where)
	out.RewriteAll = o.RewriteAll

	// The policy's size limits were chosen for its own target, and its strategy for its own order.
	if o.TargetFileSize != 0 {
		out.TargetFileSize = o.TargetFileSize
		out.MinFileSize, out.MaxFileSize = 0, 0
	}
	if o.SortBy != "" || o.ClusterBy != "" {
		out.SortBy, out.ClusterBy = o.SortBy, o.ClusterBy
		out.Strategy = ""
	}

	// A Plan covers the whole table, and converts no deletes.
	out.Memory, out.Reserved = o.Memory, 0
	out.BatchFiles = math.MaxInt
	out.ConvertDeletes = false
	return out
}

func (o Options) forEngine(policy config.Compact) engine.Options {
	return engine.Options{
		Verify: o.Verify, Parallel: o.Parallel, Memory: o.Memory, TempDir: o.TempDir,
		Recompress: policy.Recompress, ServerSideCopy: splice.CopyMode(policy.ServerSideCopy),
	}
}
