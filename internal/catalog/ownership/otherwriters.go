package ownership

import (
	"fmt"
	"io"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/writer"
	"compactor/internal/outcome"
	"compactor/internal/store"
)

// rejectOtherWriters returns ErrSkipped if tbl has the mark of a writer that keeps its own list of the table's files.
func rejectOtherWriters(tbl *table.Table, files *store.FS) error {
	mark, err := writer.FindMark(tbl, func(location string, limit int64) ([]byte, error) {
		start, err := readStart(files, location, limit)
		if err != nil && isAbsentOrDenied(err) {
			return nil, nil
		}
		return start, err
	})
	if mark == nil {
		return err
	}
	return outcome.WithLimitation(outcome.LimitationExternal, fmt.Errorf("judging by %s, the table is written by %s, which keeps its own list of files; "+
		"if that writer does not read the table's files, %s: %w", mark.Evidence, mark.Program, externalOverrideAdvice, outcome.ErrSkipped))
}

// readStart returns up to limit bytes from the start of a file.
func readStart(files *store.FS, location string, limit int64) ([]byte, error) {
	file, err := files.Open(location)
	if err != nil {
		return nil, err
	}
	defer file.Close() //nolint:errcheck // The file was only read.

	start, err := io.ReadAll(io.LimitReader(file, limit))
	if err != nil {
		return nil, fmt.Errorf("read %s: %w", location, err)
	}
	return start, nil
}
