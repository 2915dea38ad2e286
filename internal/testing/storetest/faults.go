// Package storetest injects faults into a working store.
package storetest

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"sync"
	"time"

	icebergio "github.com/apache/iceberg-go/io"

	"compactor/internal/store"
)

// Op identifies a storage operation that can fail.
type Op string

// Intercepted operations. Read covers a file's Read and ReadAt. Write and Close apply to writers.
const (
	Open   Op = "open"
	Read   Op = "read"
	Create Op = "create"
	Write  Op = "write"
	Close  Op = "close"
	Copy   Op = "copy"
	Delete Op = "delete"
	List   Op = "list"
	Stat   Op = "stat"
)

// ErrInjected is the default error of an injected failure.
var ErrInjected = errors.New("injected fault")

// Call is one call that passes through Faults.
type Call struct {
	N    int // zero-based sequence number across all operations
	Op   Op
	Path string
}

// Fault describes how a call fails. The zero value injects nothing.
type Fault struct {
	Err            error         // returned instead of calling the backend
	AfterOperation bool          // Close, Copy and Delete only: perform the operation, then return Err
	Delay          time.Duration // wait before the call, unless the context is done
	Truncate       int64         // Open only: truncate the file to this many bytes; 0 disables truncation
}

// Faults intercepts the calls to a store. Pass its Wrap method as store.Options.Wrap. It is safe for
// concurrent use and may be shared between stores.
type Faults struct {
	mu     sync.Mutex
	n      int
	decide func(Call) Fault
}

// New returns a Faults that calls decide for each operation. Calls to decide are serialized.
func New(decide func(Call) Fault) *Faults { return &Faults{decide: decide} }

// FailCall returns a Faults that fails only call number n, counting from 0.
func FailCall(n int) *Faults {
	return New(func(c Call) Fault {
		if c.N == n {
			return Fault{Err: ErrInjected}
		}
		return Fault{}
	})
}

// Wrap returns b with fault injection.
func (f *Faults) Wrap(b store.Backend) store.Backend { return &faultyBackend{Backend: b, faults: f} }

func (f *Faults) inject(ctx context.Context, op Op, path string) (Fault, error) {
	f.mu.Lock()
	c := Call{N: f.n, Op: op, Path: path}
	f.n++
	fault := f.decide(c)
	f.mu.Unlock()

	if fault.Delay > 0 {
		t := time.NewTimer(fault.Delay)
		defer t.Stop()
		select {
		case <-ctx.Done():
			return fault, context.Cause(ctx)
		case <-t.C:
		}
	}

	if fault.Err != nil {
		return fault, fmt.Errorf("call %d: %w", c.N, fault.Err)
	}
	return fault, nil
}

type faultyBackend struct {
	store.Backend
	faults *Faults
}

func (b *faultyBackend) Open(ctx context.Context, path string) (icebergio.File, error) {
	fault, err := b.faults.inject(ctx, Open, path)
	if err != nil {
		return nil, err
	}
	file, err := b.Backend.Open(ctx, path)
	if err != nil {
		return nil, err
	}
	return &faultyFile{File: file, backend: b, ctx: ctx, path: path, end: fault.Truncate}, nil
}

func (b *faultyBackend) Create(ctx context.Context, path string) (store.Writer, error) {
	if _, err := b.faults.inject(ctx, Create, path); err != nil {
		return nil, err
	}
	w, err := b.Backend.Create(ctx, path)
	if err != nil {
		return nil, err
	}
	return &faultyWriter{Writer: w, backend: b, ctx: ctx, path: path}, nil
}

func (b *faultyBackend) Copy(ctx context.Context, c store.Copy) error {
	fault, err := b.faults.inject(ctx, Copy, c.From)
	if err != nil && !fault.AfterOperation {
		return err
	}
	return errors.Join(err, b.Backend.Copy(ctx, c))
}

