package gc

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"path"
	"slices"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// maxRecordedImporters limits how many names of _compactor/importers.json are used. The record is untrusted.
const maxRecordedImporters = 1000

// importers finds out whether another table has imported a file of this table, as with add_files, or has written it to
// this table's location. It sends no request until a caller asks about a data file. It is not safe for concurrent use.
//
// A table that cannot be read may have imported any file, but one broken table must not stop the cleanup of all others.
// The record _compactor/importers.json therefore names the tables that were last seen to use this table's directories.
// Only those tables stop a removal while they are unreadable. They are also read first, and are found regardless of the
// size of the catalog. Nothing but the record leads to a table that has since changed its write path.
type importers struct {
	owner  *ownership.Checker
	tbl    *table.Table
	record records.Record
	dryRun bool // the record is not written
	// locations are the directories that the operator has added to the table's own.
	locations []string

	recorded []string             // the names in the record
	read     []*ownership.Imports // the tables that were read so far, and have imports
	// hasReadRecorded is true once read has the tables in the record, and hasReadAll once it has the tables of
	// Checker.Importers too.
	hasReadRecorded, hasReadAll bool

	users      map[string]bool // the names of the tables for which a file was kept
	unreadable []string        // the names of the tables that are unreadable, and not known to use this table
	doubt      string          // a failure that may have hidden an importer, as in ownership.Neighbors.Doubt
}

func newImporters(owner *ownership.Checker, files *store.FS, tbl *table.Table, dryRun bool) *importers {
	return &importers{
		owner: owner, tbl: tbl, record: records.Open(files, tbl.Location(), records.Importers), dryRun: dryRun,
		locations: files.Locations(), users: map[string]bool{},
	}
}

// use reports whether a snapshot of another table references file. The error wraps ErrSkipped if a table that was last
// seen to use this table is unreadable. The caller must then keep the file.
func (im *importers) use(ctx context.Context, file string) (bool, error) {
	if isUsed, err := im.knownToUse(ctx, file); isUsed || err != nil || im.hasReadAll || !im.isImportable(file) {
		return isUsed, err
	}

	idents, doubt, err := im.owner.Importers(ctx, im.tbl)
	if err == nil {
		im.doubt = cmp.Or(doubt, im.doubt)
		err = im.readTables(ctx, idents)
	}
	if err != nil {
		return false, err
	}
	im.hasReadAll = true
	return im.knownToUse(ctx, file)
}

// knownToUse is like use, but does not search the catalog. It reads only the tables in the record.
func (im *importers) knownToUse(ctx context.Context, file string) (bool, error) {
	if !im.isImportable(file) {
		return false, nil
	}
	if err := im.readRecorded(ctx); err != nil {
		return false, err
	}

	users := ownership.UsersOf(im.read, file)
	for _, name := range users {
		im.users[name] = true
		if !slices.Contains(im.recorded, name) { // The file is outside the table's location.
			im.save(ctx, append(slices.Clone(im.recorded), name))
		}
	}
	return len(users) > 0, nil
}

// isImportable reports whether file may be a data file. Nobody imports a table's manifests or metadata files.
func (im *importers) isImportable(file string) bool {
	isColumnar := path.Ext(file) == ".parquet" || path.Ext(file) == ".orc"
	return isColumnar || (!metadatafile.IsName(file) && !tablepath.InMetadataDir(im.tbl, file))
}

// remember reads the given tables, and records those that use this table's location.
func (im *importers) remember(ctx context.Context, idents []table.Identifier) error {
	if len(idents) == 0 {
		return nil
	}
	if err := im.readRecorded(ctx); err != nil {
		return err
	}
	return im.readTables(ctx, idents)
}

// RecordImporters adds the tables that the run has found to use tbl's location to its record of importers. A later run
// then heeds them, even if its own search does not reach them.
func RecordImporters(ctx context.Context, owner *ownership.Checker, tbl *table.Table, found []table.Identifier) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}

	im := newImporters(owner, files, tbl, false)
	recorded, err := im.readNames(ctx)
	added := slices.DeleteFunc(slices.Clone(found), func(ident table.Identifier) bool { return slices.Contains(im.recorded, tablename.String(ident)) })
	if err != nil || len(added) == 0 {
		return err
	}
	return im.readTables(ctx, slices.Concat(recorded, added))
}

// readRecorded reads the record, and the tables that it names, unless it has done so before.
func (im *importers) readRecorded(ctx context.Context) error {
	if im.hasReadRecorded {
		return nil
	}
	idents, err := im.readNames(ctx)
	if err == nil {
		err = im.readTables(ctx, idents)
	}
	im.hasReadRecorded = err == nil
	return err
}

