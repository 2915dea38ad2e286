package rewrite

import (
	"context"
	"errors"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/store/tableio"
)

var (
	// ErrIntegrity reports that the new rows differ from the old rows. Do not retry, because that would hide
	// the fault.
	ErrIntegrity = outcome.ErrIntegrity
	// ErrChanged reports that another writer changed a group's files in a way that cannot be rebased. The group
	// must be planned again.
	ErrChanged = engine.ErrChanged
	// ErrNothingToCommit reports that no group was planned, or that all groups have failed.
	ErrNothingToCommit = errors.New("no rewritten group is left to commit")

	errNotChecked = errors.New("the result has not passed Check, or its last Rebase failed")
)

// Result holds rewritten groups that are not committed yet.
type Result struct {
	rewriter *engine.Rewriter
	files    *tableio.Files
	groups   []engine.Result

	tbl     *table.Table        // the version that Stage builds on
	head    *planner.Plan       // of tbl
	checked *engine.CheckResult // nil until Check has passed
	// rebaseErr is the error of the last Rebase, which may have moved only some groups.
	rebaseErr error
}

// GroupResult is the outcome of rewriting one group.
type GroupResult struct {
	// Group omits the inputs in Skipped, which turned out to be missing, corrupt or unsupported.
	Group   Group
	Skipped []Skip
	// Outputs are the new data files.
	Outputs []iceberg.DataFile
	// RowsDeleted counts the rows that were dropped because of deletes, and RowsOut the rows of the outputs.
	RowsDeleted, RowsOut int64
	// Err is set if Rewrite or Rebase failed for this group. The commit then leaves the group out.
	Err error
}

// Groups returns the current outcome of each group, in the order of the plan.
func (r *Result) Groups() []GroupResult {
	out := make([]GroupResult, len(r.groups))
	for i, res := range r.groups {
		out[i] = GroupResult{
			Group: describeGroup(res.Group), Skipped: describeSkips(engine.SkipReasons(res.Skipped, error.Error)), Outputs: slices.Clone(res.Outputs),
			RowsDeleted: res.RowsDeleted, RowsOut: res.RowsOut, Err: res.Err,
		}
	}
	return out
}

// Check counts the deleted rows a second time, and checks that all other rows were written. With
// Options.Verify, it also compares their values. It finds the delete files that the commit can remove.
//
// A mismatch wraps ErrIntegrity. Once Check has passed, further calls do nothing.
func (r *Result) Check(ctx context.Context) error {
	if r.checked != nil {
		return nil
	}
	if !r.hasWork() {
		return ErrNothingToCommit
	}

	checked, err := r.rewriter.Check(ctx, r.tbl, r.head, r.groups)
	if err == nil {
		r.checked = &checked
	}
	return err
}

// Rebase moves a checked result to tbl, a newer version of the table, so that a concurrent commit does not waste
// the work. Rows that were deleted in the meantime stay deleted.
//
// A group that cannot be moved gets an Err that wraps ErrChanged. Its outputs are not deleted, because a commit
// with an unknown outcome may reference them.
func (r *Result) Rebase(ctx context.Context, tbl *table.Table) error {
	if r.checked == nil {
		return errNotChecked
	}
	r.rebaseErr = r.rebase(ctx, tbl)
	return r.rebaseErr
}

func (r *Result) rebase(ctx context.Context, tbl *table.Table) error {
	tbl, err := adopt(ctx, tbl)
	if err != nil {
		return err
	}
	head, err := tableplan.Refresh(ctx, tbl, r.head)
	if err != nil {
		return err
	}
	checked, err := r.rewriter.Rebase(ctx, tbl, r.files, head, *r.checked, r.groups)
	if err != nil {
		return err
	}

	r.tbl = tbl
	r.head = head
	r.checked = &checked
	return nil
}

// Stage writes the manifests of a snapshot that replaces the inputs with the outputs. summary, which may be
// nil, is added to the snapshot summary. Stage returns the requirements and updates to pass to the catalog's
// CommitTable. It fails unless Check and the last Rebase, if any, have passed.
//
// The snapshot repeats the summary keys in which ClickHouse, Materialize and AutoMQ record their progress, and
// the keys in the table property compactor.bookmark-keys. These writers read only the newest snapshot, and would
// otherwise stop or duplicate rows. A value in summary takes precedence.
func (r *Result) Stage(ctx context.Context, summary iceberg.Properties) (table.TableCommit, error) {
	switch {
	case !r.hasWork():
		return table.TableCommit{}, ErrNothingToCommit
	case r.checked == nil || r.rebaseErr != nil:
		return table.TableCommit{}, errNotChecked
	}

	properties := bookmark.Inherited(r.tbl, nil)
	maps.Copy(properties, summary)
	return new(manifest.Replacement).Stage(ctx, r.tbl, r.files, engine.Changes(r.groups, *r.checked), properties)
}

// Discard deletes every file that was written for r, which leaves nothing to commit. It works even if ctx is
// canceled, and can be retried. It must not be called once a commit may have been applied.
func (r *Result) Discard(ctx context.Context) error {
	r.groups = nil
	_, err := r.files.Remove(ctx, r.tbl, r.files.Created())
	return err
}

// Close releases the temporary files that Rebase needs for sorted groups. It deletes no file of the table.
func (r *Result) Close() { r.files.Close() }

func (r *Result) hasWork() bool {
	return slices.ContainsFunc(r.groups, func(res engine.Result) bool { return res.Err == nil })
}
