// Package local implements store.Backend for the local file system.
package local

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
	"slices"
	"strings"
	"syscall"
	"time"

	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/store"
)

// New returns the backend for file URIs and bare paths.
func New() store.Backend { return backend{} }

type backend struct {
	isExclusive bool // see draft
}

var errDirectory = &store.Error{Kind: fs.ErrInvalid, Err: errors.New("is a directory")}

func (b backend) Versions() store.Versions { return nil }

func (b backend) Open(ctx context.Context, path string) (icebergio.File, error) {
	f, _, err := b.OpenTail(ctx, path, 0)
	return f, err
}

func (b backend) OpenTail(ctx context.Context, path string, _ int64) (icebergio.File, string, error) {
	osPath, err := parseLocal(path)
	if err != nil {
		return nil, "", err
	}
	f, err := os.OpenFile(osPath, os.O_RDONLY|syscall.O_NONBLOCK, 0) // Opening a named pipe would wait for a writer.
	if err != nil {
		return nil, "", unwrapPathError(err)
	}

	info, err := f.Stat()
	if err == nil && info.IsDir() {
		err = errDirectory
	}
	if err != nil {
		return nil, "", errors.Join(unwrapPathError(err), f.Close())
	}
	return &localFile{File: f, ctx: ctx}, localVersion(info), nil
}

func localVersion(info fs.FileInfo) string {
	return fmt.Sprintf("%d-%d", info.Size(), info.ModTime().UnixNano())
}

// CanCopy always returns nil, because the kernel can copy ranges between any two files.
func (b backend) CanCopy(context.Context, string, string) error { return nil }

func (b backend) Stat(_ context.Context, path string) (store.Object, error) {
	osPath, err := parseLocal(path)
	if err != nil {
		return store.Object{}, err
	}
	info, err := os.Stat(osPath)
	if err != nil {
		return store.Object{}, unwrapPathError(err)
	}
	if info.IsDir() {
		// As in an object store, a directory is not an object.
		return store.Object{}, &store.Error{Kind: fs.ErrNotExist, Err: errors.New("is a directory")}
	}
	return store.Object{Path: path, Size: info.Size(), ModTime: info.ModTime()}, nil
}

// temporaryName matches the names under which Create writes files.
var temporaryName = regexp.MustCompile(`^\..+\.\d+\.part$`)

// AbortUploads deletes the temporary files of writers that were killed.
func (b backend) AbortUploads(ctx context.Context, prefix string, age time.Duration, dryRun bool) (paths []string, _ error) {
	for o, err := range list(ctx, prefix, func(rel string) bool { return temporaryName.MatchString(filepath.Base(rel)) }) {
		if err != nil {
			return paths, err
		}
		if o.ListedAt.Sub(o.ModTime) < age {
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

func (b backend) Delete(ctx context.Context, paths []string) []store.DeleteFailure {
	var failed []store.DeleteFailure
	for _, p := range paths {
		if err := b.deleteFile(ctx, p); err != nil {
			failed = append(failed, store.DeleteFailure{Path: p, Err: err})
		}
	}
	return failed
}

func (b backend) deleteFile(ctx context.Context, path string) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	osPath, err := parseLocal(path)
	if err != nil {
		return err
	}

	if strings.HasSuffix(osPath, "/") {
		return errDirectory
	}
	if info, err := os.Lstat(osPath); err == nil && info.IsDir() {
		return errDirectory
	}

	if err := os.Remove(osPath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		return unwrapPathError(err)
	}
	return nil
}

// List walks the directory tree. It omits files and directories that are deleted concurrently.
func (b backend) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[store.Object, error] {
	return list(ctx, prefix, func(rel string) bool { return strings.HasPrefix(rel, namePrefix) })
}

// list yields the files whose paths, relative to prefix, are wanted. The other files cost no system call.
func list(ctx context.Context, prefix string, isWanted func(rel string) bool) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		osPath, err := parseLocal(prefix)
		if err != nil {
			yield(store.Object{}, err)
			return
		}
		base := strings.TrimRight(prefix, "/")
		root := strings.TrimRight(osPath, "/")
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

			// WalkDir cleans p, so root need not be a prefix of it. The path "." means that root is a file.
			rel, _ := filepath.Rel(root, p) // It cannot fail for a path below root.
			if d.IsDir() || rel == "." || !isWanted(rel) {
				return nil
			}

			info, err := d.Info()
			if errors.Is(err, fs.ErrNotExist) {
				return nil
			}
			if err != nil {
				return unwrapPathError(err)
			}

			o := store.Object{Path: base + "/" + filepath.ToSlash(rel), Size: info.Size(), ModTime: info.ModTime(), ListedAt: time.Now()}
			if !yield(o, nil) {
				return fs.SkipAll
			}
			return nil
		})
		if err != nil {
			yield(store.Object{}, err)
		}
	}
}

func (b backend) ListDirs(_ context.Context, prefix string) (dirs []store.Object, _ error) {
	osPath, err := parseLocal(prefix)
	if err != nil {
		return nil, err
	}
	entries, err := os.ReadDir(osPath)
	if err != nil && !errors.Is(err, fs.ErrNotExist) && !errors.Is(err, syscall.ENOTDIR) {
		return nil, unwrapPathError(err)
	}

	for _, entry := range entries {
		if entry.IsDir() {
			dirs = append(dirs, store.Object{Path: prefix + "/" + entry.Name(), ListedAt: time.Now()})
		}
	}
	return dirs, nil
}

// RemoveEmptyDirs follows no symbolic link.
func (b backend) RemoveEmptyDirs(ctx context.Context, dir string) {
	root, err := parseLocal(dir)
	if err != nil || !store.IsLocal(dir) {
		return
	}

	var dirs []string
	_ = filepath.WalkDir(root, func(path string, entry fs.DirEntry, _ error) error {
		if entry != nil && entry.IsDir() {
			dirs = append(dirs, path)
		}
		return context.Cause(ctx)
	})
	for _, path := range slices.Backward(dirs) {
		_ = syscall.Rmdir(path) // It fails unless the directory is empty.
	}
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
