package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/check"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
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
// PurgeTrash looks for other users again. Evidence of one stops it, but a mere doubt does not, or one broken
// table would fill every trash. It purges nothing while a branch or tag lacks a file. It also keeps a missing file that
// an older snapshot, or another table in the location, references. In both cases, the error wraps ErrBroken.
func PurgeTrash(ctx context.Context, owner *ownership.Checker, tbl *table.Table, o PurgeOptions) (result.Purge, error) {
	files, err := tableio.Open(ctx, tbl)
	mayPurge := err == nil && ownership.MayDelete(tbl.Properties()) == nil && !o.isForbidden(files) && files.CheckScope(tbl.Location()) == nil
	if !mayPurge {
		return result.Purge{}, err
	}

	users := &trashUsers{owner: owner, hold: records.Open(files, tbl.Location(), records.TrashHold), dryRun: o.DryRun, memory: o.Memory}
	purged, err := trash.New(files, tbl).Purge(ctx, trash.PurgeOptions{
		All: o.All, GracePeriod: cmp.Or(o.GracePeriod, trash.DefaultGracePeriod), DryRun: o.DryRun, Budget: o.Budget,
		IsReferenced: func(path string) (bool, error) {
			if o.DryRun && o.MetadataOnly {
				return false, nil
			}
			return users.reference(ctx, path)
		},
	})
	if err == nil && purged.Needed > 0 {
		err = outcome.Mark(outcome.ErrBroken, fmt.Errorf("the trash has the only copy of %s; run compactor restore %s --all-runs",
			textfmt.Count(purged.Needed, "live file"), textfmt.ShellQuote(tablename.Of(tbl))))
	}
	return purged, err
}

// trashUsers are the tables that may need a file of the trash. They are read only once a file is due.
type trashUsers struct {
	owner  *ownership.Checker
	hold   records.Record
	dryRun bool
	memory int64

	own    *references // nil before the first question
	guests *guestFiles
}

// reference reports whether one of the tables references path.
func (u *trashUsers) reference(ctx context.Context, path string) (bool, error) {
	if u.own == nil {
		if err := u.load(ctx); err != nil {
			return false, err
		}
	}
	if u.own.contains(path) {
		return true, nil
	}
	return u.guests.contains(ctx, path)
}

// load checks that the table's current version is ours and intact, and reads its references.
func (u *trashUsers) load(ctx context.Context) error {
	current, err := u.owner.Reload(ctx)
	if err != nil {
		return err
	}
	advice := "another name of the table may need its files, which compactor restore " + textfmt.ShellQuote(tablename.Of(current)) + " --all-runs puts back"

	// An outage must not hide a second name that an earlier run has seen.
	neighbors, err := u.owner.Search(ctx, current, ownership.Nearest)
	if errors.Is(err, outcome.ErrSkipped) && !u.dryRun {
		err = errors.Join(u.hold.Touch(ctx), fmt.Errorf("%s: %w", advice, err))
	}
	if err != nil {
		return err
	}
	switch _, err := u.hold.ModTime(ctx); {
	case store.MayBeAbsent(err):
	case err != nil:
		return err
	case neighbors.Doubt != "":
		return fmt.Errorf("%s, and %s: %w", neighbors.Doubt, advice, outcome.ErrSkipped)
	case !u.dryRun:
		if err := u.hold.Remove(ctx); err != nil {
			return err
		}
	}

	if _, err := u.owner.Check(ctx, current, ownership.Request{Deletes: true}); err != nil {
		return err
	}
	err = ReadStable(ctx, u.owner.Reload, current, func(version *table.Table) error {
		return check.RejectMissingFiles(ctx, version, nil, u.memory)
	})
	if err != nil {
		return err
	}

	u.guests = newGuestFiles(neighbors.Guests(current, []string{current.Location()}))
	u.own, _, err = loadReferences(ctx, u.owner, current, nil)
	return err
}
