package s3

import (
	"cmp"
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"strings"
	"sync"
	"unicode/utf8"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"compactor/internal/store"
	"compactor/internal/store/remote"
)

const (
	deleteBatchSize      = 1000 // the limit of DeleteObjects
	maxConcurrentBatches = 4
)

// Delete sends concurrent batches of up to 1000 keys. If the endpoint does not support DeleteObjects,
// it deletes the objects individually.
func (b *Backend) Delete(ctx context.Context, paths []string) (failed []store.DeleteFailure) {
	byBucket := map[string][]string{}
	var unbatched []string
	for _, path := range paths {
		if loc, err := remote.ParseObject(path); err == nil && fitsInXML(loc.Key) {
			byBucket[loc.Bucket] = append(byBucket[loc.Bucket], path)
		} else {
			unbatched = append(unbatched, path)
		}
	}
	failed = b.Backend.Delete(ctx, unbatched)

	var mu sync.Mutex
	var batches errgroup.Group
	batches.SetLimit(maxConcurrentBatches)
	for bucket, paths := range byBucket {
		for batch := range slices.Chunk(paths, deleteBatchSize) {
			batches.Go(func() error {
				failures := b.deleteBatch(ctx, bucket, batch)
				mu.Lock()
				defer mu.Unlock()
				failed = append(failed, failures...)
				return nil
			})
		}
	}
	_ = batches.Wait() // Failures are collected per path.
	return failed
}

// deleteBatch deletes objects with one request. An object that fails for a reason that may pass gets a request of its
// own, which the SDK retries.
func (b *Backend) deleteBatch(ctx context.Context, bucket string, paths []string) (failed []store.DeleteFailure) {
	if ctx.Err() != nil || len(paths) == 1 || b.noBatchDelete.Load() {
		return b.Backend.Delete(ctx, paths)
	}

	var objects []types.ObjectIdentifier
	byKey := map[string][]string{}
	for _, path := range paths {
		loc, _ := remote.ParseObject(path) // Delete has validated it.
		if byKey[loc.Key] == nil {
			objects = append(objects, types.ObjectIdentifier{Key: &loc.Key})
		}
		byKey[loc.Key] = append(byKey[loc.Key], path)
	}
	fail := func(paths []string, err error) {
		for _, path := range paths {
			failed = append(failed, store.DeleteFailure{Path: path, Err: err})
		}
	}

	out, err := b.client.api.DeleteObjects(ctx, &s3.DeleteObjectsInput{Bucket: &bucket, Delete: &types.Delete{Objects: objects, Quiet: new(true)}})
	if isUnsupportedOperation(err) {
		b.noBatchDelete.Store(true)
		return b.Backend.Delete(ctx, paths)
	}
	if err != nil {
		fail(paths, cmp.Or(context.Cause(ctx), remote.TranslateError(err)))
		return failed
	}

	var again []string
	for _, e := range out.Errors {
		affected := byKey[aws.ToString(e.Key)]
		switch lasting := lastingEntryError(e); {
		case aws.ToString(e.Code) == "NoSuchKey":
		case affected == nil: // The response does not show which object remains.
			return b.Backend.Delete(ctx, paths)
		case lasting != nil:
			fail(affected, lasting)
		default:
			again = append(again, affected...)
		}
	}
	return append(failed, b.Backend.Delete(ctx, again)...)
}

// fitsInXML reports whether the body of a request can name a key. With a character that XML 1.0 lacks, the store would
// reject the whole batch, or could replace the character and delete another object.
func fitsInXML(key string) bool {
	return !strings.ContainsFunc(key, func(r rune) bool { return r < ' ' || (r >= utf8.RuneError && r <= 0xFFFF) })
}

func isUnsupportedOperation(err error) bool {
	switch store.HTTPStatus(err) {
	case http.StatusNotImplemented, http.StatusMethodNotAllowed, http.StatusLengthRequired:
		return true
	case http.StatusBadRequest:
		code := remote.ErrorCode(err)
		return code == "InvalidArgument" || code == "MalformedXML" || code == "InvalidRequest" ||
			code == "NotImplemented" || code == "MissingContentMD5"
	}
	return false
}

// lastingEntryError returns the error of an object in a batch if a retry cannot help, and otherwise nil.
func lastingEntryError(e types.Error) error {
	err := errors.New(aws.ToString(e.Code) + ": " + aws.ToString(e.Message))
	switch code := aws.ToString(e.Code); {
	case code == "AccessDenied":
		return &store.Error{Kind: fs.ErrPermission, Err: err, Advice: store.DeniedAdvice}
	case remote.IsRetentionCode(code):
		return &store.Error{Kind: store.ErrRetained, Err: err, Advice: store.RetainedAdvice}
	}
	return nil
}
