package store

import (
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"strings"
	"syscall"
)

// CheckNoSymlinks returns an error if location, or a directory between dir and location, is a symbolic link. A
// write to location could then leave dir. It returns nil for object stores.
func CheckNoSymlinks(dir, location string) error {
	for path := range localPathsBelow(dir, location) {
		info, err := os.Lstat(path)
		switch {
		case errors.Is(err, fs.ErrNotExist):
		case err != nil:
			return fmt.Errorf("look for symbolic links: %w", err)
		case info.Mode()&fs.ModeSymlink != 0:
			return fmt.Errorf("%s is a symbolic link", path)
		}
	}
	return nil
}

// RemoveEmptyParents removes the directories between dir and the deleted files that are now empty. It does
// nothing on object stores, and ignores errors.
func RemoveEmptyParents(dir string, deleted []string) {
	for _, location := range deleted {
		for path := range localPathsBelow(dir, location[:max(0, strings.LastIndexByte(location, '/'))]) {
			if syscall.Rmdir(path) != nil {
				break
			}
		}
	}
}

// localPathsBelow yields the path of a local location and then its parents, as long as they are inside dir.
func localPathsBelow(dir, location string) iter.Seq[string] {
	return func(yield func(string) bool) {
		root, rootErr := parseLocal(dir)
		loc, err := parseLocal(location)
		if !IsLocal(location) || rootErr != nil || err != nil {
			return
		}

		prefix := strings.TrimRight(filepath.Clean(root.path), "/") + "/"
		for path := filepath.Clean(loc.path); len(path) > len(prefix) && strings.HasPrefix(path, prefix); path = filepath.Dir(path) {
			if !yield(path) {
				return
			}
		}
	}
}
