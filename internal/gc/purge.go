package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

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
	// MetadataOnly makes a dry run count the files whose grace period has ended, without checking whether a table needs
	// them.
	MetadataOnly bool
}

// PurgeTrash permanently deletes the files in tbl's trash whose grace period has ended. It needs no claim. It does
// nothing if the table or the catalog forbids deletes, or if tbl's location is not known to belong to it.
//
// Before it deletes anything, it checks again whether someone else uses the table's files. Evidence of another user
// stops it. A doubt, such as a table that the catalog fails to load, only delays it, because that one table would
// otherwise fill every trash: files then stay for twice their grace period.
//
// The trash may have the only copy of a needed file. PurgeTrash therefore purges nothing while a branch or tag lacks a
// file, or while another table lacks its metadata file. It also keeps the copy of a missing file that an older snapshot
// or another user needs. In these cases, the error wraps ErrBroken.
func PurgeTrash(ctx context.Context, owner *ownership.Checker, tbl *table.Table, o PurgeOptions) (result.Purge, error) {
	files, err := tableio.Open(ctx, tbl)
	mayPurge := err == nil && ownership.MayDelete(tbl.Properties()) == nil && !o.isForbidden(files) && files.CheckScope(tbl.Location()) == nil
	if !mayPurge {
		return result.Purge{}, err
	}

	users := &trashUsers{
		owner: owner, opts: o, storage: files, bin: trash.New(files, tbl), hold: records.Open(files, tbl.Location(), records.TrashHold),
		isStoreFull: sync.OnceValue(func() bool { return !o.DryRun && lacksRoomForCommit(ctx, files, tbl) }),
	}
	purged, err := users.purge(ctx)
	if purged.Delayed > 0 {
		purged.Note = users.explainDelay(purged.Delayed)
	}
	holdErr := users.updateHold(ctx, purged, err)

	switch {
	case err != nil:
	case purged.Needed > 0:
		reason := ""
		if users.doubtful != nobody {
			reason = " (" + users.others.explain(ctx, users.doubtful) + ")"
		}
		err = onlyCopyError(ctx, tbl, textfmt.Count(purged.Needed, "live file")+reason)
	case purged.Delayed > 0 && o.All: // The operator's request was not carried out.
		err = fmt.Errorf("%s: %w", purged.Note, outcome.ErrSkipped)
		purged.Note = ""
	}
	return purged, errors.Join(err, holdErr)
}

// onlyCopyError returns the ErrBroken that tells the operator to restore the given files from the trash of tbl.
func onlyCopyError(ctx context.Context, tbl *table.Table, files string) error {
	return outcome.Mark(outcome.ErrBroken, fmt.Errorf("the trash has the only copy of %s; run %s", files, textfmt.Command(ctx, "restore", tablename.Of(tbl))+" --all-runs"))
}

// trashUsers tells a purge whether a table still references a file of the trash. It covers the trash's own table and its
// other users. It does not read their manifests until a file is about to be purged.
type trashUsers struct {
	owner       *ownership.Checker
	opts        PurgeOptions
	storage     *store.FS
	bin         *trash.Trash
	isStoreFull func() bool

	// hold is a record whose age shows when a purge last found that a table needs files of the trash. Those files
	// stay until the operator acts, so their own age would soon let a single outage expose them.
	hold   records.Record
	heldAt time.Time // zero if there is no such record
	// hasFoundTable is true once this purge has found another catalog entry that may need any file of the trash.
	hasFoundTable bool

	// own has the files that the trash's own table references. It is nil until load has succeeded.
	own    *references
	others *otherUsers
	// doubtful is a user that has needed a file, but that the operator may give up. It is nobody if there is none.
	doubtful user
}

// gracePeriod returns the table's grace period, or the default if the table uses no trash.
func (u *trashUsers) gracePeriod() time.Duration {
	return cmp.Or(u.opts.GracePeriod, trash.DefaultGracePeriod)
}

// reference reports whether the trash's table, or someone else, references the file at path. The first
// call also checks that purging is safe at all, and returns an error if it is not.
func (u *trashUsers) reference(ctx context.Context, path string) (bool, error) {
	if u.own == nil {
		if err := u.load(ctx); err != nil {
			return false, err
		}
	}
	if u.own.contains(path) {
		return true, nil
	}
	who, err := u.others.of(ctx, path)
	if who == otherCatalog || who == lostRef {
		u.doubtful = who
	}
	return who != nobody, err
}

