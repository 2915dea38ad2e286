package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"iter"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"syscall"
	"time"

	icebergio "github.com/apache/iceberg-go/io"
)

// localBackend serves the local file system.
type localBackend struct{}

func (b localBackend) Open(ctx context.Context, path string) (icebergio.File, error) {
	loc, err := parseLocal(path)
	if err != nil {
		return nil, err
	}
	f, err := os.Open(loc.path)
	if err != nil {
		return nil, unwrapPathError(err)
	}

	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = &storageError{kind: fs.ErrInvalid, err: errors.New("is a directory")}
	}
	if err != nil {
		return nil, errors.Join(unwrapPathError(err), f.Close())
	}
	return &localFile{File: f, ctx: ctx}, nil
}

func (b localBackend) OpenTail(ctx context.Context, path string, _ int64) (icebergio.File, string, error) {
	f, err := b.Open(ctx, path)
	if err != nil {
		return nil, "", err
	}
	info, err := f.Stat()
	if err != nil {
		return nil, "", errors.Join(unwrapPathError(err), f.Close())
	}
	return f, localVersion(info), nil
}

func localVersion(info fs.FileInfo) string {
	return fmt.Sprintf("%d-%d", info.Size(), info.ModTime().UnixNano())
}

// CanCopy always returns nil, because the kernel can copy ranges between any two files.
func (b localBackend) CanCopy(context.Context, string, string) error { return nil }

func (b localBackend) Stat(_ context.Context, path string) (Object, error) {
	loc, err := parseLocal(path)
	if err != nil {
		return Object{}, err
	}
	info, err := os.Stat(loc.path)
	if err != nil {
		return Object{}, unwrapPathError(err)
	}
	if info.IsDir() {
		// As in an object store, a directory is not an object.
		return Object{}, &storageError{kind: fs.ErrNotExist, err: errors.New("is a directory")}
	}
	return Object{Path: path, Size: info.Size(), ModTime: info.ModTime()}, nil
}

// temporaryName matches the names under which Create writes files.
var temporaryName = regexp.MustCompile(`^\..+\.\d+\.part$`)

// AbortUploads deletes the temporary files of writers that were killed.
func (b localBackend) AbortUploads(ctx context.Context, prefix string, age time.Duration, dryRun bool) (paths []string, _ error) {
	for o, err := range b.List(ctx, prefix, "") {
		if err != nil {
			return paths, err
		}
		if !temporaryName.MatchString(filepath.Base(o.Path)) || o.ListedAt.Sub(o.ModTime) < age {
			continue
		}
		if !dryRun {
			if err := b.deleteFile(ctx, o.Path); err != nil {
				return paths, err
			}
		}
		paths = append(paths, o.Path)
	}
	return paths, nil
}

func (b localBackend) Delete(ctx context.Context, paths []string) []DeleteFailure {
	var failed []DeleteFailure
	for _, p := range paths {
		if err := b.deleteFile(ctx, p); err != nil {
			failed = append(failed, DeleteFailure{Path: p, Err: err})
		}
	}
	return failed
}

func (b localBackend) deleteFile(ctx context.Context, path string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	loc, err := parseLocal(path)
	if err != nil {
		return err
	}

	if strings.HasSuffix(loc.path, "/") {
		return &storageError{kind: fs.ErrInvalid, err: errors.New("is a directory")}
	}
	if info, err := os.Lstat(loc.path); err == nil && info.IsDir() {
		return &storageError{kind: fs.ErrInvalid, err: errors.New("is a directory")}
	}

	if err := os.Remove(loc.path); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return unwrapPathError(err)
	}
	return nil
}

