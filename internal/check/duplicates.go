package check

import (
	"context"
	"fmt"
	"slices"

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

// findDuplicates finds the files that a snapshot lists twice, and those with several deletion vectors.
func findDuplicates(ctx context.Context, src *source, manifests []*manifestResult) []Finding {
	// Find the hashes that occur more than once in the snapshot.
	parts := make([][]uint64, len(manifests))
	for i, m := range manifests {
		parts[i] = m.identities
	}
	all := slices.Concat(parts...)
	slices.Sort(all)

	repeated := map[uint64]bool{}
	for i := 1; i < len(all); i++ {
		if all[i] == all[i-1] && !repeated[all[i]] && src.coverage.stopReason() == nil {
			repeated[all[i]] = true
			src.coverage.findings.Add(1)
		}
	}
	if len(repeated) == 0 {
		return nil
	}

	// Hashes only select the candidates. Findings rest on the paths.
	groups := map[string][]liveEntry{}
	isInvolved := func(m *manifestResult) bool { return m.listsAny(repeated) }
	out := src.revisit(ctx, manifests, isInvolved, func(_ *manifestResult, e liveEntry) {
		if id := IdentityOf(e.file); repeated[xxh3.HashString(id)] {
			e.file = manifest.WithoutStatistics(e.file, e.file.Partition())
			groups[id] = append(groups[id], e)
		}
	})

	for _, group := range groups {
		if len(group) > 1 {
			out = append(out, duplicateFinding(src.info, group))
		}
	}
	return out
}

// duplicateFinding attributes a group of entries with the same identity to the newest of them.
func duplicateFinding(t *tableInfo, group []liveEntry) Finding {
	slices.SortFunc(group, compareAge)
	newest := group[len(group)-1]
	subject := t.entrySubject(newest).asRepairable()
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
		subject.FileType = DataFile
		subject.File = *referenced
		return subject.problem(MultipleVectors, "it has %d deletion vectors, so queries fail or return deleted rows", len(group))
	default:
		return subject.problem(Duplicate, "it is listed %d times", len(group)).asWarning()
	}
}
