package repair

import (
	"context"
	"path"

	"compactor/internal/check"
	"compactor/internal/store"
	"compactor/internal/store/tablepath"
)

// findEmptyDirs lists the directory of each missing file on a local file system. The result maps the directory to true
// if it is empty or cannot be listed, which suggests a volume that is not mounted rather than lost files.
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

// unmountedDir guards against dropping files that only seem to be missing. It returns a local directory from which the
// plan drops missing files, and in which no file at all is visible, or "" if there is none. Such a directory may be on
// a volume that this machine has not mounted: unlike a wrong bucket, an unmounted volume reports its files as not
// found.
//
// Directories in the table's own location are exempt. If that location is unavailable, the table does not load, or
// Drops.MaxMissingRatio stops the repair.
func (p *plan) unmountedDir() string {
	for _, f := range p.fixed {
		dir, _ := path.Split(f.File)
		if len(f.Entries) > 0 && p.planner.emptyDirs[dir] && !tablepath.IsUnderAny(dir, []string{p.tbl.Location()}) {
			return dir
		}
	}
	return ""
}
