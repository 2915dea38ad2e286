package rowsort

import (
	"errors"
	"fmt"
	"io"
	"os"
)

// File is a spill file. A sorter writes it sequentially, and then reads its blocks in any order.
type File interface {
	io.Writer
	io.ReaderAt
	io.WriterAt
	io.Closer
}

// TempFiles returns a function that creates spill files in dir, or in os.TempDir if dir is empty.
// Where the operating system allows it, each file is unlinked immediately, so that it is freed even
// after a crash.
func TempFiles(dir string) func() (File, error) {
	return func() (File, error) {
		f, err := os.CreateTemp(dir, "compactor-sort-*")
		if err != nil {
			return nil, fmt.Errorf("create file for sorted rows: %w", err)
		}
		if os.Remove(f.Name()) == nil {
			return f, nil
		}
		return removeOnCloseFile{f}, nil
	}
}

// removeOnCloseFile is a spill file that could not be unlinked while open.
type removeOnCloseFile struct{ *os.File }

func (f removeOnCloseFile) Close() error {
	return errors.Join(f.File.Close(), os.Remove(f.Name()))
}
