package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	smithyhttp "github.com/aws/smithy-go/transport/http"
)

// ErrVersionsUnknown means that listing object versions is unsupported or not permitted.
var ErrVersionsUnknown = errors.New("object versions cannot be listed")

// maxListedVersions limits a listing. The newest versions of the exact key come first.
const maxListedVersions = 100

// Version is a noncurrent version of an S3 object.
type Version struct {
	Bucket, Key string
	ID          string // empty if only a delete marker is visible; the size and time are then unknown
	Size        int64
	ModTime     time.Time
	DeletedAt   time.Time // of the first delete marker after the version; zero if there is none
}

// PreviousVersions returns the noncurrent versions of an object, newest first.
func (f *FS) PreviousVersions(name string) ([]*Version, error) {
	const op = "list versions of"
	b, err := f.backend(op, name)
	if err != nil || IsLocal(name) {
		return nil, err
	}

	backend, ok := b.(*s3Backend)
	if !ok || !isS3(schemeOf(name)) {
		return nil, fmt.Errorf("%w on this object store", ErrVersionsUnknown)
	}
	versions, err := backend.previousVersions(f.ctx, name)
	return versions, pathError(op, name, err)
}

func (b *s3Backend) previousVersions(ctx context.Context, path string) ([]*Version, error) {
	loc, err := parseS3(path)
	if err != nil {
		return nil, err
	}
	api, ok := b.api.(s3.ListObjectVersionsAPIClient)
	if !ok {
		return nil, ErrVersionsUnknown
	}

	page, err := api.ListObjectVersions(ctx, &s3.ListObjectVersionsInput{Bucket: &loc.bucket, Prefix: &loc.key, MaxKeys: aws.Int32(maxListedVersions)})
	switch status, err := httpStatus(err), translateListError(err); {
	case errors.Is(err, fs.ErrPermission) || errors.Is(err, ErrListNotSigned):
		return b.findDeleteMarker(ctx, loc)
	case status == http.StatusBadRequest || status == http.StatusMethodNotAllowed || status == http.StatusNotImplemented:
		return nil, fmt.Errorf("%w: %w", ErrVersionsUnknown, err)
	case err != nil:
		return nil, err
	}

	var versions []*Version
	for _, v := range page.Versions {
		if aws.ToString(v.Key) != loc.key || aws.ToBool(v.IsLatest) {
			continue
		}
		version := &Version{Bucket: loc.bucket, Key: loc.key, ID: aws.ToString(v.VersionId), Size: aws.ToInt64(v.Size), ModTime: aws.ToTime(v.LastModified)}
		for _, marker := range page.DeleteMarkers { // Newest first.
			if at := aws.ToTime(marker.LastModified); aws.ToString(marker.Key) == loc.key && !at.Before(version.ModTime) {
				version.DeletedAt = at
			}
		}
		versions = append(versions, version)
	}
	return versions, nil
}

// findDeleteMarker needs only permission to read. Vended credentials rarely allow listing versions.
func (b *s3Backend) findDeleteMarker(ctx context.Context, loc s3Location) ([]*Version, error) {
	_, err := b.api.HeadObject(ctx, &s3.HeadObjectInput{Bucket: &loc.bucket, Key: &loc.key})
	if err != nil && httpStatus(err) != http.StatusNotFound {
		return nil, translateError(err)
	}
	if failed, ok := errors.AsType[*smithyhttp.ResponseError](err); ok && failed.Response.Header.Get("X-Amz-Delete-Marker") == "true" {
		return []*Version{{Bucket: loc.bucket, Key: loc.key}}, nil
	}
	return nil, fmt.Errorf("%w without the permission s3:ListBucketVersions", ErrVersionsUnknown)
}

// CanReadVersions reports whether an object is in a versioned S3 bucket, and the credentials may read it by its
// version ID. Any error means false.
func (f *FS) CanReadVersions(name string) bool {
	b, err := f.backend("stat", name)
	backend, ok := b.(*s3Backend)
	if err != nil || !ok || !isS3(schemeOf(name)) {
		return false
	}
	o, err := backend.Stat(f.ctx, name)
	if err != nil || o.VersionID == "" {
		return false
	}

	loc, err := parseS3Object(name)
	if err == nil {
		_, err = backend.api.HeadObject(f.ctx, &s3.HeadObjectInput{Bucket: &loc.bucket, Key: &loc.key, VersionId: &o.VersionID})
	}
	return err == nil
}
