package local

import (
	"fmt"
	"io/fs"
	"iter"
	"path/filepath"
	"strings"
	"syscall"

	"compactor/internal/store"
)

// localLocation is a path in the local file system.
type localLocation struct {
	root string // "file://", "file:" or ""
	path string
}

// parseLocal parses file:///path, file:/path, file://localhost/path and bare paths. It does not
// unescape the path. Other engines use an encoded partition value such as "a%2Fb" as the directory
// name, and a listing must return exactly the paths that are in the manifests.
func parseLocal(location string) (localLocation, error) {
	if store.SchemeOf(location) == "" {
		if location == "" {
			return localLocation{}, fmt.Errorf("%w: empty path", fs.ErrInvalid)
		}
		return localLocation{path: location}, nil
	}

	root := location[:len("file:")]
	path := location[len("file:"):]
	if rest, ok := strings.CutPrefix(path, "//"); ok {
		host, _, _ := strings.Cut(rest, "/")
		if host != "" && !strings.EqualFold(host, "localhost") {
			return localLocation{}, fmt.Errorf("%w: %q is on another host", fs.ErrInvalid, location)
		}
		root = location[:len("file://")+len(host)]
		path = rest[len(host):]
	}
	if path == "" {
		return localLocation{}, fmt.Errorf("%w: %q has no path", fs.ErrInvalid, location)
	}
	return localLocation{root: root, path: path}, nil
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
		if !store.IsLocal(location) || rootErr != nil || err != nil {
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
