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

// orphanRoots returns the directories to list, which are the table's location and extra. It also
// returns the table's write paths that these roots do not cover.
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

// checkExtraLocations returns ErrSkipped for a location that is unrelated to the table. A location
// must be under the table's location or a write path, or else contain files of the table without
// being a parent of a write path.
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

// unlistedDirs returns declared plus, for each object store, the common directory of the referenced
// files outside the roots.
func (r *references) unlistedDirs(declared []string) []string {
	out := slices.Clone(declared)
	for _, store := range slices.Sorted(maps.Keys(r.outside)) {
		if f := (tablepath.Path{Store: store, Key: r.outside[store]}).String(); !tablepath.IsUnderAny(f, out) {
			out = append(out, f)
		}
	}
	return out
}
