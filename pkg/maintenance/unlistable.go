package maintenance

import (
	"errors"
	"fmt"
	"io/fs"

	"compactor/internal/outcome"
	"compactor/internal/store"
)

// explainUnlistable reports a catalog that signs no list requests as a limitation of the setup
// rather than a failure, because a retry cannot help. Other errors are returned unchanged.
func explainUnlistable(err error) error {
	if !errors.Is(err, store.ErrListNotSigned) {
		return err
	}
	return outcome.WithLimitation(outcome.LimitationListing, fmt.Errorf("orphan removal needs to list the table's files: %w: %w", err, outcome.ErrSkipped))
}

// describeUploadError formats an error of store.FS.AbortUploads for the report.
func describeUploadError(err error) string {
	switch {
	case errors.Is(err, store.ErrUploadListIncomplete):
		return store.ErrUploadListIncomplete.Error()
	case errors.Is(err, fs.ErrPermission), errors.Is(err, store.ErrListNotSigned):
		return "unfinished uploads may remain: no permission to list or abort them (s3:ListBucketMultipartUploads, s3:AbortMultipartUpload)"
	}
	return "unfinished uploads may remain: " + outcome.OneLine(err)
}
