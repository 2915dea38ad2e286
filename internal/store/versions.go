package store

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
)

// ErrVersionsUnknown means that listing object versions is unsupported or not permitted.
var ErrVersionsUnknown = errors.New("object versions cannot be listed")

// Version is a noncurrent version of an S3 object.
type Version struct {
	Bucket, Key string
	ID          string // empty if only a delete marker is visible; the size and time are then unknown
	Size        int64
	ModTime     time.Time
	DeletedAt   time.Time // of the first delete marker after the version; zero if there is none
}

// Versions implements the methods of FS for a versioned bucket.
type Versions interface {
	PreviousVersions(ctx context.Context, path string) ([]*Version, error)
	CanReadVersions(ctx context.Context, path string) bool
	// VersionRules returns the lifecycle rules of the bucket of path, or else those that the operator has stated.
	VersionRules(ctx context.Context, path string) (VersionRules, error)
	OpenVersion(ctx context.Context, path, versionID string) (icebergio.File, error)
	StatVersion(ctx context.Context, path, versionID string) (Object, error)
	// Tags returns the tags of a version. An empty ID selects the current version.
	Tags(ctx context.Context, path, versionID string) (url.Values, error)
}

// PreviousVersions returns the noncurrent versions of an object, newest first.
func (f *FS) PreviousVersions(name string) ([]*Version, error) {
	const op = "list versions of"
	b, err := f.backend(op, name)
	if err != nil || IsLocal(name) {
		return nil, err
	}

	if b.Versions() == nil || !isS3(SchemeOf(name)) {
		return nil, fmt.Errorf("%w on this object store", ErrVersionsUnknown)
	}
	versions, err := b.Versions().PreviousVersions(f.ctx, name)
	return versions, PathError(op, name, err)
}

// CanReadVersions reports whether an object is in a versioned S3 bucket, and the credentials may read it by its
// version ID. Any error means false.
func (f *FS) CanReadVersions(name string) bool {
	b, err := f.backend("stat", name)
	return err == nil && b.Versions() != nil && isS3(SchemeOf(name)) && b.Versions().CanReadVersions(f.ctx, name)
}

// NullVersion is the version ID of an S3 object that was written while its bucket had no versioning. Object.VersionID
// is empty for such an object, because a delete keeps that version only while versioning is enabled.
const NullVersion = "null"

// CanReadVersion reports whether a version of an object exists and may be read. Any error means false.
func (f *FS) CanReadVersion(name, versionID string) bool {
	_, err := f.describeVersion(name, versionID)
	return err == nil
}

// VersionRule is a lifecycle rule that deletes or archives noncurrent versions.
type VersionRule struct {
	Prefix string        // of the keys that it covers
	After  time.Duration // since the object was deleted
}

// VersionRules are the rules of one bucket.
type VersionRules []VersionRule

// Keep reports whether the version of the object at name stays readable for period after that object is deleted.
func (rules VersionRules) Keep(name string, period time.Duration) bool {
	_, key := SplitLocation(name)
	return !slices.ContainsFunc(rules, func(r VersionRule) bool { return r.After < period && strings.HasPrefix(key, r.Prefix) })
}

// VersionRules returns the rules that end the noncurrent versions in the versioned bucket of name. After an error, no
// version can be relied on.
func (f *FS) VersionRules(name string) (VersionRules, error) {
	const op = "read the lifecycle rules of"
	b, err := f.backend(op, name)
	if err != nil {
		return nil, err
	}
	if b.Versions() == nil {
		return nil, PathError(op, name, errors.ErrUnsupported)
	}
	rules, err := b.Versions().VersionRules(f.ctx, name)
	return rules, PathError(op, name, err)
}
