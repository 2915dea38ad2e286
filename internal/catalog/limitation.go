package catalog

import (
	"errors"

	iceio "github.com/apache/iceberg-go/io"

	"compactor/internal/outcome"
)

// LimitationOf returns the limitation that is the only cause of an error from a step or from loading
// a table, or "".
func LimitationOf(err error) outcome.Limitation {
	switch failed := outcome.Of(err).Status == outcome.Failed; {
	case failed && errors.Is(err, ErrNewerFormatVersion):
		return outcome.LimitationFormatVersion
	case failed && errors.Is(err, ErrSourceIDZero):
		return outcome.LimitationSourceIDZero
	case failed && errors.Is(err, iceio.ErrIOSchemeNotFound):
		// Only the location of the metadata file causes this error. A stray path in a manifest does not.
		return outcome.LimitationFileSystem
	}
	return outcome.LimitationOf(err)
}
