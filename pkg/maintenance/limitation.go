package maintenance

import (
	"errors"
	"fmt"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
)

// LimitationOf returns the limitation that is the only cause of an error from a step or from loading
// a table, or "".
func LimitationOf(err error) outcome.Limitation {
	switch failed := outcome.Of(err).Status == outcome.Failed; {
	case failed && errors.Is(err, catalog.ErrNewerFormatVersion):
		return outcome.LimitationFormatVersion
	case failed && errors.Is(err, icebergio.ErrIOSchemeNotFound):
		// Only the location of the metadata file causes this error. A stray path in a manifest does not.
		return outcome.LimitationFileSystem
	}
	return outcome.LimitationOf(err)
}

// checkFileLimitations returns ErrSkipped if a limitation prevents reading any of the data files.
func checkFileLimitations(files []iceberg.DataFile) error {
	for _, f := range files {
		if limitation := support.FileLimitation(f); limitation != "" {
			return outcome.WithLimitation(limitation, fmt.Errorf("%s data file %s: only unencrypted Parquet files can be read: %w", f.FileFormat(), f.FilePath(), outcome.ErrSkipped))
		}
	}
	return nil
}
