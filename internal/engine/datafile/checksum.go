package datafile

import (
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/file"
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parquet"
)

// verifyPages returns a view of a Parquet file that verifies its page checksums. It takes ownership of in.
func verifyPages(in iceio.File, name string) (iceio.File, error) {
	out := verifiedFile{File: in, name: name}
	err := catchPanic(func() error {
		pf, err := file.NewParquetReader(in)
		if err == nil {
			out.pages = parquet.NewChecksumReader(in, pf.MetaData())
		}
		return err //nolint:wrapcheck // wrapped below
	})
	if err != nil {
		return nil, errors.Join(fmt.Errorf("read footer of %s: %w", name, err), in.Close())
	}
	return out, nil
}

// verifiedFile verifies the pages that are read with ReadAt, the only way in which arrow-go reads them.
type verifiedFile struct {
	iceio.File
	name  string
	pages *parquet.ChecksumReader
}

func (f verifiedFile) ReadAt(p []byte, off int64) (int, error) {
	n, err := f.pages.ReadAt(p, off)
	if errors.Is(err, parquet.ErrChecksum) {
		err = fmt.Errorf("%s: %w", f.name, err)
	}
	return n, err
}
