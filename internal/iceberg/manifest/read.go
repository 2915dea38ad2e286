package manifest

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"strconv"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/avrofile"
	"compactor/internal/limits"
	"compactor/internal/store/tablepath"
)

// ErrCorrupt means that a manifest or manifest list has invalid contents.
var ErrCorrupt = errors.New("corrupt file")

// ErrWrongCounts means that all entries of a manifest are readable, but the manifest list records
// other counts. It wraps ErrCorrupt.
var ErrWrongCounts = fmt.Errorf("%w", ErrCorrupt)

// Reader reads manifest lists and manifests. By default it yields only live entries and omits
// column statistics, which make up most of a manifest.
//
// Partition values are reliable only if the Reader comes from NewReader, which knows the table's
// partition specs. Such a Reader fails on a manifest whose values it cannot assign to the spec.
type Reader struct {
	Storage   icebergio.IO
	Bounds    bool // Include column counts and bounds.
	NaNCounts bool // Include NaN counts, which cost far less than Bounds.
	AllFields bool // Include all fields, so that entries can be rewritten.
	Deleted   bool // Include DELETED entries.
	// IgnoreMissing treats a missing manifest list or manifest as empty.
	IgnoreMissing bool
	// IgnoreCounts suppresses ErrWrongCounts. Without it, no more live entries are yielded than the manifest
	// list records, because callers plan their memory by that number.
	IgnoreCounts bool
	// OnList, if set, receives the size of each manifest list that is read. Lists serializes the calls.
	OnList func(path string, bytes int64)

	meta    table.Metadata
	specs   *sync.Map    // Results of partitioning, by spec ID.
	records *listRecords // Set only during Lists.
}

// NewReader returns a Reader for the manifests of tbl.
func NewReader(ctx context.Context, tbl *table.Table) (Reader, error) {
	storage, err := tbl.FS(ctx)
	if err != nil {
		return Reader{}, fmt.Errorf("open storage of table: %w", err)
	}
	return newReader(storage, tbl.Metadata()), nil
}

func newReader(storage icebergio.IO, meta table.Metadata) Reader {
	return Reader{Storage: storage, meta: meta, specs: new(sync.Map)}
}

// PathsOnly returns a Reader for callers that ignore partition values. It also reads manifests
// whose partition fields do not match their spec.
func (r Reader) PathsOnly() Reader {
	r.meta = nil
	return r
}

// List returns the manifests of a snapshot.
func (r Reader) List(s table.Snapshot) ([]iceberg.ManifestFile, error) {
	manifests, err := r.readSnapshotManifests(s)
	if err != nil && !r.isIgnorable(err) {
		return nil, fmt.Errorf("read manifest list %s of snapshot %d: %w", s.ManifestList, s.SnapshotID, readError{err})
	}
	return manifests, nil
}

func (r Reader) readSnapshotManifests(s table.Snapshot) (_ []iceberg.ManifestFile, err error) {
	defer func() {
		if p := recover(); p != nil {
			err = corruptFileError(p)
		}
	}()
	if s.ManifestList != "" {
		return r.readList(s.ManifestList)
	}

	// Format version 1 may list manifests in the snapshot. iceberg-go (v0.7.0) assigns them all to spec 0.
	manifests, err := s.Manifests(r.Storage)
	for i, m := range manifests {
		in := NewFile(m)
		if in.SpecID, err = readSpecID(r.Storage, m); err != nil {
			return nil, fmt.Errorf("manifest %s: %w", m.FilePath(), err)
		}
		manifests[i] = in.Manifest(1)
	}
	return manifests, err
}

// readSpecID returns the partition spec ID in a manifest's header.
func readSpecID(storage icebergio.IO, m iceberg.ManifestFile) (int, error) {
	header, err := readHeader(storage, m.FilePath())
	value := string(header.Metadata["partition-spec-id"])
	if err != nil || value == "" { // Iceberg Java defaults to spec 0.
		return 0, err
	}
	id, err := strconv.Atoi(value)
	if err != nil {
		return 0, fmt.Errorf("read partition spec: %w", err)
	}
	return id, nil
}

// readHeader returns the Avro header of a manifest.
func readHeader(storage icebergio.IO, path string) (avrofile.Header, error) {
	file, err := storage.Open(path)
	if err != nil {
		return avrofile.Header{}, fmt.Errorf("open: %w", err)
	}
	header, _, err := peekNormalized(file)
	return header, errors.Join(err, file.Close())
}

// corruptFileError returns the error for a corrupt file. cause is a description or a recovered
// panic: iceberg-go does not validate much of its input.
func corruptFileError(cause any) error { return fmt.Errorf("%w: %v", ErrCorrupt, cause) }

// readError matches ErrCorrupt unless it comes from storage or names a limit.
type readError struct{ error }

func (e readError) Unwrap() error { return e.error }

func (e readError) Is(target error) bool {
	_, fromStorage := errors.AsType[*fs.PathError](e.error)
	return target == ErrCorrupt && !fromStorage && !errors.Is(e.error, limits.ErrExceeded)
}

