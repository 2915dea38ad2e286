package gc

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/trash"
)

// Discard is the plan to move metadata files to the trash that the operator has declared to be failed commits.
type Discard struct {
	Paths []string // the full locations of the files

	others *otherUsers
}

// PlanDiscard checks that the named metadata files of tbl may be discarded; see ownership.Checker.FindDiscardable. It
// only reads. The plan is valid only while tbl is the table's current version.
func PlanDiscard(ctx context.Context, owner *ownership.Checker, tbl *table.Table, names []string) (*Discard, error) {
	paths, err := owner.FindDiscardable(ctx, tbl, names)
	if err != nil {
		return nil, err
	}
	others, err := findOtherUsers(ctx, owner, tbl, ownership.Request{}, true)
	if err != nil {
		return nil, err
	}

	// The operator has resolved these versions, which must be possible even if their manifests are unreadable.
	others.verdict.Unresolved = nil
	if _, kept := others.partition(ctx, paths); len(kept) > 0 {
		return nil, outcome.Mark(outcome.ErrSkipped, &store.DeleteError{Failed: kept})
	}
	return &Discard{Paths: paths, others: others}, nil
}

// Execute moves the files to the trash, where they stay for a week.
func (d *Discard) Execute(ctx context.Context) error {
	bin := trash.New(d.others.storage, d.others.tbl)
	return failureOf(d.others.moveToTrash(ctx, bin, d.Paths, nil, trash.DefaultGracePeriod))
}
