package store

import (
	"context"
	"errors"
	"io"
	"io/fs"
	"iter"
	"maps"
	"strings"
	"time"

	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/avrofile"
)

// FS is a view of a Store that is bound to a context. It implements iceberg-go's FileIO and its
// optional interfaces. Once the context is done, every call returns its cause and sends no request.
type FS struct {
	ctx context.Context
	mux *backendMux

	denyLocal bool   // see WithoutLocalFiles
	readLimit *int64 // see WithReadLimit
}

var (
	_ icebergio.ReadFileIO      = (*FS)(nil)
	_ icebergio.WriteFileIO     = (*FS)(nil)
	_ icebergio.BulkRemovableIO = (*FS)(nil)
	_ icebergio.StatIO          = (*FS)(nil)
	_ icebergio.ListableIO      = (*FS)(nil)
)

// WithContext returns a view of f that is bound to ctx. Use it to clean up after a cancellation, or
// to stop all I/O when a claim is lost.
func (f *FS) WithContext(ctx context.Context) *FS {
	view := *f
	view.ctx = ctx
	return &view
}

// ErrReadLimit means that a document is larger than its reader allows.
var ErrReadLimit = errors.New("the document exceeds the read limit")

// WithReadLimit returns a view of f on which ReadFile fails with ErrReadLimit for more than limit bytes.
func (f *FS) WithReadLimit(limit int64) *FS {
	view := *f
	view.readLimit = &limit
	return &view
}

// WithVendedCredentials returns a view of f that uses the renewable credentials v. It first offers f's own
// credentials to v, in case they expire later.
func (f *FS) WithVendedCredentials(v *VendedCredentials) *FS {
	v.UpdateIfNewer(f.mux.props)
	return &FS{ctx: f.ctx, denyLocal: f.denyLocal, mux: &backendMux{store: f.mux.store, props: f.mux.props, vended: v, scope: f.mux.scope, backends: map[string]Backend{}}}
}

// Properties returns a copy of the FileIO properties that f was created with.
func (f *FS) Properties() map[string]string { return maps.Clone(f.mux.props) }

// DeletesDisabled reports whether s3.delete-enabled=false, which means that only the catalog may
// delete files. FS does not enforce the setting; the caller must.
func (f *FS) DeletesDisabled() bool { return isFalse(f.mux.props[propDeleteEnabled]) }

// CredentialsExpiration returns when the vended credentials expire. It returns the zero time if they
// have no known expiration or the operator's credentials are used instead.
func (f *FS) CredentialsExpiration() time.Time {
	if f.mux.store.opts.S3.AccessKeyID != "" {
		return time.Time{}
	}
	if f.mux.vended != nil {
		return f.mux.vended.Expires()
	}
	return tokenExpiration(f.mux.props)
}

// backend returns the backend of path, provided that f may access it. Errors include op and path.
func (f *FS) backend(op, path string) (Backend, error) {
	if err := f.ctx.Err(); err != nil {
		return nil, pathError(op, path, context.Cause(f.ctx))
	}
	if f.denyLocal && IsLocal(path) {
		return nil, pathError(op, path, errLocalFile)
	}

	b, err := f.mux.backend(f.ctx, path)
	return b, pathError(op, path, err)
}

// Open opens an object for reading. A small object is downloaded in full. Remote Avro files are cached.
func (f *FS) Open(name string) (icebergio.File, error) {
	b, err := f.backend("open", name)
	if err != nil {
		return nil, err
	}

	if cache := f.mux.store.avroCache; cache != nil && avrofile.HasExtension(name) && !IsLocal(name) {
		file, err := cache.Open(f.mux.scope, name, func() (icebergio.File, error) { return b.Open(f.ctx, name) })
		return file, pathError("open", name, err)
	}
	file, err := b.Open(f.ctx, name)
	return file, pathError("open", name, err)
}

// OpenTail opens an object of size bytes and prefetches its end instead of its beginning. It also
// returns the object's version, for Writer.CopyRange.
func (f *FS) OpenTail(name string, size int64) (icebergio.File, string, error) {
	b, err := f.backend("open", name)
	if err != nil {
		return nil, "", err
	}
	file, version, err := b.OpenTail(f.ctx, name, size)
	return file, version, pathError("open", name, err)
}

// CanCopy returns nil if the object store supports server-side range copies between the two paths,
// so that CopyRange need not download the data. Otherwise it returns the reason. The object store is
// probed only once.
func (f *FS) CanCopy(from, to string) error {
	if !isSameStore(from, to) {
		return pathError("copy", from, errDifferentStores)
	}

	b, err := f.backend("copy", to)
	if err != nil {
		return err
	}
	return pathError("copy", from, b.CanCopy(f.ctx, from, to))
}

