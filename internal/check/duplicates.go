package check

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/store"
)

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
