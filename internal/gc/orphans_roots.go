package gc

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/store/tablepath"
)

// orphanRoots returns the directories that orphan removal lists: the table's location first, and then the directories
// in extra that are not already covered. unlisted are the table's write paths, such as write.data.path, outside those
// directories. It returns ErrSkipped if the table has no location, or if a directory in extra is a whole store, or a
// parent of the table's location or of an earlier directory in extra.
func orphanRoots(tbl *table.Table, extra []string) (roots, unlisted []string, err error) {
	location := strings.TrimRight(tbl.Location(), "/")
	if location == "" {
		return nil, nil, fmt.Errorf("the table has no location: %w", outcome.ErrSkipped)
	}

	roots = []string{location}
	for _, e := range extra {
		e = strings.TrimRight(e, "/")
		isStoreRoot := tablepath.Parse(e).Key == "" && tablepath.ParseDir(e) != tablepath.ParseDir(location)
		if e == "" || isStoreRoot {
			return nil, nil, fmt.Errorf("location %q is a whole store, not a directory of the table: %w", e, outcome.ErrSkipped)
		}
		if tablepath.IsUnderAny(e, roots) {
			continue
		}
		if tablepath.ContainsAnyDir(e, roots) {
			return nil, nil, fmt.Errorf("location %q is a parent of the table's own directory: %w", e, outcome.ErrSkipped)
		}
		roots = append(roots, e)
	}

	for _, p := range tablepath.WritePaths(tbl.Properties()) {
		if !tablepath.IsUnderAny(p, roots) && !slices.Contains(unlisted, p) {
			unlisted = append(unlisted, p)
		}
	}
	return roots, unlisted, nil
}

// checkExtraLocations returns ErrSkipped if one of the directories in extra, which the operator wants searched for
// orphans, is unrelated to tbl. All of its files would look like orphans. A directory is accepted if it is under the
// table's location or under a write path such as write.data.path. It is also accepted if it contains files of the
// table, and is not a parent of a write path.
func (r *references) checkExtraLocations(tbl *table.Table, extra []string) error {
	declared := tablepath.WritePaths(tbl.Properties())
	for _, e := range extra {
		if tablepath.IsUnderAny(e, append(declared, tbl.Location())) {
			continue
		}
		if tablepath.ContainsAnyDir(e, declared) || r.perRoot[tablepath.ParseDir(e)] == 0 {
			return fmt.Errorf("location %q is not a directory of this table; specify one of its write paths or a directory that holds its files: %w", e, outcome.ErrSkipped)
		}
	}
	return nil
}

// unlistedDirs returns, for the report, the directories in which the table may have files that orphan removal does not
// list. The result starts with declared, the write paths such as write.data.path that are not listed. For each object
// store, it also has the common directory of the referenced files outside the listed directories, spelled like
// the table's location so that the operator can pass it to --location.
func (r *references) unlistedDirs(location string, declared []string) []string {
	out := slices.Clone(declared)
	for _, store := range slices.Sorted(maps.Keys(r.outside)) {
		if f := (tablepath.Path{Store: store, Key: r.outside[store]}).Location(location); !tablepath.IsUnderAny(f, out) {
			out = append(out, f)
		}
	}
	return out
}