func (b *faultyBackend) Delete(ctx context.Context, paths []string) []store.DeleteFailure {
	var failed []store.DeleteFailure
	unaffected := make([]string, 0, len(paths))
	for _, p := range paths {
		if fault, err := b.faults.inject(ctx, Delete, p); err != nil {
			if fault.AfterOperation {
				b.Backend.Delete(ctx, []string{p})
			}
			failed = append(failed, store.DeleteFailure{Path: p, Err: err})
			continue
		}
		unaffected = append(unaffected, p)
	}
	return append(failed, b.Backend.Delete(ctx, unaffected)...)
}

func (b *faultyBackend) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		if _, err := b.faults.inject(ctx, List, prefix); err != nil {
			yield(store.Object{}, err)
			return
		}
		b.Backend.List(ctx, prefix, namePrefix)(yield)
	}
}

func (b *faultyBackend) ListDirs(ctx context.Context, prefix string) ([]store.Object, error) {
	if _, err := b.faults.inject(ctx, List, prefix); err != nil {
		return nil, err
	}
	return b.Backend.ListDirs(ctx, prefix)
}

func (b *faultyBackend) Stat(ctx context.Context, path string) (store.Object, error) {
	if _, err := b.faults.inject(ctx, Stat, path); err != nil {
		return store.Object{}, err
	}
	return b.Backend.Stat(ctx, path)
}

// faultyFile injects read errors and truncation. Stat still reports the original size.
type faultyFile struct {
	icebergio.File
	backend *faultyBackend
	ctx     context.Context
	path    string
	end     int64
	pos     int64
}

func (f *faultyFile) ReadAt(p []byte, off int64) (int, error) {
	if _, err := f.backend.faults.inject(f.ctx, Read, f.path); err != nil {
		return 0, err
	}

	short := false
	if f.end > 0 {
		if off >= f.end {
			return 0, io.EOF
		}
		if rest := f.end - off; int64(len(p)) > rest {
			p, short = p[:rest], true
		}
	}

	n, err := f.File.ReadAt(p, off)
	if err == nil && short {
		err = io.EOF
	}
	return n, err
}

func (f *faultyFile) Read(p []byte) (int, error) {
	if len(p) == 0 {
		return 0, nil
	}
	n, err := f.ReadAt(p, f.pos)
	f.pos += int64(n)
	if n > 0 && errors.Is(err, io.EOF) {
		err = nil
	}
	return n, err
}

func (f *faultyFile) Seek(offset int64, whence int) (int64, error) {
	if whence == io.SeekCurrent {
		offset, whence = offset+f.pos, io.SeekStart
	}
	pos, err := f.File.Seek(offset, whence)
	if err == nil {
		f.pos = pos
	}
	return pos, err //nolint:wrapcheck // A wrapper passes errors through.
}

type faultyWriter struct {
	store.Writer
	backend *faultyBackend
	ctx     context.Context
	path    string
}

func (w *faultyWriter) Write(p []byte) (int, error) {
	if len(p) == 0 { // A store without space still accepts an empty file.
		return 0, nil
	}
	if _, err := w.backend.faults.inject(w.ctx, Write, w.path); err != nil {
		return 0, err
	}
	return w.Writer.Write(p) //nolint:wrapcheck // A wrapper passes errors through.
}

func (w *faultyWriter) ReadFrom(r io.Reader) (int64, error) {
	return io.Copy(struct{ io.Writer }{w}, r) //nolint:wrapcheck // A wrapper passes errors through.
}

// Close discards the object on a fault. A late fault publishes it, which simulates a lost response.
func (w *faultyWriter) Close() error {
	if fault, err := w.backend.faults.inject(w.ctx, Close, w.path); err != nil && fault.AfterOperation {
		return errors.Join(err, w.Writer.Close())
	} else if err != nil {
		return errors.Join(err, w.Abort())
	}
	return w.Writer.Close() //nolint:wrapcheck // A wrapper passes errors through.
}