// List walks the directory tree. It omits files and directories that are deleted concurrently.
func (b localBackend) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[Object, error] {
	return func(yield func(Object, error) bool) {
		loc, err := parseLocal(prefix)
		if err != nil {
			yield(Object{}, err)
			return
		}
		base := strings.TrimRight(prefix, "/")
		root := strings.TrimRight(loc.path, "/")
		root = cmp.Or(root, "/")

		err = filepath.WalkDir(root, func(p string, d fs.DirEntry, err error) error {
			if ctx.Err() != nil {
				return context.Cause(ctx)
			}
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil {
				return unwrapPathError(err)
			}

			// An empty relative path means that the prefix is a file, not a directory.
			rel := strings.TrimPrefix(strings.TrimPrefix(p, root), "/")
			if d.IsDir() || rel == "" || !strings.HasPrefix(rel, namePrefix) {
				return nil
			}

			info, err := d.Info()
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil {
				return unwrapPathError(err)
			}

			o := Object{Path: base + "/" + filepath.ToSlash(rel), Size: info.Size(), ModTime: info.ModTime(), ListedAt: time.Now()}
			if !yield(o, nil) {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil {
			yield(Object{}, err)
		}
	}
}

func (b localBackend) ListDirs(_ context.Context, prefix string) (dirs []Object, _ error) {
	loc, err := parseLocal(prefix)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(loc.path)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, unwrapPathError(err)
	}

	for _, entry := range entries {
		if entry.IsDir() {
			dirs = append(dirs, Object{Path: prefix + "/" + entry.Name(), ListedAt: time.Now()})
		}
	}
	return dirs, nil
}

// unwrapPathError strips the operation and path from an os error, because FS adds its own.
func unwrapPathError(err error) error {
	if pe, ok := errors.AsType[*fs.PathError](err); ok {
		return pe.Err
	}
	return err
}

// localFile is a file whose reads fail once its context is done.
type localFile struct {
	*os.File
	ctx context.Context
}

func (f *localFile) Read(p []byte) (int, error) {
	if f.ctx.Err() != nil {
		return 0, context.Cause(f.ctx)
	}
	return f.File.Read(p) //nolint:wrapcheck // io.EOF must not be wrapped.
}

func (f *localFile) ReadAt(p []byte, off int64) (int, error) {
	if f.ctx.Err() != nil {
		return 0, context.Cause(f.ctx)
	}
	return f.File.ReadAt(p, off) //nolint:wrapcheck // io.EOF must not be wrapped.
}

// WriteTo overrides os.File.WriteTo, which would ignore the context.
func (f *localFile) WriteTo(w io.Writer) (int64, error) {
	return io.Copy(w, struct{ io.Reader }{f}) //nolint:wrapcheck // A wrapper passes errors through.
}

// Create opens a temporary file next to the target, creating directories as needed.
func (b localBackend) Create(ctx context.Context, path string) (Writer, error) {
	loc, err := parseLocal(path)
	if err != nil {
		return nil, err
	}
	if strings.HasSuffix(loc.path, "/") {
		return nil, &storageError{kind: fs.ErrInvalid, err: errors.New("is a directory")}
	}

	dir, name := filepath.Split(loc.path)
	dir = cmp.Or(dir, ".")
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return nil, unwrapPathError(err)
	}

	// The leading dot keeps other tools from mistaking the file for a data file.
	tmp, err := os.CreateTemp(dir, "."+name+".*.part")
	if err != nil {
		return nil, unwrapPathError(err)
	}
	w := &localWriter{file: tmp, target: loc.path}
	w.begin(ctx)
	w.abortOnCancel(ctx, w.abort)
	return w, nil
}

// localWriter writes a temporary file and renames it to the target on Close.
type localWriter struct {
	writerState
	target string
	file   *os.File

	isExclusive bool // Close fails with fs.ErrExist if the target exists and the file system can tell
}

func (w *localWriter) Write(p []byte) (int, error) {
	w.mu.Lock()
	defer w.mu.Unlock()
	if err := w.checkOpen(); err != nil {
		return 0, err
	}
	n, err := w.file.Write(p)
	return n, unwrapPathError(err)
}

func (w *localWriter) ReadFrom(r io.Reader) (int64, error) { return copyBuffered(w, r) }

// CopyRange copies in the kernel (copy_file_range), sharing blocks if the file system supports it.
func (w *localWriter) CopyRange(path, version string, off, n int64) (err error) {
	loc, err := parseLocal(path)
	if err != nil {
		return err
	}
	in, err := os.Open(loc.path)
	if err != nil {
		return unwrapPathError(err)
	}
	defer func() { err = errors.Join(err, in.Close()) }()

	info, err := in.Stat()
	if err != nil {
		return unwrapPathError(err)
	}
	if localVersion(info) != version {
		return errObjectReplaced
	}
	if _, err := in.Seek(off, io.SeekStart); err != nil {
		return unwrapPathError(err)
	}

	w.mu.Lock()
	defer w.mu.Unlock()
	for n > 0 {
		if err := w.checkOpen(); err != nil {
			return err
		}
		written, err := w.file.ReadFrom(io.LimitReader(in, min(n, copyPartSize)))
		if err == nil && written == 0 {
			err = errObjectReplaced
		}
		if err != nil {
			return unwrapPathError(err)
		}
		n -= written
	}
	return nil
}

// Close syncs the file, renames it and then syncs its directory. A crash leaves either a hidden
// temporary file or the complete target.
func (w *localWriter) Close() error {
	w.mu.Lock()
	defer w.mu.Unlock()

	err := w.checkOpen()
	if err == nil {
		err = w.publish()
	}
	if err != nil {
		return errors.Join(err, w.discard(err))
	}
	w.release(errWriterDone)
	return nil
}

func (w *localWriter) publish() error {
	if err := w.file.Chmod(0o644); err != nil {
		return unwrapPathError(err)
	}
	if err := w.file.Sync(); err != nil {
		return unwrapPathError(err)
	}
	if err := w.file.Close(); err != nil {
		return unwrapPathError(err)
	}

	if err := w.rename(); err != nil {
		return fmt.Errorf("rename: %w", err)
	}
	return syncDirectory(filepath.Dir(w.target))
}

//nolint:wrapcheck // The caller adds the operation.
func (w *localWriter) rename() error {
	if w.isExclusive {
		// Unlike a rename, a link never replaces its target. Not every file system has links.
		switch err := os.Link(w.file.Name(), w.target); {
		case err == nil:
			return os.Remove(w.file.Name())
		case errors.Is(err, fs.ErrExist):
			return err
		}
	}
	return os.Rename(w.file.Name(), w.target)
}

func syncDirectory(path string) error {
	dir, err := os.Open(path)
	if err != nil {
		return unwrapPathError(err)
	}
	return unwrapPathError(errors.Join(dir.Sync(), dir.Close()))
}

func (w *localWriter) Abort() error { return w.abort(errWriterDone) }

func (w *localWriter) abort(reason error) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.discard(reason)
}

func (w *localWriter) discard(reason error) error {
	if w.done {
		return nil
	}
	w.release(reason)
	_ = w.file.Close() // The file is being discarded and may already be closed.
	if err := os.Remove(w.file.Name()); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return unwrapPathError(err)
	}
	return nil
}