// Lists calls visit for each manifest of each snapshot. The calls are serialized but unordered.
func (r Reader) Lists(ctx context.Context, snapshots []table.Snapshot, visit func(iceberg.ManifestFile)) error {
	// A snapshot does not record the size of its list, so the largest list so far stands in for it.
	var largest atomic.Int64
	unknown := readBudget() / unknownSizeReads
	size := func(table.Snapshot) int64 { return cmp.Or(largest.Load(), unknown) }

	r.records = new(listRecords)
	var mu sync.Mutex
	if onList := r.OnList; onList != nil {
		r.OnList = func(path string, bytes int64) {
			mu.Lock()
			defer mu.Unlock()
			onList(path, bytes)
		}
	}
	return forEachSized(ctx, snapshots, size, func(_ context.Context, _ int, s table.Snapshot) error {
		manifests, err := r.List(s)
		mu.Lock()
		defer mu.Unlock()
		largest.Store(max(largest.Load(), openFileBytes+listedManifestBytes*int64(len(manifests))))
		for _, m := range manifests {
			visit(m)
		}
		return err
	})
}

// Unseen returns the manifests of the snapshots whose canonical paths are not in seen, and adds them to it.
func (r Reader) Unseen(ctx context.Context, snapshots []table.Snapshot, seen map[string]bool) (manifests []iceberg.ManifestFile, err error) {
	err = r.Lists(ctx, snapshots, func(m iceberg.ManifestFile) {
		if seen[m.FilePath()] {
			return // Most manifests are in many lists, and most paths are canonical.
		}
		if key := tablepath.Canonical(m.FilePath()); !seen[key] {
			seen[key] = true
			manifests = append(manifests, m)
		}
	})
	return manifests, err
}

// Entries streams the entries of a manifest. The sequence ends after the first error, which either
// names the manifest or is the cause of ctx's cancellation.
func (r Reader) Entries(ctx context.Context, m iceberg.ManifestFile) iter.Seq2[iceberg.ManifestEntry, error] {
	return func(yield func(iceberg.ManifestEntry, error) bool) {
		wantAdded := m.AddedDataFiles()
		wantExisting := m.ExistingDataFiles()
		hasCounts := wantAdded >= 0 && wantExisting >= 0 && !r.IgnoreCounts

		var read [3]int32 // by status
		for e, err := range guardEntries(r.decodeEntries(m)) {
			if err == nil {
				read[e.Status()]++
			}
			live := int(read[iceberg.EntryStatusADDED] + read[iceberg.EntryStatusEXISTING])
			switch {
			case err != nil && r.isIgnorable(err):
				return
			case err != nil:
				yield(nil, fmt.Errorf("read manifest %s: %w", m.FilePath(), readError{err}))
				return
			case ctx.Err() != nil:
				yield(nil, context.Cause(ctx))
				return
			case hasCounts && live > int(wantAdded)+int(wantExisting): // The error below follows.
			case !yield(e, nil):
				return
			}
		}

		// A corrupt status byte can turn a live entry into a DELETED entry, which would make its
		// file eligible for deletion. The counts in the manifest list reveal this.
		added := read[iceberg.EntryStatusADDED]
		existing := read[iceberg.EntryStatusEXISTING]
		if hasCounts && (added != wantAdded || existing != wantExisting) {
			yield(nil, fmt.Errorf("read manifest %s: %w: it has %d added and %d existing files, but the manifest list records %d and %d",
				m.FilePath(), ErrWrongCounts, added, existing, wantAdded, wantExisting))
		}
	}
}

// guardEntries converts a panic in iceberg-go, or an entry without a path, to an error. A panic in
// the caller's loop body propagates.
func guardEntries(entries iter.Seq2[iceberg.ManifestEntry, error]) iter.Seq2[iceberg.ManifestEntry, error] {
	return func(yield func(iceberg.ManifestEntry, error) bool) {
		reading := true
		defer func() {
			if !reading {
				return
			}
			if p := recover(); p != nil {
				yield(nil, corruptFileError(p))
			}
		}()
		for e, err := range entries {
			if err == nil && e.DataFile().FilePath() == "" { // The entry's file would appear unreferenced.
				e = nil
				err = corruptFileError("an entry has no file path")
			}
			reading = false
			if !yield(e, err) {
				return
			}
			reading = true
		}
	}
}

// All calls visit with every entry and the index of its manifest. Calls for different manifests
// run concurrently.
func (r Reader) All(ctx context.Context, manifests []iceberg.ManifestFile, visit func(i int, e iceberg.ManifestEntry)) error {
	return ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) error {
		for e, err := range r.Entries(ctx, m) {
			if err != nil {
				return err
			}
			visit(i, e)
		}
		return nil
	})
}

func (r Reader) isIgnorable(err error) bool { return r.IgnoreMissing && errors.Is(err, fs.ErrNotExist) }
