package store

import (
	"errors"
	"io/fs"
)

// Size returns the size of a file, bypassing all caches. The error matches fs.ErrNotExist only if
// the file is definitely missing.
func (f *FS) Size(path string) (int64, error) {
	info, err := f.Stat(path)
	if err == nil {
		return info.Size(), nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}

	// The response to a HEAD request has no body, so only a GET tells a missing key from a missing bucket.
	file, _, err := f.OpenTail(path, 1)
	if err != nil {
		return 0, err
	}
	return 0, errors.Join(errors.New("the object store reports the file as both missing and present"), file.Close())
}

// Exists reports whether a file exists. It returns false for an empty path, such as the manifest
// list of a snapshot that has none.
func (f *FS) Exists(path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	_, err := f.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
