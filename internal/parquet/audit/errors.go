package audit

import (
	"errors"
	"fmt"
)

var (
	// ErrCorrupt means that a file violates the Parquet format or is inconsistent.
	ErrCorrupt = errors.New("corrupt Parquet data")
	// ErrUnsupported means that a file may be valid, but uses a feature that this package cannot read.
	ErrUnsupported = errors.New("unsupported Parquet data")
)

func corruptf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrCorrupt, fmt.Errorf(format, args...))
}

func unsupportedf(format string, args ...any) error {
	return fmt.Errorf("%w: %w", ErrUnsupported, fmt.Errorf(format, args...))
}

// recoverAsCorrupt converts a panic to ErrCorrupt, because decoders panic on some corrupt input.
func recoverAsCorrupt(err *error) {
	if p := recover(); p != nil {
		*err = corruptf("%v", p)
	}
}