// ReadFile reads a whole object. The caller owns the returned slice.
func (f *FS) ReadFile(name string) (data []byte, err error) {
	file, err := f.Open(name)
	if err != nil {
		return nil, err
	}
	defer func() { err = errors.Join(err, file.Close()) }()

	info, err := file.Stat()
	if err != nil {
		return nil, pathError("stat", name, err)
	}
	if f.readLimit != nil && info.Size() > *f.readLimit {
		return nil, pathError("read", name, ErrReadLimit)
	}

	if w, ok := file.(interface{ takeCachedContent() ([]byte, bool) }); ok {
		if data, ok := w.takeCachedContent(); ok {
			return data, nil
		}
	}

	data = make([]byte, info.Size())
	if n, err := file.ReadAt(data, 0); n < len(data) {
		if err == nil || errors.Is(err, io.EOF) {
			err = io.ErrUnexpectedEOF
		}
		return nil, pathError("read", name, err)
	}
	return data, nil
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
	w, err := b.Create(f.ctx, name)
	if err != nil {
		return nil, pathError("create", name, err)
	}
	return &pathWriter{Writer: w, path: name}, nil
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
	b, err := f.backend("remove", name)
	if err != nil {
		return err
	}
	if failed := b.Delete(f.ctx, []string{name}); len(failed) > 0 {
		return pathError("remove", name, failed[0].Err)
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
	groups := map[string][]string{}
	for _, p := range paths {
		scheme := schemeOf(p)
		groups[scheme] = append(groups[scheme], p)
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
			errByPath[failure.Path] = pathError("remove", failure.Path, failure.Err)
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

// AbortUploads aborts the unfinished multipart uploads under prefix that are at least age old by the
// object store's clock. A killed writer leaves such uploads behind, and they use space without
// appearing in listings. A dry run aborts nothing. AbortUploads returns the uploads' target paths
// even if it also returns an error; see ErrUploadListIncomplete.
func (f *FS) AbortUploads(prefix string, age time.Duration, dryRun bool) ([]string, error) {
	b, err := f.backend("abort uploads under", prefix)
	if err != nil {
		return nil, err
	}
	paths, err := b.AbortUploads(f.ctx, prefix, age, dryRun)
	return paths, pathError("abort uploads under", prefix, err)
}

// Stat returns the size and modification time of an object.
func (f *FS) Stat(name string) (fs.FileInfo, error) {
	o, err := f.Describe(name)
	if err != nil {
		return nil, err
	}
	return fileInfo{Object: o}, nil
}

// Describe is like Stat, but its result also has the object's version.
func (f *FS) Describe(name string) (Object, error) {
	b, err := f.backend("stat", name)
	if err != nil {
		return Object{}, err
	}
	o, err := b.Stat(f.ctx, name)
	return o, pathError("stat", name, err)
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
			if !yield(o, pathError("list", prefix, err)) || err != nil {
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
	return dirs, pathError("list", prefix, err)
}

// WalkDir calls fn for root and then for every object under it. It does not visit subdirectories
// themselves. The walk stops if fn returns fs.SkipAll, or fs.SkipDir for root.
func (f *FS) WalkDir(root string, fn fs.WalkDirFunc) error {
	err := fn(root, fs.FileInfoToDirEntry(fileInfo{Object{Path: root}, fs.ModeDir}), nil)
	if errors.Is(err, fs.SkipDir) || errors.Is(err, fs.SkipAll) {
		return nil
	}
	if err != nil {
		return err
	}

	for o, err := range f.List(f.ctx, root) {
		if err != nil {
			return fn(root, nil, err)
		}
		if err := fn(o.Path, fs.FileInfoToDirEntry(fileInfo{Object: o}), nil); err != nil {
			if errors.Is(err, fs.SkipAll) {
				return nil
			}
			return err
		}
	}
	return nil
}

// fileInfo adapts an Object to fs.FileInfo. The mode is set only for the root of a walk.
type fileInfo struct {
	Object
	mode fs.FileMode
}

func (i fileInfo) Name() string       { return i.Path[strings.LastIndexByte(i.Path, '/')+1:] }
func (i fileInfo) Size() int64        { return i.Object.Size }
func (i fileInfo) Mode() fs.FileMode  { return i.mode | 0o444 }
func (i fileInfo) ModTime() time.Time { return i.Object.ModTime }
func (i fileInfo) IsDir() bool        { return i.mode.IsDir() }
func (i fileInfo) Sys() any           { return nil }
