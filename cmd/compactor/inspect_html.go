package main

import (
	"bufio"
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path/filepath"

	"compactor/internal/outcome"
)

// resolveHTMLPath resolves symbolic links in the --html argument and checks that its directory exists.
// An existing path must be a regular file, because the rename would destroy a device or a pipe.
func resolveHTMLPath(name string) (string, error) {
	if name == "" {
		return "", outcome.Usagef("--html has an empty value; name a file")
	}

	path, err := filepath.EvalSymlinks(name)
	if errors.Is(err, fs.ErrNotExist) {
		path = name
		err = nil
	}
	if err != nil {
		return "", outcome.Usagef("--html: %w", err)
	}

	switch info, err := os.Stat(path); {
	case errors.Is(err, fs.ErrNotExist):
	case err != nil:
		return "", outcome.Usagef("--html: %w", err)
	case !info.Mode().IsRegular():
		return "", outcome.Usagef("--html %s: not a regular file", name)
	}

	dir, err := os.Stat(filepath.Dir(path))
	switch {
	case err != nil:
		return "", outcome.Usagef("--html: %w", err)
	case !dir.IsDir():
		return "", outcome.Usagef("--html %s: %s is not a directory", name, filepath.Dir(path))
	}
	return path, nil
}

// replaceFile atomically replaces path by renaming a temporary file in the same directory. On
// error, path is unchanged. A crash may leave the hidden temporary file behind.
func replaceFile(path string, write func(io.Writer) error) error {
	f, err := os.CreateTemp(filepath.Dir(path), ".compactor-page-*")
	if err != nil {
		return fmt.Errorf("write %s: %w", path, err)
	}

	b := bufio.NewWriter(f)
	err = cmp.Or(write(b), b.Flush(), f.Chmod(htmlFileMode(path)), f.Sync())
	if err = cmp.Or(err, f.Close()); err == nil {
		err = os.Rename(f.Name(), path)
	}
	if err != nil {
		return errors.Join(fmt.Errorf("write %s: %w", path, err), os.Remove(f.Name()))
	}
	return nil
}

// htmlFileMode returns the permissions of an existing file. New files are world-readable so that a web
// server can serve them.
func htmlFileMode(path string) fs.FileMode {
	if info, err := os.Stat(path); err == nil {
		return info.Mode().Perm()
	}
	return 0o644
}
