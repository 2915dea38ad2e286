package maintenance

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/outcome"
)

// OnBranch returns a view of tbl whose current snapshot is the head of the named branch. An empty name
// means main. Given the view, compaction and manifest rewrites read that branch and commit to it, under
// the claim of the whole table. Statistics, Expire and Orphans treat the view like tbl.
//
// If name is a tag or is unknown, the error lists the branches and wraps ErrSkipped. A step returns the
// same error if its branch is dropped concurrently. The view does not support iceberg-go's transactions.
func OnBranch(tbl *table.Table, name string) (*table.Table, error) {
	view := branchview.Table(tbl, name)
	if err := checkBranch(view); err != nil {
		return nil, err
	}
	return view, nil
}

// checkBranch returns ErrSkipped unless view presents a branch. Main is a branch even without a snapshot.
func checkBranch(view *table.Table) error {
	name, meta := branchview.Name(view), view.Metadata()
	switch kind := meta.Ref().SnapshotRefType; {
	case name == table.MainBranch || kind == table.BranchRef:
		return nil
	case kind == table.TagRef:
		return fmt.Errorf("%q is a tag, not a branch (branches: %s): %w", name, listBranches(meta), outcome.ErrSkipped)
	default:
		return outcome.WithLimitation(outcome.LimitationNoBranch, fmt.Errorf("the table has no branch %q (branches: %s): %w", name, listBranches(meta), outcome.ErrSkipped))
	}
}

const maxListedBranches = 20

func listBranches(meta table.Metadata) string {
	names, refs := []string{table.MainBranch}, maps.Collect(meta.Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		if name != table.MainBranch && refs[name].SnapshotRefType == table.BranchRef {
			names = append(names, name)
		}
	}

	if more := len(names) - maxListedBranches; more > 0 {
		names = append(names[:maxListedBranches], fmt.Sprintf("and %d more", more))
	}
	return strings.Join(names, ", ")
}

// commitUnlessStale makes the first attempt at a commit, whose base is as old as the round. For a branch
// other than main, it reports a conflict without sending the request if the base is outdated.
//
// A requirement asserts only the snapshot ID of a ref. The catalog would let the request restore old
// retention settings, or overwrite a tag that has replaced the branch.
func (s *step) commitUnlessStale(ctx context.Context, state *commitState, req commitRequest) (commitResult, error) {
	if s.branch == table.MainBranch {
		return s.commitWithStatistics(ctx, state, req)
	}

	current, err := s.reload(ctx)
	if err != nil {
		return commitResult{notApplied: true}, err
	}

	// A commit to any other branch takes the sequence number and the row IDs that the request uses.
	before, after := req.base.Metadata(), current.Metadata()
	if ref := before.Ref(); !ref.Equals(after.Ref()) || before.LastSequenceNumber() != after.LastSequenceNumber() {
		return commitResult{notApplied: true, current: current}, fmt.Errorf("commit %s on snapshot %s: the table was modified concurrently, and %s is at %s: %w",
			tableName(current), headString(req.base), s.branch, describeSnapshot(current.CurrentSnapshot()), outcome.ErrConflict)
	}
	return s.commitWithStatistics(ctx, state, req)
}
