package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"iter"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"
	"golang.org/x/sync/errgroup"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/parallel"
	"compactor/internal/store"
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

func (c *checker) entrySubject(e liveEntry) Finding {
	subject := Finding{FileType: DataFile, File: e.File, Rows: new(e.file.Count()), AddedBy: c.describeSnapshot(e.snapshotID), Entries: []Entry{e.Entry}}
	subject.RecordedSize, subject.isRewrite = e.file.FileSizeBytes(), c.isRewrite(e.snapshotID)
	if table.IsDeletionVector(e.file) {
		subject.FileType = DeletionVector
	} else if e.file.ContentType() != iceberg.EntryContentData {
		subject.FileType = DeleteFile
	}
	if spec, supported := c.specs[e.file.SpecID()]; supported {
		subject.Partition = partition.Name(spec, c.schema, e.file)
	}
	return subject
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

// IdentityOf returns a string that must be unique among the live entries of a snapshot. Deletion
// vectors may share a Puffin file, but not a data file.
func IdentityOf(df iceberg.DataFile) string {
	switch {
	case df.ContentType() == iceberg.EntryContentData:
		return dataIdentity(df.FilePath())
	case table.IsDeletionVector(manifest.Canonical(df)) && df.ReferencedDataFile() != nil:
		return "\x00" + *df.ReferencedDataFile()
	default:
		return fmt.Sprint(df.FilePath(), "\x00", df.SpecID(), df.Partition())
	}
}

func dataIdentity(path string) string {
	root, key := store.SplitLocation(path)
	return root + "/" + key
}

// repeatedIdentities returns the hashes that occur more than once in a snapshot.
func (c *checker) repeatedIdentities(list manifestList) map[uint64]bool {
	parts := make([][]uint64, len(list.manifests))
	for i, m := range list.manifests {
		parts[i] = c.manifests[m.FilePath()].identities
	}
	all := slices.Concat(parts...)
	slices.Sort(all)

	repeated := map[uint64]bool{}
	for i := 1; i < len(all); i++ {
		if all[i] == all[i-1] && !repeated[all[i]] && c.checkLimits() == nil {
			repeated[all[i]] = true
			c.findings.Add(1)
		}
	}
	return repeated
}

// findDuplicates finds the files that a snapshot lists twice, and those with several deletion vectors.
func (c *checker) findDuplicates(ctx context.Context, list manifestList) (out []Finding) {
	repeated := c.repeatedIdentities(list)
	if len(repeated) == 0 {
		return nil
	}

	// Hashes only select the candidates. Findings rest on the paths.
	var mu sync.Mutex
	groups := map[string][]liveEntry{}
	err := manifest.ForEach(ctx, list.manifests, func(ctx context.Context, _ int, listed iceberg.ManifestFile) error {
		m := c.manifests[listed.FilePath()]
		if !slices.ContainsFunc(m.identities, func(h uint64) bool { return repeated[h] }) {
			return nil
		}
		for e := range c.entries(ctx, m) {
			if id := IdentityOf(e.file); repeated[xxh3.HashString(id)] {
				e.file = manifest.WithoutStatistics(e.file, e.file.Partition())
				mu.Lock()
				groups[id] = append(groups[id], e)
				mu.Unlock()
			}
		}
		return nil
	})
	if err != nil {
		return []Finding{list.subject.unchecked(err)}
	}

	for _, group := range groups {
		if len(group) > 1 {
			out = append(out, c.duplicateFinding(group))
		}
	}
	return out
}

// duplicateFinding attributes a group of entries with the same identity to the newest of them.
func (c *checker) duplicateFinding(group []liveEntry) Finding {
	slices.SortFunc(group, func(a, b liveEntry) int {
		return cmp.Or(cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Manifest, b.Manifest), cmp.Compare(a.Position, b.Position))
	})
	newest := group[len(group)-1]
	subject := c.entrySubject(newest).asRepairable()
	subject.Entries = nil
	for _, e := range group {
		subject.Entries = append(subject.Entries, e.Entry)
	}

	switch referenced := newest.file.ReferencedDataFile(); {
	case subject.FileType == DataFile && slices.ContainsFunc(group, func(e liveEntry) bool { return e.File != newest.File }):
		// If one spelling were dropped, an engine that compares paths as strings would delete the live
		// file when it expires snapshots.
		subject.Repairable = false
		return subject.problem(Duplicate, "it is listed %d times under different spellings, so queries can return its rows more than once", len(group))
	case subject.FileType == DataFile:
		return subject.problem(Duplicate, "it is listed %d times, so queries can return its rows more than once", len(group))
	case subject.FileType == DeletionVector && referenced != nil:
		subject.FileType, subject.File = DataFile, *referenced
		return subject.problem(MultipleVectors, "it has %d deletion vectors, so queries fail or return deleted rows", len(group))
	default:
		return subject.problem(Duplicate, "it is listed %d times", len(group)).asWarning()
	}
}
