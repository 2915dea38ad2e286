package parquet

import (
	"errors"
	"fmt"
)

var (
	// ErrCorrupt means that data violates the Parquet format or is inconsistent.
	ErrCorrupt = errors.New("corrupt Parquet data")
	// ErrChecksum means that a page body does not match the CRC in its header.
	ErrChecksum = errors.New("page checksum mismatch")
)

// Rule is a short, user-visible reason why an input is unsupported. It contains no file-specific
// details, so reports can group by it.
type Rule string

// UnsupportedError means that an input may be valid, but cannot be rewritten without risking data loss.
type UnsupportedError struct {
	Rule Rule
	// Detail optionally identifies the column, file or value concerned.
	Detail string
}

// Error implements error.
func (e *UnsupportedError) Error() string {
	if e.Detail == "" {
		return string(e.Rule)
	}
	return fmt.Sprintf("%s: %s", e.Rule, e.Detail)
}

// FileError attributes an error to an input file.
type FileError struct {
	Path string
	Err  error
}

// InFile returns err as a FileError, unless it is nil or already names a file.
func InFile(path string, err error) error {
	if _, named := errors.AsType[*FileError](err); err == nil || named || path == "" {
		return err
	}
	return &FileError{Path: path, Err: err}
}

// Error implements error.
func (e *FileError) Error() string { return e.Path + ": " + e.Err.Error() }

// Unwrap returns the cause.
func (e *FileError) Unwrap() error { return e.Err }
