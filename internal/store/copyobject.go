package store

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net/http"
	"net/url"
	"os"
	"path/filepath"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/s3"
	"github.com/aws/aws-sdk-go-v2/service/s3/types"
)

// MaxVersionCopySize is the size of the largest object version that FS.Copy can copy, in bytes. It is
// the limit of S3's CopyObject.
const MaxVersionCopySize = 5 << 30

// Copy describes a copy of a whole object.
type Copy struct {
	From      string
	VersionID string // of From in a versioned S3 bucket; empty for the current version
	Size      int64  // of From, in bytes
	To        string
	// Link allows a hard link, which takes no space and keeps the source's modification time.
	Link bool
}

// Copy copies an object within one object store, on the server if possible. The copy becomes visible
// only when it is complete.
//
// The caller must have established that c.To does not exist. If it has been created since, Amazon S3
// and local file systems with hard links keep it and return fs.ErrExist. Other stores replace it.
func (f *FS) Copy(c Copy) error {
	if !isSameStore(c.From, c.To) {
		return pathError("copy", c.From, errDifferentStores)
	}
	b, err := f.backend("copy", c.From)
	if err != nil {
		return err
	}
	return pathError("copy", c.From, b.Copy(f.ctx, c))
}

var errDifferentStores = errors.New("source and target are in different stores")

func isSameStore(from, to string) bool {
	a, b := schemeOf(from), schemeOf(to)
	return a == b || isS3(a) && isS3(b) || IsLocal(from) && IsLocal(to)
}

// objectCopier is an s3API that can copy an object in one request.
type objectCopier interface {
	CopyObject(ctx context.Context, in *s3.CopyObjectInput, o ...func(*s3.Options)) (*s3.CopyObjectOutput, error)
}

// Copy sends CopyObject. Azure, and objects that are too large for that request, are copied in parts.
func (b *s3Backend) Copy(ctx context.Context, c Copy) error {
	api, ok := b.api.(objectCopier)
	if !ok || c.Size > MaxVersionCopySize {
		return copyInParts(ctx, b, c)
	}
	from, err := parseS3Object(c.From)
	if err != nil {
		return err
	}
	to, err := parseS3Object(c.To)
	if err != nil {
		return err
	}

	source := from.bucket + "/" + escapeKey(from.key)
	if c.VersionID != "" {
		source += "?versionId=" + url.QueryEscape(c.VersionID)
	}
	in := &s3.CopyObjectInput{
		Bucket: &to.bucket, Key: &to.key, CopySource: &source, ServerSideEncryption: b.opts.sse, SSEKMSKeyId: b.opts.kmsKey(),
		StorageClass: b.opts.properties.storageClass, ACL: b.opts.properties.acl,
	}
	if b.serverIs("AmazonS3") {
		// Copying the source's tags would need a permission that vended credentials lack.
		in.IfNoneMatch, in.TaggingDirective, in.Tagging = aws.String("*"), types.TaggingDirectiveReplace, b.opts.properties.tagging()
	}

	out, err := api.CopyObject(ctx, in)
	switch {
	case httpStatus(err) == http.StatusPreconditionFailed:
		return &storageError{kind: fs.ErrExist, err: err}
	case err != nil:
		return translateError(err)
	case out.CopyObjectResult == nil || out.CopyObjectResult.ETag == nil:
		return errMissingETag // A store that ignores the copy source writes an empty object.
	}
	return nil
}

// copyInParts copies the current version of an object with Writer.CopyRange.
func copyInParts(ctx context.Context, b Backend, c Copy) error {
	if c.VersionID != "" {
		return fmt.Errorf("%w: version %s cannot be copied in one request; remove the object's delete marker instead", errors.ErrUnsupported, c.VersionID)
	}
	source, version, err := b.OpenTail(ctx, c.From, c.Size)
	if err != nil {
		return err
	}
	info, err := source.Stat()
	if err = errors.Join(err, source.Close()); err != nil {
		return err
	}
	if info.Size() >= minPartSize {
		_ = b.CanCopy(ctx, c.From, c.To) // The probe enables server-side copies. Without them, CopyRange downloads.
	}

	w, err := b.Create(ctx, c.To)
	if err != nil {
		return err
	}
	if err := w.CopyRange(c.From, version, 0, info.Size()); err != nil {
		return errors.Join(err, w.Abort())
	}
	if local, ok := w.(*localWriter); ok {
		local.isExclusive = true
	}
	return w.Close() //nolint:wrapcheck // FS.Copy adds the operation and path.
}

// Copy makes a hard link if c allows it and the file system supports it. It rejects a symbolic link,
// which could expose a file from anywhere on the machine.
func (b localBackend) Copy(ctx context.Context, c Copy) error {
	from, err := parseLocal(c.From)
	if err != nil {
		return err
	}
	to, err := parseLocal(c.To)
	if err != nil {
		return err
	}
	info, err := os.Lstat(from.path)
	if err != nil {
		return unwrapPathError(err)
	}
	if !info.Mode().IsRegular() {
		return &storageError{kind: fs.ErrInvalid, err: errors.New("is not a regular file")}
	}

	if c.Link && os.MkdirAll(filepath.Dir(to.path), 0o755) == nil && os.Link(from.path, to.path) == nil {
		return syncDirectory(filepath.Dir(to.path))
	}
	return copyInParts(ctx, b, c)
}
