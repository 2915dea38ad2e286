package gc

import (
	"context"
	"fmt"
	"path"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// The store enforces where a table may delete files (store.FS.WithScope). This file tells the operator how to permit more.

// maxAdvisedDirs limits the directories in one line of advice.
const maxAdvisedDirs = 10

// checkLocation returns ErrSkipped if the table's location, which has its trash and its records, is out of scope.
func checkLocation(ctx context.Context, files *store.FS, tbl *table.Table) error {
	if files.CheckScope(tbl.Location()) == nil {
		return nil
	}
	if err := ownership.CheckManager(ctx, tbl, true); err != nil {
		return err // A copy of a table needs other advice.
	}

	dirs := append([]string{tbl.Location(), tablepath.Parent(tbl.MetadataLocation())}, tablepath.WritePaths(tbl.Properties())...)
	return outcome.WithLimitation(outcome.LimitationUnconfirmedLocation, fmt.Errorf("the current metadata file is not in %s/metadata, "+
		"so that location may belong to someone else; %s: %w", strings.TrimRight(tbl.Location(), "/"), locationsAdvice(ctx, tbl, dirs), outcome.ErrSkipped))
}

// locationsAdvice returns the line of configuration that adds dirs to the table's scope.
func locationsAdvice(ctx context.Context, tbl *table.Table, dirs []string) string {
	return fmt.Sprintf("if these locations hold only files of this table, add this line under \"tables:\" in the configuration file: "+
		"- {match: %q, expire: {locations: %q}}", tablename.Of(tbl), strings.Join(tablepath.Outermost(slices.Concat(catalog.Locations(ctx), dirs)...), ", "))
}

// outsideNote says how to delete the expired files that are out of scope. files must not be empty.
func outsideNote(ctx context.Context, tbl *table.Table, files []string) string {
	slices.Sort(files)
	files = slices.Compact(files)
	where := "outside the table's directory"
	if slices.ContainsFunc(files, func(file string) bool { return tablepath.IsUnderAny(file, []string{tbl.Location()}) }) {
		where += ", where a symbolic link or a dot segment leads"
	}
	return fmt.Sprintf("kept %s %s; %s", textfmt.Count(len(files), "expired file"), where, locationsAdvice(ctx, tbl, dirsOf(tbl, files)))
}

// dirsOf returns the write paths that hold the files, and for other files the directories above their partitions.
// It never proposes a write path that contains the table's location, and thus its neighbors.
func dirsOf(tbl *table.Table, files []string) (dirs []string) {
	for _, file := range files {
		if len(dirs) == maxAdvisedDirs || tablepath.IsUnderAny(file, dirs) {
			continue
		}

		dir := tablepath.Parent(file)
		for strings.Contains(path.Base(dir), "=") {
			dir = tablepath.Parent(dir)
		}
		for _, writePath := range tablepath.WritePaths(tbl.Properties()) {
			if tablepath.ContainsAnyDir(writePath, []string{file}) && !tablepath.ContainsAnyDir(writePath, []string{tbl.Location()}) {
				dir = writePath
			}
		}
		dirs = append(dirs, dir)
	}
	return dirs
}
