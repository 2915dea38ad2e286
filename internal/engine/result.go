package engine

import (
	"time"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// Result is the outcome of rewriting one group.
type Result struct {
	Group   planner.Group
	Outputs []iceberg.DataFile
	// RowsIn counts the input rows, RowsDeleted the rows that the engine dropped because of deletes, and RowsOut the
	// rows in the outputs' metadata.
	RowsIn, RowsDeleted, RowsOut int64
	BytesIn, BytesOut            int64
	Elapsed                      time.Duration
	// Skipped lists the files that were excluded from the group. If the remaining files do not
	// justify a rewrite, Err is set.
	Skipped []SkippedFile
	// Err is set if the group failed or could not be rebased. After a failure, Rewrite deletes the outputs, and lists
	// in Orphans any that it could not delete.
	Err     error
	Orphans []string
	// Verified reports whether the outputs have passed Verify, in this process or in the one that rewrote the group.
	Verified bool
	// Pages counts how the pages of the outputs were produced.
	Pages column.Counts
	// NotCopied counts, by reason, the row groups of large files that were spliced instead of copied server-side. A
	// reason that applies to a whole file or to the whole group counts once for that file or group.
	NotCopied map[string]int

	// Deletes are the delete files that Rebase wrote for rows that were deleted concurrently.
	Deletes []iceberg.DataFile

	ordered bool // the outputs preserve the input row order
	// permutation records how sorting moved the rows, so that concurrent position deletes can be rebased onto the
	// outputs. It is nil if the rows were not sorted, or if their moves were not recorded.
	permutation *permutation
	// inputs describes the inputs as the rewrite has read them. It is nil for a group that another process rewrote, and
	// once Verify has used it.
	inputs *inputSum
	// isCounted is set once this process has checked the row counts.
	isCounted bool
	// hasHiddenDefect is set once a file was skipped for a defect that only its pages show. The remaining files are then
	// merged even if they are fewer than the planner requires. Otherwise every run would repeat the rewrite to find the
	// defect again, and discard it.
	hasHiddenDefect bool
	// untrusted has the paths of the inputs whose pages and statistics must not be moved, because Verify has found them
	// to be inconsistent.
	untrusted map[string]bool
	// encryption chooses the encryption of the outputs. It is nil for a group that another process rewrote.
	encryption *store.Inputs
	// decisions are the results of trials that the group has inherited, and later those that it passes on.
	decisions splice.Decisions
	// rewriter rewrote the group, and can do so again. It is nil for a group that another process rewrote.
	rewriter *Rewriter
	// created has the path of every file that the rewrite of the group created.
	created []string
	// files is the I/O that created the outputs, shared by all groups of one Rewrite call. It is nil for a group that
	// another process rewrote.
	files *tableio.Files
	// cache holds the delete files that the Rewrite call downloaded for all its groups, so that Check need not download
	// them again. Check empties it.
	cache *tableio.Cache
	// dropped holds, by input path, all rows omitted from a group that has equality deletes. It is
	// nil for a group that another process rewrote, until Check has run.
	dropped map[string]*deletefile.Bitmap
	// hasDeletedRows reports, by input path, whether deletes removed any of the input's rows. Check sets it.
	hasDeletedRows map[string]bool
	// deletedAtRead and deletedAtRebase hold the input rows that were deleted by position when the
	// inputs were read, and as of the last rebase.
	deletedAtRead, deletedAtRebase deletions
}

// NewResult returns the Result of a group that another process rewrote, so that this process can check and commit it.
// ordered specifies whether the outputs preserve the input row order. RemoveOutputs does not delete these outputs.
func NewResult(g planner.Group, outputs []iceberg.DataFile, ordered bool) Result {
	res := Result{Group: g, Outputs: outputs, ordered: ordered}
	res.countInputs()
	for _, df := range outputs {
		res.BytesOut += df.FileSizeBytes()
	}
	return res
}

// Ordered reports whether the outputs preserve the input row order.
func (res Result) Ordered() bool { return res.ordered }

// countInputs sets RowsIn and BytesIn from the group's files.
func (res *Result) countInputs() {
	res.RowsIn = 0
	res.BytesIn = 0
	for _, f := range res.Group.Files {
		res.RowsIn += f.Data.Count()
		res.BytesIn += f.Data.FileSizeBytes()
	}
}
