package store

import (
	"context"
	"errors"
	"slices"
	"sync"

	"compactor/internal/parallel"
)

// ErrEncryptionChanged means that an input has turned out to need another encryption than the outputs have so far. They
// must be discarded and written again.
var ErrEncryptionChanged = errors.New("an input needs another encryption than the output has")

// Inputs chooses the encryption for the objects that merge several files: the newest key among those files or, without a
// key, the newest encryption. It is safe for concurrent use.
//
// Describing every input first would double the requests of a compaction, so Inputs learns from the reads. An upload can
// start before all inputs have been read. The choice is therefore repeated before each request that sends rows, and no row
// is ever sent with less protection than its own file has.
type Inputs struct {
	paths []string // newest first

	mu      sync.Mutex
	known   []*Encryption // by index in paths; nil until the input has been read or described
	applied *Encryption   // what the outputs have; nil before the first
}

// NewInputs returns the Inputs for outputs in the directory dir. It ignores the files on other kinds of object store.
func NewInputs(dir string, newestFirst []string) *Inputs {
	paths := slices.DeleteFunc(slices.Clone(newestFirst), func(path string) bool { return IsLocal(path) || !isSameStore(path, dir) })
	return &Inputs{paths: paths, known: make([]*Encryption, len(paths))}
}

// MergedFrom returns a view of f whose new objects get the encryption that inputs chooses, unless the settings choose one.
func (f *FS) MergedFrom(inputs *Inputs) *FS {
	view := *f
	if len(inputs.paths) > 0 {
		view.model.inputs = inputs
	}
	return &view
}

// Paths returns the inputs, newest first.
func (in *Inputs) Paths() []string { return in.paths }

// choose returns the encryption for the next request of an output.
func (in *Inputs) choose(ctx context.Context, files *FS) (Encryption, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.learn(ctx, files, 1); err != nil {
		return Encryption{}, err
	}

	best := in.best()
	if in.applied != nil && *in.applied != best {
		return best, ErrEncryptionChanged
	}
	in.applied = &best
	return best, nil
}

// Confirm returns ErrEncryptionChanged unless the outputs have the right encryption, given all inputs. It describes
// those that have not been read.
func (in *Inputs) Confirm(ctx context.Context, files *FS) error {
	in.mu.Lock()
	defer in.mu.Unlock()
	if in.applied == nil { // There is no output, or the settings have chosen its encryption.
		return nil
	}
	if err := in.learn(ctx, files, len(in.paths)); err != nil || *in.applied == in.best() {
		return err
	}
	return ErrEncryptionChanged
}

// Restart describes all inputs, and forgets the outputs so far. It returns the key that those outputs had, which may be
// empty, and the inputs that have it.
func (in *Inputs) Restart(ctx context.Context, files *FS) (key string, withKey []string, _ error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	if err := in.learn(ctx, files, len(in.paths)); err != nil {
		return "", nil, err
	}
	if in.applied != nil {
		key = in.applied.Key
	}
	in.applied = nil

	for i, e := range in.known {
		if key != "" && e.Key == key {
			withKey = append(withKey, in.paths[i])
		}
	}
	return key, withKey, nil
}

// Drop takes files out of the inputs. There must be no outputs.
func (in *Inputs) Drop(isDropped func(path string) bool) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.applied = nil
	var paths []string
	var known []*Encryption
	for i, path := range in.paths {
		if !isDropped(path) {
			paths = append(paths, path)
			known = append(known, in.known[i])
		}
	}
	in.paths, in.known = paths, known
}

// learn notes the encryption of the inputs that have been read, and describes the others among the newest n. A file
// that is gone or denied has none, because reading it fails too. The caller must hold in.mu.
func (in *Inputs) learn(ctx context.Context, files *FS, n int) error {
	var unknown []int
	for i, path := range in.paths {
		if in.known[i] != nil {
			continue
		}
		if p, isKnown := files.known.get(path, ""); isKnown {
			in.known[i] = &p.Encryption
		} else if i < n {
			unknown = append(unknown, i)
		}
	}

	return parallel.ForEach(ctx, parallel.Requests, unknown, func(ctx context.Context, _, i int) error {
		o, err := files.WithContext(ctx).Describe(in.paths[i])
		if err != nil && !MayBeAbsent(err) && !IsUnsigned(err) {
			return err
		}
		in.known[i] = new(o.protection().Encryption)
		return nil
	})
}

// best returns the newest known key, or else the newest known encryption. The caller must hold in.mu.
func (in *Inputs) best() (best Encryption) {
	for _, e := range in.known {
		switch {
		case e == nil:
		case e.Key != "":
			return *e
		case best.Method == "":
			best = *e
		}
	}
	return best
}
