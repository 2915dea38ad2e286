package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"

	"compactor/internal/store"
)

// formatLogMarkers are the files with fixed names in each of formatLogDirs. Delta Lake deletes its first
// commit only after it has written a checkpoint.
var formatLogMarkers = map[string][]string{
	"_delta_log": {"00000000000000000000.json", "_last_checkpoint"},
	".hoodie":    {"hoodie.properties"},
}

// hasFormatLog reports whether location holds the log directory of another table format. Expiration
// must work without permission to list, so it falls back to checking well-known file names.
func hasFormatLog(ctx context.Context, files *store.FS, location, log string) (bool, error) {
	dir := location + "/" + log

	var listErr error
	for _, err := range files.List(ctx, dir) {
		if err == nil {
			return true, nil
		}
		listErr = err
	}
	if listErr == nil || ctx.Err() != nil || store.IsStoreWideError(listErr) {
		return false, listErr
	}

	for _, marker := range formatLogMarkers[log] {
		_, err := files.Stat(dir + "/" + marker)
		// S3 returns 403 for a missing object if the caller may not list the bucket.
		absent := errors.Is(err, fs.ErrNotExist) || errors.Is(err, fs.ErrPermission)
		if !absent {
			return err == nil, err
		}
	}
	return false, nil
}

// explainUnlistable reports a catalog that signs no list requests as a limitation of the setup
// rather than a failure, because a retry cannot help. Other errors are returned unchanged.
func explainUnlistable(err error) error {
	if !errors.Is(err, store.ErrListNotSigned) {
		return err
	}
	return withLimitation(LimitationListing, fmt.Errorf("orphan removal needs to list the table's files: %w: %w", err, ErrSkipped))
}

// describeUploadError formats an error of store.FS.AbortUploads for the report.
func describeUploadError(err error) string {
	switch {
	case errors.Is(err, store.ErrUploadListIncomplete):
		return store.ErrUploadListIncomplete.Error()
	case errors.Is(err, fs.ErrPermission), errors.Is(err, store.ErrListNotSigned):
		return "unfinished uploads may remain: no permission to list or abort them (s3:ListBucketMultipartUploads, s3:AbortMultipartUpload)"
	}
	return "unfinished uploads may remain: " + oneLine(err)
}