// readNames reads the record into im.recorded, and returns the tables that it names. An invalid record names no table.
func (im *importers) readNames(ctx context.Context) (idents []table.Identifier, _ error) {
	var names []string
	if err := im.record.Read(ctx, &names); err != nil && !errors.Is(err, records.ErrInvalid) {
		return nil, fmt.Errorf("find the tables that have imported files: %w", err)
	}

	im.recorded = nil
	for _, name := range names[:min(len(names), maxRecordedImporters)] {
		if ident, err := tablename.Parse(name); err == nil && !slices.Equal(ident, im.tbl.Identifier()) {
			idents = append(idents, ident)
			im.recorded = append(im.recorded, tablename.String(ident))
		}
	}
	return idents, nil
}

// readTables adds the imports of the given tables to im.read, and updates the record. It fails if one of the tables is
// unreadable, and is known to use this table's directories.
func (im *importers) readTables(ctx context.Context, idents []table.Identifier) error {
	found, err := im.owner.Imports(ctx, idents)
	if err != nil {
		return err
	}
	read := slices.Concat(im.read, slices.DeleteFunc(found, func(imports *ownership.Imports) bool { return slices.Contains(im.read, imports) }))

	// A table enters the record if it references a file in this table's location. It stays there while it is unreadable,
	// or references a file in a location that the operator has added. Such a file alone does not put a table in the
	// record, because many tables may write to that location.
	var names, unreadable []string
	var blocker *ownership.Imports
	for _, imports := range read {
		isUnreadable := imports.Err != nil && !errors.Is(imports.Err, icecat.ErrNoSuchTable) && !errors.Is(imports.Err, icecat.ErrNoSuchNamespace)
		mayStillUse := isUnreadable || slices.ContainsFunc(im.locations, imports.Uses)
		isUser := imports.Uses(im.tbl.Location()) || (mayStillUse && slices.Contains(im.recorded, imports.Table))
		if isUser {
			names = append(names, imports.Table)
		}
		switch {
		case isUnreadable && isUser:
			blocker = imports
		case isUnreadable:
			unreadable = append(unreadable, imports.Table)
			if ownership.IsDoubt(imports.Err, im.tbl) {
				im.doubt = "table " + imports.Table + " could not be read"
			}
		}
	}
	im.save(ctx, names)
	if blocker != nil {
		return im.blockedBy(ctx, blocker)
	}

	im.read = slices.DeleteFunc(read, func(imports *ownership.Imports) bool { return imports.IsEmpty() })
	im.unreadable = unreadable
	return nil
}

// blockedBy returns the ErrSkipped for a recorded table that is unreadable. It does not wrap the cause, whose class says
// nothing about this table.
func (im *importers) blockedBy(ctx context.Context, imports *ownership.Imports) error {
	fix := "repair that table: " + textfmt.Command(ctx, "check", imports.Table) + " --all-snapshots"

	// The next run would record a table again whose readable part references this table. And the other names in the
	// record may be all that protects their tables.
	switch {
	case imports.Uses(im.tbl.Location()):
	case len(im.recorded) == 1:
		fix += "; or, only if it no longer needs the files, delete the record " + im.record.Path()
	default:
		fix += "; or, only if it no longer needs the files, remove its name from the record " + im.record.Path()
	}
	return outcome.Mark(outcome.ErrSkipped, fmt.Errorf("table %s has imported files of this table and is unreadable (%s), so no data file is removed; %s",
		imports.Table, outcome.OneLine(imports.Err), fix))
}

// save makes the record list names, unless it already does. A failure is ignored: without the record, the files are
// still kept for every importer that is readable.
func (im *importers) save(ctx context.Context, names []string) {
	slices.Sort(names)
	isUnchanged := slices.Equal(names, im.recorded)
	im.recorded = names
	switch {
	case im.dryRun || isUnchanged:
	case len(names) == 0:
		_ = im.record.Remove(ctx)
	default:
		_ = im.record.Write(ctx, names)
	}
}

// notes returns messages for the step's report.
func (im *importers) notes() (notes []string) {
	if len(im.users) > 0 {
		notes = append(notes, "kept files imported by "+textfmt.JoinTruncated(slices.Sorted(maps.Keys(im.users)))+
			"; orphan removal frees them once no snapshot there needs them")
	}
	if len(im.unreadable) > 0 {
		notes = append(notes, fmt.Sprintf("%s could not be read to check for imported files, such as %s",
			textfmt.Count(len(im.unreadable), "other table"), slices.Min(im.unreadable)))
	}
	return notes
}
