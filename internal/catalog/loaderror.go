package catalog

import (
	"errors"
	"io/fs"
	"slices"

	"github.com/apache/iceberg-go"
	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/catalog/rest"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/aws/smithy-go"

	"compactor/internal/store"
)

// ErrNotIceberg means that a name belongs to a table of another format. Some catalogs list such tables too.
var ErrNotIceberg = errors.New("not an Iceberg table")

// MetadataFileError is the failure to load a table because of the metadata file that its entry points to.
type MetadataFileError struct {
	Location string
	Err      error // its message names the file
}

// Error returns the message of the cause.
func (e *MetadataFileError) Error() string { return e.Err.Error() }

// Unwrap returns the cause.
func (e *MetadataFileError) Unwrap() error { return e.Err }

// IsDenied reports whether the catalog or the object store has denied the job a permission.
func IsDenied(err error) bool {
	if api, ok := errors.AsType[smithy.APIError](err); ok && api.ErrorCode() == "AccessDeniedException" { // Glue
		return true
	}
	return errors.Is(err, rest.ErrForbidden) || errors.Is(err, fs.ErrPermission)
}

// IsLastingError reports whether an error from loading or listing tables is known to describe the table or the job's
// permissions: the table is denied, missing, corrupt or unsupported. It is false for every other error, such as an
// outage, throttling, or a status 400 whose cause the Backend has not recognized.
func IsLastingError(err error) bool {
	if store.IsCertificateError(err) { // An expired certificate is an outage.
		return false
	}
	if IsDenied(err) || store.IsMisconfigured(err) { // For example, the table's bucket was deleted.
		return true
	}
	return slices.ContainsFunc([]error{
		icecat.ErrNoSuchTable, icecat.ErrNoSuchNamespace, fs.ErrNotExist,
		table.ErrInvalidMetadata,
		ErrNotIceberg, ErrNewerFormatVersion, ErrSourceIDZero, iceberg.ErrNotImplemented, icebergio.ErrIOSchemeNotFound,
	}, func(target error) bool { return errors.Is(err, target) })
}
