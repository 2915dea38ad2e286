package store

import (
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"slices"
	"strings"
	"syscall"
)

// ErrOutOfScope means that a path is outside the directories to which [FS.WithScope] has confined an FS.
var ErrOutOfScope = errors.New("it is outside the table's directory and expire.locations")

// WithScope returns a view of f that deletes objects, copies whole objects and aborts uploads only inside dirs.
// Elsewhere, these operations fail with ErrOutOfScope. The scope replaces that of f.
//
// The view still reads and writes anywhere, because a table may import files and choose where new files go. New files
// have unique names. Code that writes any other name must call CheckScope first.
func (f *FS) WithScope(dirs ...string) *FS {
	view := *f
	view.scope = append([]string{}, dirs...)
	view.locations = nil
	return &view
}

// WithLocations returns a view of f whose scope also has dirs. They must come from the operator, and never from a table.
func (f *FS) WithLocations(dirs ...string) *FS {
	view := *f
	view.locations = slices.Concat(f.locations, dirs)
	if f.scope != nil && len(dirs) > 0 {
		view.scope = slices.Concat(f.scope, dirs)
	}
	return &view
}

// Locations returns the directories that WithLocations has added. The caller must not modify them.
func (f *FS) Locations() []string { return f.locations }

// WithoutScope returns a view of f for deleting files that this process has named and written.
func (f *FS) WithoutScope() *FS {
	view := *f
	view.scope = nil
	return &view
}

// CheckScope returns an error that wraps ErrOutOfScope unless location is a directory of f's scope or is inside one.
// It sends no request.
func (f *FS) CheckScope(location string) error {
	if f.scope == nil {
		return nil
	}

	err := ErrOutOfScope
	if IsAmbiguous(location) {
		return PathError("change", location, err)
	}
	root, key := SplitLocation(absolute(location))
	for _, dir := range f.scope {
		dirRoot, dirKey := SplitLocation(absolute(dir))
		dirKey = strings.TrimRight(dirKey, "/")
		if dir == "" || root != dirRoot || (dirKey != "" && !strings.HasPrefix(key+"/", dirKey+"/")) {
			continue
		}

		link := ""
		if root == LocalRoot {
			link = findLinkedParent("/"+dirKey, "/"+key)
		}
		if link == "" {
			return nil
		}
		err = fmt.Errorf("%s is a symbolic link, so %w", link, ErrOutOfScope)
	}
	return PathError("change", location, err)
}

// IsAmbiguous reports whether a dot segment may lead to another file than the one that SplitLocation names.
func IsAmbiguous(location string) bool {
	if !IsLocal(location) {
		// Some servers resolve dot segments, and take a backslash for a separator.
		spelled := strings.ReplaceAll(location, `\`, "/") + "/"
		return strings.Contains(spelled, "/../") || strings.Contains(spelled, "/./")
	}

	// After a symbolic link, ".." leads to the parent of its target.
	for i := strings.LastIndex(location+"/", "/../"); i > 0; i = strings.LastIndex(location[:i+1], "/../") {
		if IsSymlink(location[:i]) {
			return true
		}
	}
	return false
}

// absolute resolves a relative local path against the working directory, and returns any other location unchanged.
func absolute(location string) string {
	relative := strings.TrimPrefix(location, "file:")
	if !IsLocal(location) || strings.Contains(location, "://") || path.IsAbs(relative) {
		return location
	}
	dir, _ := syscall.Getwd() // Unlike os.Getwd, it resolves symbolic links. If it fails, so does every use of the path.
	return dir + "/" + relative
}

// IsSymlink reports whether location is a symbolic link on the local file system.
func IsSymlink(location string) bool {
	root, key := SplitLocation(absolute(location))
	if root != LocalRoot {
		return false
	}
	info, err := os.Lstat("/" + key)
	return err == nil && info.Mode()&fs.ModeSymlink != 0
}

// MayHaveSymlinks reports false only if no entry of a local directory is a symbolic link. That is far cheaper than
// IsSymlink for each entry.
func MayHaveSymlinks(dir string) bool {
	_, key := SplitLocation(absolute(dir))
	d, err := os.Open("/" + key)
	if err != nil {
		return true
	}
	defer d.Close() //nolint:errcheck // Nothing was written.

	const batch = 1024
	for {
		entries, err := d.ReadDir(batch)
		if err != nil {
			return !errors.Is(err, io.EOF)
		}
		if slices.ContainsFunc(entries, func(e fs.DirEntry) bool { return e.Type()&fs.ModeSymlink != 0 }) {
			return true
		}
	}
}

// findLinkedParent returns a symbolic link among the directories between dir and file, or "".
func findLinkedParent(dir, file string) string {
	for parent := path.Dir(file); len(parent) > len(dir); parent = path.Dir(parent) {
		if IsSymlink(parent) {
			return parent
		}
	}
	return ""
}