// mustWait reports whether a file that nobody was found to need stays in the trash, because a failure may have hidden a
// user. isOverdue says whether the file has waited for as long as a doubt can delay it.
func (u *trashUsers) mustWait(isOverdue bool) bool {
	switch {
	case u.others == nil || u.others.doubt() == "":
		return false
	case time.Now().Before(u.holdEnds()):
		return true
	case isOverdue || u.opts.GracePeriod == 0:
		return false
	}
	return !u.isStoreFull()
}

// holdEnds returns the time until which a doubt keeps files of any age. It is in the past if there is no hold.
func (u *trashUsers) holdEnds() time.Time { return u.heldAt.Add(trash.DoubtFactor * u.gracePeriod()) }

// explainDelay returns the note about the files for which mustWait has returned true.
func (u *trashUsers) explainDelay(files int) string {
	kept := textfmt.Count(files, "file") + " of the trash"
	if time.Now().Before(u.holdEnds()) {
		return fmt.Sprintf("kept %s until %s at the latest, because a table has recently needed files of the trash, and %s; "+
			"only if no table needs them anymore, delete %s", kept, u.holdEnds().UTC().Format(time.DateOnly), u.others.doubt(), u.hold.Path())
	}
	return fmt.Sprintf("kept %s for up to twice the grace period, because %s", kept, u.others.doubt())
}

// updateHold renews the hold if the purge has found a table that needs the trash, and removes it once a search
// without doubt has found none. purged and purgeErr are the results of the purge.
func (u *trashUsers) updateHold(ctx context.Context, purged result.Purge, purgeErr error) error {
	switch {
	case u.opts.DryRun:
		return nil
	case u.hasFoundTable || purged.Needed > 0:
		return u.hold.Touch(ctx)
	case u.heldAt.IsZero() || purgeErr != nil || u.others.doubt() != "":
		return nil
	}
	return u.hold.Remove(ctx)
}

// load checks that the trash may be purged, and reads the files that the table's current version references. It fails
// if another catalog entry or system may use the table's files, or if a branch or tag lacks a file.
func (u *trashUsers) load(ctx context.Context) error {
	current, err := u.owner.Reload(ctx)
	if err != nil {
		return err
	}

	neighbors, err := u.owner.Search(ctx, current, ownership.Nearest)
	if errors.Is(err, outcome.ErrSkipped) {
		u.hasFoundTable = true
		return fmt.Errorf("another name of the table may need its files, which %s puts back: %w", textfmt.Command(ctx, "restore", tablename.Of(current))+" --all-runs", err)
	}
	if err != nil {
		return err
	}
	if err := u.rejectLostMetadata(ctx, current, neighbors); err != nil {
		return err
	}
	if u.heldAt, err = u.hold.ModTime(ctx); err != nil && !store.MayBeAbsent(err) {
		return err
	}

	// Storage must show no other user either. And if a live file is missing, the trash may be the only way to repair
	// the table.
	if u.others, err = findOtherUsers(ctx, u.owner, current, ownership.Request{Deletes: true}, u.opts.DryRun); err != nil {
		return err
	}
	u.others.neighbors = neighbors
	err = ReadStable(ctx, u.owner.Reload, current, func(version *table.Table) error {
		return check.RejectMissingFiles(ctx, version, nil, u.opts.Memory)
	})
	if err != nil {
		return err
	}

	u.own, _, err = loadReferences(ctx, u.owner, current, nil)
	return err
}

// rejectLostMetadata returns ErrBroken if another table does not load because its metadata file is in the trash of tbl.
// That happens to a second name that a doubt has hidden. Nothing shows which other files that table needs.
func (u *trashUsers) rejectLostMetadata(ctx context.Context, tbl *table.Table, neighbors *ownership.Neighbors) error {
	for location, name := range neighbors.LostMetadata {
		if u.storage.CheckScope(location) != nil {
			continue
		}
		isInPlace, err := u.storage.Exists(location)
		if err != nil {
			return err
		}
		if isInPlace {
			continue
		}

		found, err := u.bin.Find(ctx, []string{location})
		if len(found) > 0 {
			u.hasFoundTable = true
			return onlyCopyError(ctx, tbl, "the metadata file of table "+name)
		}
		if err != nil {
			return err
		}
	}
	return nil
}
