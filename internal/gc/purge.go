package gc

import (
	"context"
	"fmt"
	"sync"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/result"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
)

// PurgeOptions configures PurgeTrash.
type PurgeOptions struct {
	DeleteOptions

	All    bool // also purge the files whose grace period has not ended
	DryRun bool
	// MetadataOnly makes a dry run count the due files without checking whether a table needs them.
	MetadataOnly bool
}

// PurgeTrash deletes the files of tbl's trash whose grace period has ended. It needs no claim.
//
// A file may have been trashed in doubt, so PurgeTrash looks for other users again. Evidence of one stops it,
// but a doubt that has lasted for the whole grace period does not. A missing file that tbl, or another table in
// its directories, references stays in the trash, and the error then wraps ErrBroken.
func PurgeTrash(ctx context.Context, owner *ownership.Checker, tbl *table.Table, o PurgeOptions) (result.Purge, error) {
	files, err := tableio.Open(ctx, tbl)
	if mayPurge := err == nil && ownership.MayDelete(tbl.Properties()) == nil && !o.isForbidden(files); !mayPurge {
		return result.Purge{}, err
	}

	load := sync.OnceValues(func() (*references, error) {
		if o.DryRun && o.MetadataOnly {
			return newReferences(nil), nil
		}
		return referencesOfAllUsers(ctx, owner, tbl)
	})
	purged, err := trash.New(files, tbl, o.Locations).Purge(ctx, trash.PurgeOptions{
		All: o.All, GracePeriod: o.trashPeriod(), DryRun: o.DryRun, Budget: o.Budget,
		IsReferenced: func(path string) (bool, error) {
			refs, err := load()
			if err != nil {
				return false, err
			}
			_, isReferenced := refs.files[tablepath.Parse(path).Hash()]
			return isReferenced, nil
		},
	})
	if err == nil && purged.Needed > 0 {
		err = outcome.Mark(outcome.ErrBroken, fmt.Errorf("the trash has the only copy of %s; run compactor restore %s --all-runs",
			textfmt.Count(purged.Needed, "live file"), textfmt.ShellQuote(tablename.Of(tbl))))
	}
	return purged, err
}

// referencesOfAllUsers checks ownership, and returns the files of tbl and of the tables that write to its directories.
func referencesOfAllUsers(ctx context.Context, owner *ownership.Checker, tbl *table.Table) (*references, error) {
	neighbors, err := owner.Search(ctx, tbl, ownership.Nearest)
	if err != nil {
		return nil, err
	}
	if _, err := owner.Check(ctx, tbl, ownership.Request{Deletes: true}); err != nil {
		return nil, err
	}
	if tbl, err = owner.Reload(ctx); err != nil {
		return nil, err
	}
	refs, _, err := loadReferences(ctx, owner, tbl, nil)
	if err != nil {
		return nil, err
	}

	for _, guest := range neighbors.Guests(tbl, []string{tbl.Location()}) {
		other, err := guest.Load(ctx)
		if err == nil {
			err = refs.load(ctx, other)
		}
		if err != nil { // The error is not wrapped, because its class says nothing about tbl.
			return nil, fmt.Errorf("read references of %s, which also stores files in %s: %s", guest.Name, guest.Dir, outcome.OneLine(err))
		}
	}
	return refs, nil
}
