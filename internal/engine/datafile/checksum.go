package datafile

import (
	"errors"
	"fmt"

	"github.com/apache/arrow-go/v18/parquet/file"
	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/parquet"
)

// verifyingStorage is a FileIO that verifies the page checksums of the Parquet files that it opens.
type verifyingStorage struct {
	iceio.IO
	vectors map[string]bool // paths of Puffin files, whose reader verifies their checksums
}

func (s verifyingStorage) Open(name string) (iceio.File, error) {
	in, err := s.IO.Open(name)
	if err != nil || s.vectors[name] {
		return in, err //nolint:wrapcheck // a transparent decorator
	}

	out := verifiedFile{File: in, name: name}
	err = catchPanic(func() error {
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
