package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"slices"
	"strconv"
	"sync"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/support"
	"compactor/internal/limits"
	"compactor/internal/outcome"
	"compactor/internal/parquet/audit"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// source reads the files of a table for the checks, and turns failed reads into findings. It is safe for
// concurrent use.
type source struct {
	info     *tableInfo
	files    *store.FS
	reader   manifest.Reader
	sizes    *sizeIndex
	contents *contentReader
	coverage *coverage
}

func newSource(ctx context.Context, info *tableInfo, o Options, contents *contentReader) (*source, error) {
	tbl := info.tbl
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	return &source{
		info: info, files: files, reader: reader,
		sizes: newSizeIndex(tbl, files, o.Memory), contents: contents,
		coverage: &coverage{maxFindings: o.Memory / memoryPerFinding, skipped: map[string]bool{}},
	}, nil
}

// readLists yields the index and the manifest list of each snapshot, in order.
func (src *source) readLists(ctx context.Context, snapshots []*table.Snapshot) iter.Seq2[int, manifestList] {
	return func(yield func(int, manifestList) bool) {
		limitation, _ := support.TableLimitation(src.info.tbl)
		for first := 0; first < len(snapshots) && ctx.Err() == nil; first += listsAhead {
			lists := make([]manifestList, min(listsAhead, len(snapshots)-first))
			var reads sync.WaitGroup
			for i := range lists {
				reads.Go(func() { lists[i] = src.readList(snapshots[first+i], limitation == outcome.LimitationEncryption) })
			}
			reads.Wait()

			for i, list := range lists {
				if !yield(first+i, list) {
					return
				}
			}
		}
	}
}

func (src *source) readList(s *table.Snapshot, encrypted bool) manifestList {
	subject := Finding{FileType: ManifestList, File: s.ManifestList, AddedBy: src.info.describeSnapshot(s.SnapshotID)}
	if rows, err := strconv.ParseInt(history.Summary(s).Properties["total-records"], 10, 64); err == nil {
		subject.Rows = &rows
	}
	failed := func(f Finding) manifestList {
		return manifestList{snapshot: s, subject: subject, findings: []Finding{f}}
	}
	switch {
	case encrypted:
		return failed(subject.unchecked(ErrEncrypted))
	case src.coverage.storeFailures.Load() >= maxStoreFailures:
		return failed(subject.unchecked(src.coverage.stopReason()))
	}

	storage := &tableio.Watched{IO: src.files}
	manifests, err := manifest.Reader{Storage: storage}.List(*s)
	if err != nil {
		if s.ManifestList == "" { // Format version 1 may list manifests in the snapshot.
			subject.FileType = Manifest
			subject.File = storage.LastPath
		}
		return failed(src.failedRead(subject, storage, err))
	}

	// An Avro file that ends after its header is valid.
	if len(manifests) == 0 && subject.Rows != nil && *subject.Rows > 0 {
		return failed(subject.problem(Corrupt, "it is empty, but the snapshot's summary records rows"))
	}
	return manifestList{snapshot: s, subject: subject, manifests: manifests}
}

func (src *source) readerFor(m iceberg.ManifestFile) (manifest.Reader, *tableio.Watched) {
	reader := src.reader
	storage := &tableio.Watched{IO: src.files}
	reader.Storage = storage
	reader.IgnoreCounts = true // checkListRecord compares them.
	if _, supported := src.info.specs[m.PartitionSpecID()]; !supported {
		src.coverage.skip(fmt.Sprintf("the partition values of spec %d, which is unsupported", m.PartitionSpecID()))
		reader = reader.PathsOnly()
	}
	return reader, storage
}

// visitEntries reads a manifest again, and passes its live entries to visit until that returns false.
func (src *source) visitEntries(ctx context.Context, m iceberg.ManifestFile, visit func(liveEntry) bool) (failure []Finding) {
	reader, storage := src.readerFor(m)
	reader.Bounds = true

	position := 0
	for e, err := range reader.Entries(ctx, m) {
		switch {
		case err != nil:
			return []Finding{src.failedRead(src.info.manifestSubject(m), storage, err)}
		case !visit(newLiveEntry(m, e, position)):
			return nil
		}
		position++
	}
	return nil
}

// revisit reads the selected manifests again, and passes their live entries to visit, one at a time. The checks
// that compare entries keep only hashes and numbers, which select the few entries that they need in full.
func (src *source) revisit(ctx context.Context, manifests []*manifestResult, isSelected func(*manifestResult) bool, visit func(*manifestResult, liveEntry)) (failures []Finding) {
	var mu sync.Mutex
	failed := make([][]Finding, len(manifests))
	err := manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m *manifestResult) error {
		if !isSelected(m) {
			return nil
		}
		failed[i] = src.visitEntries(ctx, m.ManifestFile, func(e liveEntry) bool {
			mu.Lock()
			defer mu.Unlock()
			visit(m, e)
			return true
		})
		return nil
	})
	if err != nil {
		return []Finding{Finding{FileType: MetadataFile, File: src.info.tbl.MetadataLocation()}.unchecked(err)}
	}
	return slices.Concat(failed...)
}

// read decodes a file and reports whether that succeeded.
func (src *source) read(ctx context.Context, subject Finding, size int64, decode func(icebergio.File) error) (_ []Finding, readable bool) {
	storage := &tableio.Watched{IO: src.files}
	err := src.contents.decodeFile(ctx, storage, subject.File, size, decode)

	switch {
	case err == nil:
		return nil, true
	case errors.Is(err, audit.ErrUnsupported) || errors.Is(err, errMemory):
		return []Finding{subject.unchecked(err)}, false
	default:
		return []Finding{src.failedRead(subject, storage, err)}, false
	}
}

// failedRequest returns the finding for an error of Stat or of a download.
func (src *source) failedRequest(subject Finding, err error) Finding {
	if errors.Is(err, fs.ErrNotExist) {
		subject.Repairable = len(subject.Entries) > 0
		return subject.problem(Missing, "it does not exist")
	}
	if !errors.Is(err, fs.ErrPermission) {
		src.coverage.storeFailures.Add(1)
	}
	return subject.unchecked(err)
}

// failedRead returns the finding for a file that could not be decoded.
func (src *source) failedRead(subject Finding, storage *tableio.Watched, err error) Finding {
	switch {
	case storage.Err != nil:
		return src.failedRequest(subject, storage.Err)
	case errors.Is(err, limits.ErrExceeded): // An engine may still read the file, so a repair must not drop it.
		return subject.unchecked(err)
	default:
		return subject.problem(Corrupt, "it is unreadable: %v", err)
	}
}
