package repair

import (
	"context"
	"path"

	"compactor/internal/check"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// findEmptyDirs reports for the local directory of each missing file whether no file is visible in it.
func findEmptyDirs(ctx context.Context, files *store.FS, findings []check.Finding) map[string]bool {
	empty := map[string]bool{}
	for _, f := range findings {
		dir, _ := path.Split(f.File)
		if _, known := empty[dir]; !known && f.Kind == check.Missing && store.IsLocal(f.File) {
			empty[dir] = !hasFiles(ctx, files, dir)
		}
	}
	return empty
}

func hasFiles(ctx context.Context, files *store.FS, dir string) bool {
	for _, err := range files.List(ctx, dir) {
		if err == nil {
			return true
		}
	}
	return false
}

// unmountedDir returns a directory of dropped files that may only be unavailable on this machine, or "".
// Unlike a wrong bucket, an unmounted volume reports its files as not found. The table's own location is
// exempt: if that is unavailable, the table does not load or too many files are missing.
func (p *plan) unmountedDir() string {
	for _, f := range p.fixed {
		dir, _ := path.Split(f.File)
		if len(f.Entries) > 0 && p.planner.emptyDirs[dir] && !tablepath.IsUnderAny(dir, []string{p.tbl.Location()}) {
			return dir
		}
	}
	return ""
}
