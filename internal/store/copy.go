package store

import (
	"context"
	"errors"
	"fmt"
)

const (
	// MinPartSize is the size of the smallest part of a multipart upload, in bytes.
	MinPartSize = 5 << 20
	// CopyPartSize is the maximum size of a copied part, in bytes. The object store responds only
	// after copying the whole part, and a part that it fails to copy must fit in memory.
	CopyPartSize = 32 << 20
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
		return PathError("copy", c.From, errDifferentStores)
	}
	b, err := f.backend("copy", c.From)
	if err != nil {
		return err
	}
	return PathError("copy", c.From, b.Copy(f.ctx, c))
}

var errDifferentStores = errors.New("source and target are in different stores")

func isSameStore(from, to string) bool {
	a, b := SchemeOf(from), SchemeOf(to)
	return a == b || isS3(a) && isS3(b) || IsLocal(from) && IsLocal(to)
}

// CopyInParts copies the current version of an object with Writer.CopyRange.
func CopyInParts(ctx context.Context, b Backend, c Copy) error {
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
	if info.Size() >= MinPartSize {
		_ = b.CanCopy(ctx, c.From, c.To) // The probe enables server-side copies. Without them, CopyRange downloads.
	}

	w, err := b.Create(ctx, c.To)
	if err != nil {
		return err
	}
	if err := w.CopyRange(c.From, version, 0, info.Size()); err != nil {
		return errors.Join(err, w.Abort())
	}
	return w.Close() //nolint:wrapcheck // FS.Copy adds the operation and path.
}
