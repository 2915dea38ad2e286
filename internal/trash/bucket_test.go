package trash_test

import (
	"context"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
	"compactor/internal/store/local"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/trash"
)

// bucket imitates a versioned S3 bucket in a local directory. It has the trash of a table in s3://bucket/table.
type bucket struct {
	store.Backend

	t     *testing.T
	dir   string
	trash *trash.Trash

	describe       func(*store.Object)       // if set, edits the results of Stat and List
	deniesVersions bool                      // the credentials may not read versions
	isReversed     bool                      // List yields the objects in descending order
	fail           func(storetest.Call) bool // if set, selects the calls that fail
	failure        error                     // the error of those calls
}

func newBucket(t *testing.T) *bucket {
	t.Helper()
	b := &bucket{Backend: local.New(), t: t, dir: t.TempDir() + "/", failure: storetest.ErrInjected}
	faults := storetest.New(func(c storetest.Call) storetest.Fault {
		if b.fail != nil && b.fail(c) {
			return storetest.Fault{Err: b.failure}
		}
		return storetest.Fault{}
	})
	s, err := backends.New(store.Options{
		S3:   store.S3Options{Region: "us-east-1", AccessKeyID: "unused", SecretAccessKey: "unused"},
		Wrap: func(store.Backend) store.Backend { return faults.Wrap(b) },
	})
	require.NoError(t, err)
	meta, err := table.NewMetadata(tabletest.Schema(), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "s3://bucket/table", nil)
	require.NoError(t, err)
	b.trash = trash.New(s.FS(t.Context(), nil), table.New(table.Identifier{"ns", "t"}, meta, "", nil, nil))
	return b
}

// local returns the file that holds the object at path.
func (b *bucket) local(path string) string { return b.dir + strings.TrimPrefix(path, "s3://") }

// put writes an object that contains its own path, and returns that path.
func (b *bucket) put(path string) string {
	require.NoError(b.t, os.MkdirAll(filepath.Dir(b.local(path)), 0o755))
	require.NoError(b.t, os.WriteFile(b.local(path), []byte(path), 0o600))
	return path
}

// object turns the description of a local file into that of its object.
func (b *bucket) object(o store.Object) store.Object {
	o.Path, o.VersionID = "s3://"+strings.TrimPrefix(o.Path, b.dir), "1"
	if b.describe != nil {
		b.describe(&o)
	}
	return o
}

func (b *bucket) Stat(ctx context.Context, path string) (store.Object, error) {
	o, err := b.Backend.Stat(ctx, b.local(path))
	return b.object(o), err
}

func (b *bucket) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[store.Object, error] {
	var objects []store.Object
	for o, err := range b.Backend.List(ctx, b.local(prefix), namePrefix) {
		require.NoError(b.t, err)
		objects = append(objects, b.object(o))
	}
	slices.SortFunc(objects, func(x, y store.Object) int { return strings.Compare(x.Path, y.Path) })
	if b.isReversed {
		slices.Reverse(objects)
	}
	return func(yield func(store.Object, error) bool) {
		for _, o := range objects {
			if !yield(o, nil) {
				return
			}
		}
	}
}

func (b *bucket) ListDirs(ctx context.Context, prefix string) ([]store.Object, error) {
	return b.Backend.ListDirs(ctx, b.local(prefix))
}

func (b *bucket) Open(ctx context.Context, path string) (icebergio.File, error) {
	return b.Backend.Open(ctx, b.local(path))
}

func (b *bucket) OpenTail(ctx context.Context, path string, size int64) (icebergio.File, string, error) {
	return b.Backend.OpenTail(ctx, b.local(path), size)
}

func (b *bucket) Create(ctx context.Context, path string) (store.Writer, error) {
	return b.Backend.Create(ctx, b.local(path))
}

// Delete keeps an object that has a version as a file in the directory "versions".
func (b *bucket) Delete(ctx context.Context, paths []string) (failures []store.DeleteFailure) {
	for _, path := range paths {
		if o, err := b.Stat(ctx, path); err == nil && o.VersionID != "" {
			_ = b.copyFile(b.local(path), b.versionFile(path, o.VersionID))
		}
		failures = append(failures, b.Backend.Delete(ctx, []string{b.local(path)})...)
	}
	return failures
}

func (b *bucket) versionFile(path, id string) string {
	return b.dir + "versions/" + strings.TrimPrefix(path, "s3://") + "@" + id
}

func (b *bucket) Copy(_ context.Context, c store.Copy) error {
	switch {
	case c.Size < 0:
		return fs.ErrInvalid // The size decides how S3 must copy the object.
	case c.VersionID == "":
		return b.copyFile(b.local(c.From), b.local(c.To))
	case b.deniesVersions || c.Size > store.MaxVersionCopySize:
		return fs.ErrPermission
	}
	return b.copyFile(b.versionFile(c.From, c.VersionID), b.local(c.To))
}

func (b *bucket) copyFile(from, to string) error {
	if err := os.MkdirAll(filepath.Dir(to), 0o755); err != nil {
		return err
	}
	return os.Link(from, to)
}

func (b *bucket) Versions() store.Versions { return bucketVersions{canRead: !b.deniesVersions} }

type bucketVersions struct {
	store.Versions

	canRead bool
}

func (v bucketVersions) CanReadVersions(context.Context, string) bool { return v.canRead }

func (bucketVersions) VersionRules(context.Context, string) (store.VersionRules, error) {
	return nil, nil
}
