package gc

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// The store enforces where a table may delete files (store.FS.WithScope). This file tells the operator how to
// permit more.

// checkLocation returns ErrSkipped, with advice, if compactor may not delete files in tbl's own location. That happens
// if the current metadata file is elsewhere, so that nothing shows that the location belongs to the table. A step
// cannot continue then, because the trash and compactor's records are in that location.
func checkLocation(ctx context.Context, owner *ownership.Checker, files *store.FS, tbl *table.Table) error {
	if files.CheckScope(tbl.Location()) == nil {
		return nil
	}
	if err := ownership.CheckManager(ctx, tbl, true); err != nil {
		return err // A copy of a table needs other advice.
	}

	dirs := append([]string{tbl.Location(), tablepath.Parent(tbl.MetadataLocation())}, tablepath.WritePaths(tbl.Properties())...)
	return fmt.Errorf("the current metadata file is not in %s/metadata, so that location may belong to someone else; %s: %w",
		strings.TrimRight(tbl.Location(), "/"), locationsAdvice(ctx, owner, tbl, dirs), outcome.ErrSkipped)
}

// locationsAdvice returns advice on how to let compactor delete tbl's files in dirs: the line to add to the
// configuration file, and a warning about what the line permits. The line omits the directories of other tables,
// because it would let this table delete their live files. The advice names those tables instead.
func locationsAdvice(ctx context.Context, owner *ownership.Checker, tbl *table.Table, dirs []string) string {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return outcome.OneLine(err)
	}

	var clauses, unowned []string
	for _, dir := range tablepath.DistinctDirs(dirs) {
		switch other, err := owner.OwnerOf(ctx, tbl, dir); {
		case err != nil:
			return "the run ended before other tables could be ruled out"
		case other == "":
			unowned = append(unowned, dir)
		default:
			clauses = append(clauses, fmt.Sprintf("%s has files of table %s, so give this table a directory of its own", dir, other))
		}
	}

	if len(unowned) > 0 {
		clauses = append(clauses, fmt.Sprintf("listing a location lets the table's owner have any file in it deleted, including those of other tables; "+
			"to permit that, add this line under \"tables:\" in the configuration file: - {match: %q, expire: {locations: %q}}",
			tablename.Of(tbl), strings.Join(tablepath.Outermost(slices.Concat(files.Locations(), unowned)...), ", ")))
	}
	return strings.Join(clauses, "; ")
}

// OutsideAdvice tells the operator about the expired files that were kept because they are outside the
// table's directories. It is zero if there are no such files.
type OutsideAdvice struct {
	Text string
	// NeedsOperator is true if the expired files that were kept are in a location to which the table itself writes.
	// Such files pile up until the operator permits deleting there. It is false for imported files, which belong to
	// someone else and may stay.
	NeedsOperator bool
}

// newOutsideAdvice returns the advice for files, which are expired files that were kept because they are outside tbl's
// directories. It suggests permitting only the write paths in which the table's own writers have created such files. It
// never suggests a directory from which files were imported: their source may be a table in another catalog, or no
// Iceberg table at all. files must not be empty, and is modified.
func newOutsideAdvice(ctx context.Context, owner *ownership.Checker, tbl *table.Table, files []string) OutsideAdvice {
	slices.Sort(files)
	files = slices.Compact(files)

	var writePaths []string // one for each of the table's own files
	for _, file := range files {
		if dir := writePathOf(tbl, file); dir != "" {
			writePaths = append(writePaths, dir)
		}
	}
	if len(writePaths) > 0 {
		return OutsideAdvice{NeedsOperator: true, Text: fmt.Sprintf("cannot free %s, because the table writes to a location that expire.locations does not list; %s",
			textfmt.Count(len(writePaths), "expired file"), locationsAdvice(ctx, owner, tbl, writePaths))}
	}

	where := "outside the table's directory"
	if slices.ContainsFunc(files, func(file string) bool { return tablepath.IsUnderAny(file, []string{tbl.Location()}) }) {
		where += ", where a symbolic link or a dot segment leads"
	}
	return OutsideAdvice{Text: fmt.Sprintf("kept %s %s, because the source of an imported file may still use it", textfmt.Count(len(files), "expired file"), where)}
}

// writePathOf returns the write path of tbl, such as its write.data.path, in which the table's own writers seem to have
// created a file. It returns "" if the file seems to have been imported.
func writePathOf(tbl *table.Table, file string) string {
	if store.IsAmbiguous(file) {
		return "" // No location permits deleting it.
	}

	// A write path above the table's location also holds its neighbors, from which the table may have imported the
	// file. Before Iceberg 1.7, a hashed path is recognizable only by the last two elements of the table's location.
	parent, base := path.Split(strings.TrimRight(tbl.Location(), "/"))
	isHashed := tablepath.IsHashed(file) || strings.Contains(file, "/"+path.Base(parent)+"/"+base+"/")
	for _, dir := range tablepath.WritePaths(tbl.Properties()) {
		isShared := tablepath.IsUnderAny(tbl.Location(), []string{dir})
		isDirectlyIn := tablepath.ParseDir(dirAbovePartitions(file)) == tablepath.ParseDir(dir)
		if tablepath.IsUnderAny(file, []string{dir}) && (!isShared || isHashed || isDirectlyIn) {
			return dir
		}
	}
	return ""
}

// dirAbovePartitions returns the directory of a file, without the trailing elements that name its partition. For
// s3://b/data/day=1/hour=2/f.parquet, that is s3://b/data.
func dirAbovePartitions(file string) string {
	dir := tablepath.Parent(file)
	for strings.Contains(path.Base(dir), "=") {
		dir = tablepath.Parent(dir)
	}
	return dir
}
