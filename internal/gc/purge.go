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
	// MetadataOnly makes a dry run count the files whose grace period has ended, without checking whether a table needs
	// them.
	MetadataOnly bool
}

// PurgeTrash permanently deletes the files in tbl's trash whose grace period has ended. It needs no claim. It does
// nothing if the table or the catalog forbids deletes, or if tbl's location is not known to belong to it.
//
// Before it deletes anything, it checks again whether someone else uses the table's files. Evidence of another user
// stops it. A table that the catalog fails to load does not, because that one table would otherwise fill every trash.
// The exception is a table that an earlier purge has found under a second name: its trash is kept until a search of the
// catalog leaves no doubt.
//
// The trash may have the only copy of a needed file. PurgeTrash therefore purges nothing while a branch or tag lacks a
// file. It also keeps the copy of a missing file that an older snapshot or another user needs.
// In both cases, the error wraps ErrBroken.
func PurgeTrash(ctx context.Context, owner *ownership.Checker, tbl *table.Table, o PurgeOptions) (result.Purge, error) {
	files, err := tableio.Open(ctx, tbl)
	mayPurge := err == nil && ownership.MayDelete(tbl.Properties()) == nil && !o.isForbidden(files) && files.CheckScope(tbl.Location()) == nil
	if !mayPurge {
		return result.Purge{}, err
	}

	users := &trashUsers{
		owner: owner, hold: records.Open(files, tbl.Location(), records.TrashHold), dryRun: o.DryRun, isEstimate: o.MetadataOnly, memory: o.Memory,
	}
	purged, err := users.purge(ctx, trash.New(files, tbl), trash.PurgeOptions{
		All: o.All, GracePeriod: cmp.Or(o.GracePeriod, trash.DefaultGracePeriod), DryRun: o.DryRun, Budget: o.Budget,
	})
	if err != nil || purged.Needed == 0 {
		return purged, err
	}

	reason := ""
	if users.doubtful != nobody {
		reason = " (" + users.others.explain(ctx, users.doubtful) + ")"
	}
	return purged, outcome.Mark(outcome.ErrBroken, fmt.Errorf("the trash has the only copy of %s%s; run %s",
		textfmt.Count(purged.Needed, "live file"), reason, textfmt.Command(ctx, "restore", tablename.Of(tbl))+" --all-runs"))
}

// trashUsers tells a purge whether a table still references a file of the trash. It covers the trash's own table and its
// other users. It does not read their manifests until a file is about to be purged.
type trashUsers struct {
	owner *ownership.Checker
	// hold is a record in the table's location that exists if a run has seen the table registered under a second name.
	// While it exists, the trash is purged only after a search of the catalog that leaves no doubt.
	hold       records.Record
	dryRun     bool
	isEstimate bool // see PurgeOptions.MetadataOnly
	memory     int64

	// own has the files that the trash's own table references. It is nil until load has succeeded.
	own    *references
	others *otherUsers
	// doubtful is a user that has needed a file, but that the operator may give up. It is nobody if there is none.
	doubtful user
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

// load checks that the trash may be purged, and reads the files that the table's current version references. It fails
// if another catalog entry or system may use the table's files, or if a branch or tag lacks a file.
func (u *trashUsers) load(ctx context.Context) error {
	current, err := u.owner.Reload(ctx)
	if err != nil {
		return err
	}
	advice := "another name of the table may need its files, which " + textfmt.Command(ctx, "restore", tablename.Of(current)) + " --all-runs puts back"

	// A second name of the table may need the files of the trash. Remember such a name in the hold record, so that a
	// catalog outage cannot hide it from a later run. Only a search without doubt removes the record.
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

	// Storage must show no other user either. And if a live file is missing, the trash may be the only way to repair
	// the table.
	if u.others, err = findOtherUsers(ctx, u.owner, current, ownership.Request{Deletes: true}, u.dryRun); err != nil {
		return err
	}
	err = ReadStable(ctx, u.owner.Reload, current, func(version *table.Table) error {
		return check.RejectMissingFiles(ctx, version, nil, u.memory)
	})
	if err != nil {
		return err
	}

	u.own, _, err = loadReferences(ctx, u.owner, current, nil)
	return err
}
