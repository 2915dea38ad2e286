package store

import (
	"context"
	"testing"

	"github.com/aws/aws-sdk-go-v2/service/s3"
)

// UseEqualParts makes the backend for path use parts of equal size in multipart uploads.
func (f *FS) UseEqualParts(t *testing.T, path string) { f.s3(t, path).equalParts = true }

// HasFreeCopySlot reports whether another copy request would be sent without waiting.
func (f *FS) HasFreeCopySlot(t *testing.T, path string) bool {
	slots := f.s3(t, path).copies.slots
	acquired := slots.TryAcquire(1)
	if acquired {
		slots.Release(1)
	}
	return acquired
}

func (f *FS) s3(t *testing.T, path string) *s3Backend {
	t.Helper()
	b, err := f.backend("test", path)
	if err != nil {
		t.Fatal(err)
	}
	return b.(*s3Backend)
}

// UsePageSize makes the backend for path list the given number of keys per request.
func (f *FS) UsePageSize(t *testing.T, path string, keys int32) {
	b := f.s3(t, path)
	b.api = smallPages{s3API: b.api, keys: keys}
}

type smallPages struct {
	s3API
	keys int32
}

func (p smallPages) ListObjectsV2(ctx context.Context, in *s3.ListObjectsV2Input, o ...func(*s3.Options)) (*s3.ListObjectsV2Output, error) {
	in.MaxKeys = &p.keys
	return p.s3API.ListObjectsV2(ctx, in, o...)
}
