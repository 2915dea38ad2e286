package check

import (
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

// checkFiles checks the sizes of manifests, and the files that they list. It reads a manifest again
// only if one of its files needs a request.
func (c *checker) checkFiles(ctx context.Context, fresh []*manifestResult) error {
	total := 0
	for _, m := range fresh {
		total += len(m.files)
	}
	var done atomic.Int64
	advance := func(n int) { c.opts.Progress("checking", int(done.Add(int64(n))), total) }
	needsRequest := func(f sizedFile) bool { return c.sizes.lacks(f) || c.contents.selects(f) }

	var requests errgroup.Group
	requests.SetLimit(parallel.Requests)
	err := manifest.ForEach(ctx, fresh, func(manifestCtx context.Context, _ int, m *manifestResult) error {
		files := m.files
		m.files = nil
		if m.tally == nil || c.checkLimits() != nil {
			return nil
		}

		var err error
		if m.size, err = c.sizes.sizeOf(m.FilePath(), m.Length()); err != nil {
			c.report(m, c.failedRequest(c.manifestSubject(m), err))
		}
		recorded, actual := c.manifestSubject(m).Rows, m.tally.Counts
		readAll := c.opts.ForRepair && recorded != nil && *recorded != actual.AddedRows+actual.ExistingRows
		if !readAll && len(m.suspects) == 0 && !slices.ContainsFunc(files, needsRequest) {
			advance(len(files))
			return nil
		}

		for e := range c.entries(manifestCtx, m) {
			if c.checkLimits() != nil {
				break
			}
			requests.Go(func() error { // The request outlives manifestCtx.
				file := newSizedFile(e.File, e.file.FileSizeBytes())
				if read := readAll || m.suspects[file.path]; read || needsRequest(file) {
					c.report(m, c.checkEntry(ctx, m, e, read)...)
				}
				advance(1)
				return nil
			})
		}
		return nil
	})

	err = errors.Join(err, requests.Wait())
	c.totals.Files += done.Load()
	return err
}

// checkEntry checks the file of an entry of m. read means even if the file is not in the subset to read.
func (c *checker) checkEntry(ctx context.Context, m *manifestResult, e liveEntry, read bool) []Finding {
	if c.validateEntry(m, e) != nil { // The entry would make a valid file appear corrupt.
		return nil
	}
	findings := c.checkFile(ctx, e, read)
	if len(findings) == 0 && c.contents.selects(newSizedFile(e.File, 0)) {
		return c.readReferences(ctx, m, e)
	}
	return findings
}

func (c *checker) checkFile(ctx context.Context, e liveEntry, read bool) []Finding {
	subject, recorded := c.entrySubject(e), e.file.FileSizeBytes()
	size, err := c.sizes.sizeOf(e.File, recorded)
	if err != nil {
		return []Finding{c.failedRequest(subject, err)}
	}
	if size == recorded && !read && !c.contents.selects(newSizedFile(e.File, size)) {
		return nil
	}

	// A file of the wrong size is always read. Only its contents tell a wrong entry from a corrupt file.
	findings, readable := c.checkContents(ctx, subject, e.file, size)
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
