package datafile

import (
	"errors"
	"fmt"
	"io/fs"
)

// ErrUnsupported means that a file cannot be read without risking data loss. Its file group is
// left unchanged. Retrying does not help.
var ErrUnsupported = errors.New("unsupported file")

// ErrSpliceOnly means that iceberg-go cannot decode a file, but the splice engine can copy its
// pages. It wraps ErrUnsupported.
var ErrSpliceOnly = fmt.Errorf("%w: it cannot be decoded", ErrUnsupported)

// ErrUnreadable means that a data file is corrupt.
var ErrUnreadable = errors.New("unreadable data file")

// IsStorageError reports whether err was caused by the object store rather than by file contents.
func IsStorageError(err error) bool {
	var pathErr *fs.PathError
	return errors.As(err, &pathErr)
}

// WrapReadError wraps err in ErrUnreadable unless it is a storage error or is already wrapped.
func WrapReadError(err error) error {
	if IsStorageError(err) || errors.Is(err, ErrUnreadable) {
		return err
	}
	return fmt.Errorf("%w: %w", ErrUnreadable, err)
}

// catchPanic calls fn and converts a panic in arrow-go to an error.
func catchPanic(fn func() error) (err error) {
	defer func() {
		if p := recover(); p != nil {
			err = fmt.Errorf("parquet library: %v", p)
		}
	}()
	return fn()
}
