package check

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"golang.org/x/sync/errgroup"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
)

// liveEntry is a manifest entry and its place.
type liveEntry struct {
	Entry
	file       iceberg.DataFile
	snapshotID int64
}

func newLiveEntry(m iceberg.ManifestFile, e iceberg.ManifestEntry, position int) liveEntry {
	df := manifest.Canonical(e.DataFile())
	place := Entry{Manifest: m.FilePath(), Position: position, File: df.FilePath(), Sequence: e.SequenceNum()}
	if offset := df.ContentOffset(); offset != nil {
		place.Offset = *offset
	}
	return liveEntry{place, df, e.SnapshotID()}
}

// compareAge orders entries from oldest to newest.
func compareAge(a, b liveEntry) int {
	return cmp.Or(cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Manifest, b.Manifest), cmp.Compare(a.Position, b.Position))
}

// checkFiles checks the sizes of manifests, and the files that they list. It reads a manifest again
// only if one of its files needs a request. It adds the findings to the manifests, and returns the number of files.
func checkFiles(ctx context.Context, src *source, fresh []*manifestResult, o Options) (int64, error) {
	total := 0
	for _, m := range fresh {
		total += len(m.files)
	}
	var done atomic.Int64
	advance := func(n int) { o.Progress("checking", int(done.Add(int64(n))), total) }
	needsRequest := func(f sizedFile) bool { return src.sizes.lacks(f) || src.contents.selects(f) }

	var requests errgroup.Group
	requests.SetLimit(parallel.Requests)
	err := manifest.ForEach(ctx, fresh, func(manifestCtx context.Context, _ int, m *manifestResult) error {
		files := m.files
		m.files = nil
		if m.tally == nil || src.coverage.stopReason() != nil {
			return nil
		}
		if o.metadataOnly {
			m.size = m.Length()
			return nil
		}

		var err error
		if m.size, err = src.sizes.sizeOf(m.FilePath(), m.Length()); err != nil {
			m.add(src.coverage.count(src.failedRequest(src.info.manifestSubject(m), err)))
		}
		recorded := src.info.manifestSubject(m).Rows
		actual := m.tally.Counts
		readAll := o.ForRepair && recorded != nil && *recorded != actual.AddedRows+actual.ExistingRows
		if !readAll && len(m.suspects) == 0 && !slices.ContainsFunc(files, needsRequest) {
			advance(len(files))
			return nil
		}

		failure := src.visitEntries(manifestCtx, m.ManifestFile, func(e liveEntry) bool {
			if src.coverage.stopReason() != nil {
				return false
			}
			requests.Go(func() error { // The request outlives manifestCtx.
				file := newSizedFile(e.File, e.file.FileSizeBytes())
				if read := readAll || m.suspects[file.path]; read || needsRequest(file) {
					findings, references := checkEntry(ctx, src, m, e, read)
					m.add(src.coverage.count(findings...), references...)
				}
				advance(1)
				return nil
			})
			return true
		})
		m.add(failure)
		return nil
	})

	err = errors.Join(err, requests.Wait())
	return done.Load(), err
}

// checkEntry checks the file of an entry of m. read means even if the file is not in the subset to read.
func checkEntry(ctx context.Context, src *source, m iceberg.ManifestFile, e liveEntry, read bool) ([]Finding, []reference) {
	if validateEntry(src.info, m, e) != nil { // The entry would make a valid file appear corrupt.
		return nil, nil
	}
	findings := checkFile(ctx, src, e, read)
	if len(findings) == 0 && src.contents.selects(newSizedFile(e.File, 0)) {
		return readReferences(ctx, src, e)
	}
	return findings, nil
}

func checkFile(ctx context.Context, src *source, e liveEntry, read bool) []Finding {
	subject := src.info.entrySubject(e)
	recorded := e.file.FileSizeBytes()
	size, err := src.sizes.sizeOf(e.File, recorded)
	if err != nil {
		return []Finding{src.failedRequest(subject, err)}
	}
	if size == recorded && !read && !src.contents.selects(newSizedFile(e.File, size)) {
		return nil
	}

	// A file of the wrong size is always read. Only its contents tell a wrong entry from a corrupt file.
	findings, readable := checkContents(ctx, src, subject, e.file, size)
	if size == recorded {
		return findings
	}
	for _, f := range findings {
		if f.Severity == Error && f.Kind != Missing {
			return []Finding{subject.problem(Corrupt, "it was truncated or overwritten (%d bytes instead of %d): %s", size, recorded, f.Message)}
		}
	}
	subject.Repairable = readable
	return append(findings, subject.wrongSize(size, recorded))
}
