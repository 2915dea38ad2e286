package maintenance

import "compactor/internal/gc"

// DeleteOptions configures how [Maintainer.Expire] and [Maintainer.Orphans] delete files.
type DeleteOptions struct {
	// Budget limits the number of deleted files. Nil means no limit. The next call continues, and Expire
	// deletes the remaining files before it expires more snapshots.
	Budget *DeleteBudget
	// OverrideDisabled deletes files even if the catalog sets s3.delete-enabled=false.
	OverrideDisabled bool
	// Progress, if not nil, receives the number of files that were deleted so far. It must not block.
	Progress func(done, total int)
}

func (o DeleteOptions) within(locations []string) gc.DeleteOptions {
	return gc.DeleteOptions{Locations: locations, OverrideDeleteDisabled: o.OverrideDisabled, Budget: o.Budget, Progress: o.Progress}
}

// DeleteBudget limits the number of files that all steps which share it delete. It counts attempted
// deletes, except of a step's own uncommitted files. It is safe for concurrent use.
type DeleteBudget = gc.Budget

// NewDeleteBudget returns a budget of limit deletes.
func NewDeleteBudget(limit int) *DeleteBudget { return gc.NewBudget(limit) }
