package store

import (
	"cmp"
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"maps"
	"strings"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
	"golang.org/x/sync/semaphore"
)

// FS accesses files within a context. It implements iceberg-go's FileIO and most of its
// optional interfaces. Once the context is done, every call returns its cause and sends no request.
type FS struct {
	ctx       context.Context
	backends  Backends
	transfers *semaphore.Weighted // see transfer
	known     *KnownObjects

	denyLocal bool     // see WithoutLocalFiles
	scope     []string // see WithScope; nil permits everything
	locations []string // the part of scope that WithLocations has added
	model     Model    // see ForTable
}

var (
	_ icebergio.ReadFileIO      = (*FS)(nil)
	_ icebergio.WriteFileIO     = (*FS)(nil)
	_ icebergio.BulkRemovableIO = (*FS)(nil)
	_ icebergio.StatIO          = (*FS)(nil)
)

// NewFS returns an FS that is bound to ctx. It may share known with other views of the same object stores.
func NewFS(ctx context.Context, backends Backends, known *KnownObjects) *FS {
	return &FS{ctx: ctx, backends: backends, known: known, transfers: semaphore.NewWeighted(maxTransferBytes)}
}

// WithContext returns a view of f that is bound to ctx. Use it to clean up after a cancellation, or
// to stop all I/O when a claim is lost.
func (f *FS) WithContext(ctx context.Context) *FS {
	view := *f
	view.ctx = ctx
	return &view
}

// errLocalFile is deliberately not fs.ErrNotExist: callers must not conclude that the file is missing.
var errLocalFile = &Error{Kind: fs.ErrPermission, Err: errors.New(
	"a table whose metadata is not on this machine must not refer to local files; check the table's location, properties and manifests")}

// WithoutLocalFiles returns a view of f that fails every operation on a local path with fs.ErrPermission.
func (f *FS) WithoutLocalFiles() *FS {
	confined := *f
	confined.denyLocal = true
	return &confined
}

// Properties returns a copy of the FileIO properties for locations without credentials of their own.
func (f *FS) Properties() map[string]string { return maps.Clone(f.backends.Config()[""]) }

// DeletesDisabled reports whether s3.delete-enabled=false, which means that only the catalog may
// delete files. FS does not enforce the setting; the caller must.
func (f *FS) DeletesDisabled() bool {
	for _, props := range f.backends.Config() {
		if isFalse(props[PropDeleteEnabled]) {
			return true
		}
	}
	return false
}

// CredentialsExpiration returns when the first vended credentials expire. It returns the zero time if they
// have no known expiration or the operator's credentials are used instead.
func (f *FS) CredentialsExpiration() time.Time { return f.backends.CredentialsExpiration() }

// prefixOf identifies the credentials for path.
func (f *FS) prefixOf(path string) string { return f.backends.Config().PrefixOf(path) }

// backend returns the backend of path, provided that f may access it. Errors include op and path.
func (f *FS) backend(op, path string) (Backend, error) {
	if err := f.ctx.Err(); err != nil {
		return nil, PathError(op, path, context.Cause(f.ctx))
	}
	if f.denyLocal && IsLocal(path) {
		return nil, PathError(op, path, errLocalFile)
	}

	b, err := f.backends.For(f.ctx, f.prefixOf(path), SchemeOf(path))
	return b, PathError(op, path, err)
}

// Open opens an object for reading. A small object is downloaded in full.
func (f *FS) Open(name string) (icebergio.File, error) {
	b, err := f.backend("open", name)
	if err != nil {
		return nil, err
	}
	file, err := b.Open(f.ctx, name)
	if err == nil {
		f.known.addFile(name, file)
	}
	return file, PathError("open", name, err)
}

// OpenTail opens an object of size bytes and prefetches its end instead of its beginning. It also
// returns the object's version, for Writer.CopyRange.
func (f *FS) OpenTail(name string, size int64) (icebergio.File, string, error) {
	b, err := f.backend("open", name)
	if err != nil {
		return nil, "", err
	}
	file, version, err := b.OpenTail(f.ctx, name, size)
	if err == nil {
		f.known.addFile(name, file)
	}
	return file, version, PathError("open", name, err)
}

// CanCopy returns nil if the object store supports server-side range copies between the two paths,
// so that CopyRange need not download the data. Otherwise it returns the reason. The object store is
// probed only once.
func (f *FS) CanCopy(from, to string) error {
	if !isSameStore(from, to) {
		return PathError("copy", from, ErrDifferentStores)
	}
	if f.prefixOf(from) != f.prefixOf(to) {
		return PathError("copy", from, errDifferentCredentials)
	}

	b, err := f.backend("copy", to)
	if err != nil {
		return err
	}
	return PathError("copy", from, b.CanCopy(f.withModel(f.ctx, to), from, to))
}

// ReadFile reads a whole object, subject to [WithReadLimit]. The caller owns the returned slice.
func (f *FS) ReadFile(name string) ([]byte, error) {
	data, _, err := f.ReadDated(name)
	return data, err
}

