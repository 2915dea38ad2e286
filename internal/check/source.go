package check

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"iter"
	"strconv"
	"sync"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/audit"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
	"compactor/internal/tableio"
)

// readLists yields the index and the manifest list of each snapshot, in order.
func (c *checker) readLists(ctx context.Context, snapshots []*table.Snapshot) iter.Seq2[int, manifestList] {
	return func(yield func(int, manifestList) bool) {
		limitation, _ := support.TableLimitation(c.tbl)
		for first := 0; first < len(snapshots) && ctx.Err() == nil; first += listsAhead {
			lists := make([]manifestList, min(listsAhead, len(snapshots)-first))
			var reads sync.WaitGroup
			for i := range lists {
				reads.Go(func() { lists[i] = c.readList(snapshots[first+i], limitation == outcome.LimitationEncryption) })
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

func (c *checker) readList(s *table.Snapshot, encrypted bool) manifestList {
	subject := Finding{FileType: ManifestList, File: s.ManifestList, AddedBy: c.describeSnapshot(s.SnapshotID)}
	if rows, err := strconv.ParseInt(summaryValue(s, "total-records"), 10, 64); err == nil {
		subject.Rows = &rows
	}
	failed := func(f Finding) manifestList {
		return manifestList{snapshot: s, subject: subject, findings: []Finding{f}}
	}
	switch {
	case encrypted:
		return failed(subject.unchecked(ErrEncrypted))
	case c.storeFailures.Load() >= maxStoreFailures:
		return failed(subject.unchecked(c.checkLimits()))
	}

	storage := &tableio.Watched{IO: c.files}
	manifests, err := manifest.Reader{Storage: storage}.List(*s)
	if err != nil {
		if s.ManifestList == "" { // Format version 1 may list manifests in the snapshot.
			subject.FileType, subject.File = Manifest, storage.LastPath
		}
		return failed(c.failedRead(subject, storage, err))
	}

	// An Avro file that ends after its header is valid.
	if len(manifests) == 0 && subject.Rows != nil && *subject.Rows > 0 {
		return failed(subject.problem(Corrupt, "it is empty, but the snapshot's summary records rows"))
	}
	return manifestList{snapshot: s, subject: subject, manifests: manifests}
}

func (c *checker) readerFor(m iceberg.ManifestFile) (manifest.Reader, *tableio.Watched) {
	reader, storage := c.reader, &tableio.Watched{IO: c.files}
	reader.Storage = storage
	if _, supported := c.specs[m.PartitionSpecID()]; !supported {
		c.skip(fmt.Sprintf("the partition values of spec %d, which is unsupported", m.PartitionSpecID()))
		reader = reader.PathsOnly()
	}
	return reader, storage
}

// entries reads a manifest again. It reports a failure as a finding of the manifest.
func (c *checker) entries(ctx context.Context, m *manifestResult) iter.Seq[liveEntry] {
	return func(yield func(liveEntry) bool) {
		reader, storage := c.readerFor(m)
		reader.Bounds = true

		position := 0
		for e, err := range reader.Entries(ctx, m.ManifestFile) {
			if err != nil {
				if !errors.Is(err, manifest.ErrWrongCounts) {
					c.report(m, c.failedRead(c.manifestSubject(m), storage, err))
				}
				return
			}

			if !yield(newLiveEntry(m, e, position)) {
				return
			}
			position++
		}
	}
}

// read decodes a file and reports whether that succeeded.
func (c *checker) read(ctx context.Context, subject Finding, size int64, decode func(icebergio.File) error) (_ []Finding, readable bool) {
	storage := &tableio.Watched{IO: c.files}
	err := c.contents.decodeFile(ctx, storage, subject.File, size, decode)

	switch {
	case err == nil:
		return nil, true
	case errors.Is(err, audit.ErrUnsupported) || errors.Is(err, errMemory):
		return []Finding{subject.unchecked(err)}, false
	default:
		return []Finding{c.failedRead(subject, storage, err)}, false
	}
}

// failedRequest returns the finding for an error of Stat or of a download.
func (c *checker) failedRequest(subject Finding, err error) Finding {
	if errors.Is(err, fs.ErrNotExist) {
		subject.Repairable = len(subject.Entries) > 0
		return subject.problem(Missing, "it does not exist")
	}
	if !errors.Is(err, fs.ErrPermission) {
		c.storeFailures.Add(1)
	}
	return subject.unchecked(err)
}

// failedRead returns the finding for a file that could not be decoded.
func (c *checker) failedRead(subject Finding, storage *tableio.Watched, err error) Finding {
	if storage.Err == nil {
		return subject.problem(Corrupt, "it is unreadable: %v", err)
	}
	return c.failedRequest(subject, storage.Err)
}

// skip records something that the check leaves out by design.
func (c *checker) skip(what string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.notChecked[what] = true
}

// checkLimits returns the reason why no further files should be examined, or nil.
func (c *checker) checkLimits() error {
	switch {
	case c.storeFailures.Load() >= maxStoreFailures:
		return errors.New("stopped early because the object store keeps failing")
	case c.findings.Load() >= c.opts.Memory/memoryPerFinding:
		return errors.New("stopped early because there are too many findings; fix them or raise --memory")
	default:
		return nil
	}
}
