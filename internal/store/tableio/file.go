package tableio

import (
	"errors"
	"fmt"
	"io"

	iceio "github.com/apache/iceberg-go/io"
)

// WithFile calls read with an open file and its actual size, which may differ from the size in a manifest. It
// closes the file afterward. The caller adds the path to an error.
func WithFile(storage iceio.IO, path string, read func(in io.ReaderAt, size int64) error) (err error) {
	in, err := storage.Open(path)
	if err != nil {
		return err //nolint:wrapcheck // The caller adds the path.
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	size, err := in.Seek(0, io.SeekEnd)
	if err != nil {
		return fmt.Errorf("find end of file: %w", err)
	}
	return read(in, size)
}