// ReadDated is like ReadFile, and also returns the object's modification time, or the zero time if it is unknown.
func (f *FS) ReadDated(name string) (data []byte, modTime time.Time, err error) {
	file, err := f.Open(name)
	if err != nil {
		return nil, modTime, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	info, err := file.Stat()
	if err != nil {
		return nil, modTime, PathError("stat", name, err)
	}
	if info.Size() > ReadLimit(f.ctx) {
		return nil, modTime, PathError("read", name, ReadLimitError{info.Size()})
	}

	if w, ok := file.(interface{ TakeCachedContent() ([]byte, bool) }); ok {
		if data, ok := w.TakeCachedContent(); ok {
			return data, info.ModTime(), nil
		}
	}

	data = make([]byte, info.Size())
	if n, err := file.ReadAt(data, 0); n < len(data) {
		if err == nil || errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, modTime, PathError("read", name, err)
	}
	return data, info.ModTime(), nil
}

// Create starts writing an object and returns a Writer. Only a successful Close makes the object
// visible. If f's context is done first, the write is aborted.
func (f *FS) Create(name string) (icebergio.FileWriter, error) { return f.CreateWriter(name) }

// CreateWriter is like Create, but its result has the type Writer.
func (f *FS) CreateWriter(name string) (Writer, error) {
	b, err := f.backend("create", name)
	if err != nil {
		return nil, err
	}
	w, err := b.Create(f.withModel(f.ctx, name), name)
	if err != nil {
		return nil, PathError("create", name, err)
	}
	return &pathWriter{Writer: w, files: f, path: name}, nil
}

// WriteFile writes a whole object, replacing any existing object.
func (f *FS) WriteFile(name string, p []byte) error {
	w, err := f.CreateWriter(name)
	if err != nil {
		return err
	}
	if _, err := w.Write(p); err != nil {
		return errors.Join(err, w.Abort())
	}
	return w.Close() //nolint:wrapcheck // pathWriter adds the operation and path.
}

// Remove deletes an object. It is idempotent: a missing object is not an error.
func (f *FS) Remove(name string) error {
	if failed := f.TryDelete(f.ctx, []string{name}); len(failed) > 0 {
		return failed[0].Err
	}
	return nil
}

// DeleteFiles deletes objects, in batches if the object store supports them, and continues after a
// failure. It returns the deleted paths in input order, and a *DeleteError that lists the rest.
// Missing objects count as deleted. It stops when either ctx or f's context is done.
func (f *FS) DeleteFiles(ctx context.Context, paths []string) ([]string, error) {
	if len(paths) == 0 {
		return nil, nil
	}

	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	defer context.AfterFunc(f.ctx, func() { cancel(context.Cause(f.ctx)) })() //nolint:contextcheck // Either context cancels the call.

	errByPath := map[string]error{}
	groups := map[[2]string][]string{}
	for _, p := range paths {
		if err := f.CheckScope(p); err != nil {
			errByPath[p] = err
			continue
		}
		key := [2]string{f.prefixOf(p), SchemeOf(p)}
		groups[key] = append(groups[key], p)
	}

	for _, group := range groups {
		b, err := f.backend("remove", group[0])
		if err != nil {
			for _, p := range group {
				errByPath[p] = err
			}
			continue
		}
		for _, failure := range b.Delete(ctx, group) {
			errByPath[failure.Path] = PathError("remove", failure.Path, failure.Err)
		}
	}

	deleted := make([]string, 0, len(paths))
	var failed []DeleteFailure
	for _, p := range paths {
		if err, ok := errByPath[p]; ok {
			failed = append(failed, DeleteFailure{Path: p, Err: err})
			continue
		}
		deleted = append(deleted, p)
	}
	if len(failed) > 0 {
		return deleted, &DeleteError{Failed: failed}
	}
	return deleted, nil
}

// cleanupTimeout limits cleanup that continues after cancellation.
const cleanupTimeout = 30 * time.Second

// CleanupContext returns a context that ignores the cancellation of ctx and ends after 30 seconds.
func CleanupContext(ctx context.Context) (context.Context, context.CancelFunc) {
	return context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
}

// TryDelete is like DeleteFiles, but returns only the failures.
func (f *FS) TryDelete(ctx context.Context, paths []string) []DeleteFailure {
	_, err := f.DeleteFiles(ctx, paths)
	if deleteErr, ok := errors.AsType[*DeleteError](err); ok {
		return deleteErr.Failed
	}
	return nil
}

// AbortUploads aborts the unfinished multipart uploads under prefix that are at least age old by the
// object store's clock. A killed writer leaves such uploads behind, and they use space without
// appearing in listings. A dry run aborts nothing. AbortUploads returns the uploads' target paths
// even if it also returns an error.
func (f *FS) AbortUploads(prefix string, age time.Duration, dryRun bool) ([]string, error) {
	b, err := f.backend("abort uploads under", prefix)
	if err = cmp.Or(err, f.CheckScope(prefix)); err != nil {
		return nil, err
	}
	paths, err := b.AbortUploads(f.ctx, prefix, age, dryRun)
	return paths, PathError("abort uploads under", prefix, err)
}

// Stat returns the size and modification time of an object.
func (f *FS) Stat(name string) (fs.FileInfo, error) {
	o, err := f.Describe(name)
	if err != nil {
		return nil, err
	}
	return o.FileInfo(), nil
}

// Describe is like Stat, but its result also has the object's version.
func (f *FS) Describe(name string) (Object, error) { return f.describeVersion(name, "") }

// describeVersion describes a version of an object. An empty ID selects the current version.
func (f *FS) describeVersion(name, versionID string) (o Object, _ error) {
	b, err := f.backend("stat", name)
	switch {
	case err != nil:
		return o, err
	case versionID == "":
		o, err = b.Stat(f.ctx, name)
	case b.Versions() == nil:
		err = ErrNotCopied
	default:
		o, err = b.Versions().StatVersion(f.ctx, name, versionID)
	}

	if err == nil {
		f.known.add(name, versionID, o.Protection)
	}
	return o, PathError("stat", name, err)
}

// Size returns the size of a file, bypassing all caches. The error matches fs.ErrNotExist only if
// the file is definitely missing.
func (f *FS) Size(path string) (int64, error) {
	info, err := f.Stat(path)
	if err == nil {
		return info.Size(), nil
	}
	if !errors.Is(err, fs.ErrNotExist) {
		return 0, err
	}

	// The response to a HEAD request has no body, so only a GET tells a missing key from a missing bucket.
	file, _, err := f.OpenTail(path, 1)
	if err != nil {
		return 0, err
	}
	return 0, errors.Join(errors.New("the object store reports the file as both missing and present"), file.Close())
}

// Exists reports whether a file exists. It returns false for an empty path, such as the manifest
// list of a snapshot that has none.
func (f *FS) Exists(path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	_, err := f.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}

// List yields every object under prefix, recursively. The prefix is treated as a directory: "s3://b/t"
// and "s3://b/t/" are equivalent, and neither contains "s3://b/t2/x". A missing directory is empty.
// Paths begin with prefix exactly as given, and are in no particular order. Iteration stops after an
// error, or when either ctx or f's context is done.
func (f *FS) List(ctx context.Context, prefix string) iter.Seq2[Object, error] {
	return f.ListNamed(ctx, prefix, "")
}

// ListNamed is like List, but yields only the objects whose path below prefix starts with namePrefix.
// On most object stores, its cost does not depend on the number of other objects.
func (f *FS) ListNamed(ctx context.Context, prefix, namePrefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		b, err := f.backend("list", prefix)
		if err != nil {
			yield(Object{}, err)
			return
		}

		ctx, cancel := context.WithCancelCause(ctx)
		defer cancel(nil)
		defer context.AfterFunc(f.ctx, func() { cancel(context.Cause(f.ctx)) })() //nolint:contextcheck // Either context cancels the call.

		for o, err := range b.List(ctx, prefix, namePrefix) {
			if err == nil && !strings.HasPrefix(strings.TrimLeft(strings.TrimPrefix(o.Path, prefix), "/"), namePrefix) {
				continue
			}
			if !yield(o, PathError("list", prefix, err)) || err != nil {
				return
			}
		}
	}
}

