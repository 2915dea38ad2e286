package store

import (
	"context"
	"errors"
	"hash/maphash"
	"net/url"
	"slices"
	"sync"

	icebergio "github.com/apache/iceberg-go/io"
)

// Encryption is the server-side encryption of an object. For a new object, the zero value selects the bucket's default.
type Encryption struct {
	Method string // as S3 names it, such as aws:kms; empty on Azure
	Key    string // a KMS key or an Azure encryption scope; empty if the object store chooses the key
}

// Protection is what a response reports about the attributes that a copy of an object inherits.
type Protection struct {
	Encryption Encryption
	HasTags    bool // the object has tags that the credentials may read
}

// ErrKeyDenied means that the object store does not let this job use an encryption key.
var ErrKeyDenied = errors.New("the encryption key cannot be used")

// Model names the existing files whose protection a new file inherits. FS passes it to the Create, Copy and CanCopy
// methods of a Backend through the context; see [ModelOf]. The zero value inherits nothing.
//
// A model has several files because any of them may be missing, in a broken table or after a concurrent expiration.
type Model struct {
	metadataFile string   // of the table
	sources      []string // in order of preference
	inputs       *Inputs  // if not nil, it chooses the encryption instead of sources
	isCopy       bool     // the new file is a copy of the only source
	isTemporary  bool     // see Copy.IsTemporary
	versionID    string   // of the source of a copy; empty for the current version
	knownOnly    bool     // see FS.WithoutLookups

	files *FS
}

// ForTable returns a view of f for writing the files of a table. A new local file gets the mode of the table's current
// metadata file. A new object gets the encryption of the current manifest list, unless the settings choose one.
// manifestList is empty if the table has no snapshot.
func (f *FS) ForTable(metadataFile, manifestList string) *FS {
	view := *f
	view.model = Model{metadataFile: metadataFile, sources: []string{manifestList, metadataFile}}
	return &view
}

// DerivedFrom returns a view of f whose new objects get the encryption of source, unless the settings choose one.
func (f *FS) DerivedFrom(source string) *FS {
	view := *f
	view.model.sources = append([]string{source}, f.model.sources...)
	return &view
}

// WithoutLookups returns a view of f that sends no request to learn the encryption for a new object. It inherits only
// from files that have been read.
func (f *FS) WithoutLookups() *FS {
	view := *f
	view.model.knownOnly = true
	return &view
}

type modelKey struct{}

// withModel returns the context in which a Backend writes the file at target.
func (f *FS) withModel(ctx context.Context, target string) context.Context {
	m := f.model
	m.files = f
	m.sources = slices.DeleteFunc(slices.Clone(m.sources), func(source string) bool { return source == "" || !isSameStore(source, target) })
	return context.WithValue(ctx, modelKey{}, m)
}

// ModelOf returns the model of the file that a Backend writes with ctx.
func ModelOf(ctx context.Context) Model {
	m, _ := ctx.Value(modelKey{}).(Model)
	return m
}

// LocalFiles returns the locations of the files whose mode a new local file gets, in order of preference.
func (m Model) LocalFiles() []string { return append([]string{m.metadataFile}, m.sources...) }

// IsTemporary reports whether the new file is a copy with Copy.IsTemporary.
func (m Model) IsTemporary() bool { return m.isTemporary }

// Encryption returns the encryption that a new object inherits. It sends a request only if the source has not been read
// recently, so call it as late as possible.
func (m Model) Encryption(ctx context.Context) (Encryption, error) {
	if m.inputs != nil {
		return m.inputs.choose(ctx, m.files)
	}
	p, err := m.protection(ctx)
	return p.Encryption, err
}

// CheckEncryption returns ErrEncryptionChanged if an input that has been read since the call of Encryption needs another.
// Call it before each further part of an upload.
func (m Model) CheckEncryption(ctx context.Context) (err error) {
	if m.inputs != nil {
		_, err = m.inputs.choose(ctx, m.files)
	}
	return err
}

// Tags returns the tags that a copy inherits. It returns none for any other file, or if the job may not read them.
func (m Model) Tags(ctx context.Context) (url.Values, error) {
	if !m.isCopy {
		return nil, nil
	}
	p, err := m.protection(ctx)
	if err != nil || !p.HasTags {
		return nil, err
	}
	source := m.sources[0]
	b, err := m.files.backend("read tags of", source)
	if err != nil || b.Versions() == nil {
		return nil, err
	}

	tags, err := b.Versions().Tags(ctx, source, m.versionID)
	if IsDenied(err) || IsUnsigned(err) {
		return nil, nil
	}
	return tags, PathError("read tags of", source, err)
}

// protection returns the protection of the first source that exists. A copy has no other source to fall back on.
func (m Model) protection(ctx context.Context) (Protection, error) {
	for _, source := range m.sources {
		p, isKnown := m.files.known.get(source, m.versionID)
		if isKnown {
			return p, nil
		}
		if m.knownOnly {
			continue
		}

		o, err := m.files.WithContext(ctx).describeVersion(source, m.versionID)
		isAbsent := MayBeAbsent(err) || IsUnsigned(err)
		if m.isCopy || !isAbsent {
			return o.protection(), err
		}
	}
	return Protection{}, nil
}

func (o Object) protection() Protection {
	if o.Protection == nil {
		return Protection{}
	}
	return *o.Protection
}

// maxKnownObjects limits the entries of KnownObjects, which then take at most a few megabytes.
const maxKnownObjects = 16384

// KnownObjects remembers the protection of the objects that were recently read or described, so that writing a file
// usually needs no further request. It is safe for concurrent use.
type KnownObjects struct {
	seed maphash.Seed

	mu     sync.Mutex
	byHash map[uint64]*Protection
}

// NewKnownObjects returns an empty KnownObjects.
func NewKnownObjects() *KnownObjects {
	return &KnownObjects{seed: maphash.MakeSeed(), byHash: map[uint64]*Protection{}}
}

// Clear forgets all objects.
func (k *KnownObjects) Clear() {
	k.mu.Lock()
	defer k.mu.Unlock()
	clear(k.byHash)
}

func (k *KnownObjects) hash(path, versionID string) uint64 {
	return maphash.Comparable(k.seed, [2]string{path, versionID})
}

func (k *KnownObjects) get(path, versionID string) (Protection, bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	p, isKnown := k.byHash[k.hash(path, versionID)]
	return Object{Protection: p}.protection(), isKnown
}

func (k *KnownObjects) add(path, versionID string, p *Protection) {
	if IsLocal(path) {
		return
	}
	k.mu.Lock()
	defer k.mu.Unlock()
	if len(k.byHash) == maxKnownObjects {
		clear(k.byHash)
	}
	k.byHash[k.hash(path, versionID)] = p
}

// addFile remembers the protection of an open object. The response for an empty object does not report it.
func (k *KnownObjects) addFile(path string, file icebergio.File) {
	if IsLocal(path) {
		return
	}
	if info, err := file.Stat(); err == nil && info.Size() > 0 {
		p, _ := info.Sys().(*Protection)
		k.add(path, "", p)
	}
}
