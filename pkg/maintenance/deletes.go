package maintenance

import (
	"cmp"
	"time"

	"compactor/internal/gc"
	"compactor/internal/trash"
)

// DefaultGracePeriod is how long files stay in a table's trash: 7 days.
const DefaultGracePeriod = trash.DefaultGracePeriod

// DeleteOptions configures how [Maintainer.Expire] and [Maintainer.Orphans] delete files.
type DeleteOptions struct {
	// Budget limits the number of deleted files. Nil means no limit. The next call continues, and Expire
	// deletes the remaining files before it expires more snapshots.
	Budget *DeleteBudget
	// GracePeriod is how long files stay in the table's trash, from which [Maintainer.Restore] puts them back.
	// Zero means DefaultGracePeriod. A negative value deletes files at once. Files keep the period that they were trashed with.
	// Expire uses the trash only with ExpireOptions.UseTrash. Both steps use it if they doubt that a file is dead.
	GracePeriod time.Duration
	// OverrideDisabled deletes files even if the catalog sets s3.delete-enabled=false.
	OverrideDisabled bool
	// Progress, if not nil, receives the number of files that were deleted so far. It must not block.
	Progress func(done, total int)
}

func (o DeleteOptions) within(locations []string, useTrash bool) gc.DeleteOptions {
	out := gc.DeleteOptions{Locations: locations, OverrideDeleteDisabled: o.OverrideDisabled, Budget: o.Budget, Progress: o.Progress}
	out.FallbackGracePeriod = max(0, cmp.Or(o.GracePeriod, DefaultGracePeriod))
	if useTrash {
		out.GracePeriod = out.FallbackGracePeriod
	}
	return out
}

// DeleteBudget limits the number of files that all steps which share it delete. It counts attempted
// deletes, except of a step's own uncommitted files. It is safe for concurrent use.
type DeleteBudget = gc.Budget

// NewDeleteBudget returns a budget of limit deletes.
func NewDeleteBudget(limit int) *DeleteBudget { return gc.NewBudget(limit) }