// ListDirs returns the directories directly under prefix, at a cost that does not depend on their contents.
// Only Path and ListedAt are set. A missing prefix is empty.
func (f *FS) ListDirs(prefix string) ([]Object, error) {
	b, err := f.backend("list", prefix)
	if err != nil {
		return nil, err
	}
	dirs, err := b.ListDirs(f.ctx, strings.TrimRight(prefix, "/"))
	return dirs, PathError("list", prefix, err)
}

// RemoveEmptyDirs removes dir and the directories below it, unless they contain a file. Only local file systems and
// Azure's hierarchical namespace keep empty directories. It ignores errors, and does nothing outside f's scope.
func (f *FS) RemoveEmptyDirs(dir string) {
	if b, err := f.backend("remove", dir); err == nil && f.CheckScope(dir) == nil {
		b.RemoveEmptyDirs(f.ctx, strings.TrimRight(dir, "/"))
	}
}

// FileInfo returns o as an fs.FileInfo.
func (o Object) FileInfo() fs.FileInfo { return fileInfo{Object: o} }

// fileInfo adapts an Object to fs.FileInfo.
type fileInfo struct{ Object }

func (i fileInfo) Name() string       { return i.Path[strings.LastIndexByte(i.Path, '/')+1:] }
func (i fileInfo) Size() int64        { return i.Object.Size }
func (i fileInfo) Mode() fs.FileMode  { return 0o444 }
func (i fileInfo) ModTime() time.Time { return i.Object.ModTime }
func (i fileInfo) IsDir() bool        { return false }
func (i fileInfo) Sys() any           { return i.Protection }
