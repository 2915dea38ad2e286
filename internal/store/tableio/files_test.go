package tableio

import (
	"context"
	"errors"
	"os"
	"strings"
	"testing"

	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// bucket stores s3://bucket in a directory. Closing a file waits until release is closed, and returns closeErr.
type bucket struct {
	iceio.LocalFS
	dir      string
	release  chan struct{}
	closeErr error
}

func newBucket(t *testing.T) (*bucket, *table.Table) {
	t.Helper()
	b := &bucket{dir: t.TempDir(), release: make(chan struct{})}
	return b, table.New(table.Identifier{"db", "t"}, nil, "", func(context.Context) (iceio.IO, error) { return b, nil }, nil)
}

func (b *bucket) local(name string) string { return strings.Replace(name, "s3://bucket", b.dir, 1) }
func (b *bucket) Remove(name string) error { return b.LocalFS.Remove(b.local(name)) }

func (b *bucket) Create(name string) (iceio.FileWriter, error) {
	w, err := b.LocalFS.Create(b.local(name))
	return heldWriter{w, b}, err
}

type heldWriter struct {
	iceio.FileWriter
	bucket *bucket
}

func (w heldWriter) Close() error {
	<-w.bucket.release
	return errors.Join(w.FileWriter.Close(), w.bucket.closeErr)
}

// write creates a file of three bytes, and returns the error of closing it.
func write(ctx context.Context, t *testing.T, files *Files, tbl *table.Table, name string) error {
	t.Helper()
	storage, err := files.Open(ctx, tbl)
	require.NoError(t, err)
	w, err := storage.Create(name)
	require.NoError(t, err)
	_, err = w.Write([]byte("abc"))
	require.NoError(t, err)
	return w.Close()
}

func TestFiles_RemovesOnlyWhatItCreated(t *testing.T) {
	b, tbl := newBucket(t)
	close(b.release)
	require.NoError(t, os.WriteFile(b.local("s3://bucket/live"), nil, 0o600))
	files := New()
	part := files.Part(UploadBudget{})
	require.NoError(t, write(t.Context(), t, files, tbl, "s3://bucket/a"))
	require.NoError(t, write(t.Context(), t, part, tbl, "s3://bucket/b"))
	require.Equal(t, []string{"s3://bucket/a", "s3://bucket/b"}, files.Created())

	canceled, cancel := context.WithCancel(t.Context())
	cancel()
	for range 2 {
		removed, err := part.Remove(canceled, tbl, []string{"s3://bucket/live", "s3://bucket/a", "s3://bucket/b"})
		require.ErrorIs(t, err, errNotCreated)
		require.Equal(t, []string{"s3://bucket/b"}, removed)
	}

	assert.Equal(t, []string{"s3://bucket/a"}, files.Created())
	assert.FileExists(t, b.local("s3://bucket/live"))
	assert.FileExists(t, b.local("s3://bucket/a"))
	assert.NoFileExists(t, b.local("s3://bucket/b"))
}

func TestFiles_FlushReportsBackgroundUpload(t *testing.T) {
	b, tbl := newBucket(t)
	b.closeErr = errors.New("upload failed")
	files := New()
	require.NoError(t, write(t.Context(), t, files.InBackground(t.Context()), tbl, "s3://bucket/a"), "closing does not wait")
	require.Equal(t, []string{"s3://bucket/a"}, files.Started())

	close(b.release)
	require.Equal(t, []string{"s3://bucket/a"}, files.Created())
	require.ErrorIs(t, files.Flush(), b.closeErr)
	require.ErrorContains(t, files.Flush(), "s3://bucket/a")
}

// A derived context could end before the upload does.
func TestFiles_UploadsInForegroundWithOtherContext(t *testing.T) {
	b, tbl := newBucket(t)
	b.closeErr = errors.New("upload failed")
	close(b.release)
	derived, cancel := context.WithCancel(t.Context())
	defer cancel()

	require.ErrorIs(t, write(derived, t, New().InBackground(t.Context()), tbl, "s3://bucket/a"), b.closeErr)
}

func TestPart_FailsAlone(t *testing.T) {
	b, tbl := newBucket(t)
	b.closeErr = errors.New("upload failed")
	close(b.release)
	files := New()
	part := files.Part(NewUploadBudget(1 << 20))
	require.NoError(t, write(t.Context(), t, part.InBackground(t.Context()), tbl, "s3://bucket/a"))
	require.Error(t, write(t.Context(), t, part, tbl, "s3://bucket/b"))

	require.ErrorContains(t, part.Flush(), "s3://bucket/a")
	require.ErrorContains(t, part.WriteErr(), "s3://bucket/b")
	require.NoError(t, errors.Join(files.Flush(), files.WriteErr()))
	require.Equal(t, []string{"s3://bucket/a", "s3://bucket/b"}, files.Created())
}

func TestFiles_CloseReleasesTemporaryFiles(t *testing.T) {
	temporary, err := os.CreateTemp(t.TempDir(), "")
	require.NoError(t, err)
	files := New()
	files.Part(UploadBudget{}).KeepUntilClose(temporary)

	files.Close()
	require.ErrorIs(t, temporary.Close(), os.ErrClosed)
}

func TestOpen_RejectsOtherFileIO(t *testing.T) {
	_, tbl := newBucket(t)
	_, err := Open(t.Context(), tbl)
	require.ErrorContains(t, err, "open storage of db.t: unsupported FileIO")
}
