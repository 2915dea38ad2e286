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

// UnsupportedError means that the splice engine cannot handle an input. The caller should fall back
// to the general engine.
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
