package store

import (
	"context"
	"errors"
	"io/fs"
	"net/http"
	"slices"
	"sync"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"golang.org/x/sync/errgroup"

	"compactor/internal/parallel"
)

const (
	deleteBatchSize      = 1000 // the limit of DeleteObjects
	maxConcurrentBatches = 4
	maxConcurrentDeletes = parallel.Requests // per batch, if DeleteObjects is unsupported
)

// Delete sends concurrent batches of up to 1000 keys. If the endpoint does not support DeleteObjects,
// it deletes the objects individually.
func (b *s3Backend) Delete(ctx context.Context, paths []string) []DeleteFailure {
	d := &deleteOperation{backend: b, paths: map[objectID][]string{}}
	buckets := map[string][]objectID{}
	for _, p := range paths {
		loc, err := parseS3Object(p)
		if err != nil {
			d.fail(p, err)
			continue
		}
		id := objectID{loc.bucket, loc.key}
		if _, seen := d.paths[id]; !seen {
			buckets[loc.bucket] = append(buckets[loc.bucket], id)
		}
		d.paths[id] = append(d.paths[id], p)
	}

	var g errgroup.Group
	g.SetLimit(maxConcurrentBatches)
	for bucket, targets := range buckets {
		for batch := range slices.Chunk(targets, deleteBatchSize) {
			g.Go(func() error {
				d.deleteBatch(ctx, bucket, batch)
				return nil
			})
		}
	}
	_ = g.Wait() // Failures are collected per path.
	return d.failed
}

// objectID identifies an object regardless of its URI scheme, so that it is deleted only once.
type objectID struct{ bucket, key string }

// deleteOperation holds the state of one call to Delete.
type deleteOperation struct {
	backend *s3Backend
	paths   map[objectID][]string

	mu     sync.Mutex
	failed []DeleteFailure
}

func (d *deleteOperation) fail(path string, err error) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.failed = append(d.failed, DeleteFailure{Path: path, Err: err})
}

func (d *deleteOperation) failObject(id objectID, err error) {
	for _, p := range d.paths[id] {
		d.fail(p, err)
	}
}

func (d *deleteOperation) deleteBatch(ctx context.Context, bucket string, batch []objectID) {
	if ctx.Err() == nil && len(batch) > 1 && !d.backend.noBatchDelete.Load() {
		supported, err := d.tryBatch(ctx, bucket, batch)
		if err == nil {
			return
		}
		if supported {
			for _, id := range batch {
				d.failObject(id, err)
			}
			return
		}
		d.backend.noBatchDelete.Store(true)
	}

	var g errgroup.Group
	g.SetLimit(maxConcurrentDeletes)
	for _, id := range batch {
		g.Go(func() error {
			d.deleteObject(ctx, id)
			return nil
		})
	}
	_ = g.Wait() // Failures are collected per path.
}

// tryBatch sends a DeleteObjects request and reports whether the endpoint supports that operation.
func (d *deleteOperation) tryBatch(ctx context.Context, bucket string, batch []objectID) (supported bool, err error) {
	ids := make([]types.ObjectIdentifier, len(batch))
	for i := range batch {
		ids[i].Key = &batch[i].key
	}

	out, err := d.backend.api.DeleteObjects(ctx, &s3.DeleteObjectsInput{
		Bucket: &bucket, Delete: &types.Delete{Objects: ids, Quiet: aws.Bool(true)},
	})
	if err != nil {
		if ctx.Err() != nil {
			return true, context.Cause(ctx)
		}
		return !isUnsupportedOperation(err), translateError(err)
	}

	for _, e := range out.Errors {
		if aws.ToString(e.Code) == "NoSuchKey" {
			continue
		}
		d.failObject(objectID{bucket, aws.ToString(e.Key)}, batchEntryError(e))
	}
	return true, nil
}

func isUnsupportedOperation(err error) bool {
	switch httpStatus(err) {
	case http.StatusNotImplemented, http.StatusMethodNotAllowed, http.StatusLengthRequired:
		return true
	case http.StatusBadRequest:
		code := errorCode(err)
		return code == "InvalidArgument" || code == "MalformedXML" || code == "InvalidRequest" ||
			code == "NotImplemented" || code == "MissingContentMD5"
	}
	return false
}

func batchEntryError(e types.Error) error {
	err := errors.New(aws.ToString(e.Code) + ": " + aws.ToString(e.Message))
	if aws.ToString(e.Code) == "AccessDenied" {
		return &storageError{kind: fs.ErrPermission, err: err, hint: "the storage credentials lack permission to delete the object"}
	}
	return err
}

func (d *deleteOperation) deleteObject(ctx context.Context, id objectID) {
	if ctx.Err() != nil {
		d.failObject(id, context.Cause(ctx))
		return
	}
	_, err := d.backend.api.DeleteObject(ctx, &s3.DeleteObjectInput{Bucket: &id.bucket, Key: &id.key})
	if err = translateError(err); err != nil && !errors.Is(err, fs.ErrNotExist) {
		d.failObject(id, err)
	}
}
