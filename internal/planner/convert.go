package planner

import (
	"cmp"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
)

const (
	// maxConversionFiles bounds the manifest entries that a conversion writes under the claim.
	maxConversionFiles = 10_000
	maxConversionRows  = 1 << 30
	// conversionRowBytes is the part of Options.Memory per row. The row's four bits take a sixteenth of it.
	conversionRowBytes = 8
)

// Conversion is the work of replacing equality deletes with position deletes or deletion vectors.
type Conversion struct {
	// Files are the data files to cover, by partition and from oldest to newest.
	Files []File
	// Deletes are the equality deletes that apply to Files, and to no file that must be skipped.
	Deletes []*Entry
	// Skipped lists the data files that keep equality deletes in the table.
	Skipped []Skip
}

// Conversion plans the conversion of the data files that are neither in c nor in the rewritten groups.
// It omits files whose equality deletes would all have to stay for the sake of other files.
func (p *Plan) Conversion(tbl *table.Table, c *Coverage, rewritten []Group) Conversion {
	if p.Snapshot == nil || p.Live.EqualityFiles == 0 {
		return Conversion{}
	}
	files, blocked, skipped := p.conversionCandidates(tbl, c, rewritten)

	removable := make(map[*Entry]bool)
	for _, d := range p.equalityDeletesIn(tbl.Metadata(), c) {
		removable[d] = !blocked.needs(tbl.Metadata(), d)
	}
	files = slices.DeleteFunc(files, func(f File) bool {
		return !slices.ContainsFunc(f.Applied.Equality, func(d *Entry) bool { return removable[d] })
	})

	slices.SortFunc(files, func(x, y File) int {
		a, b := x.Entry, y.Entry
		return cmp.Or(cmp.Compare(a.Spec(), b.Spec()), cmp.Compare(a.key, b.key), cmp.Compare(a.Sequence, b.Sequence), cmp.Compare(a.Path(), b.Path()))
	})
	return Conversion{
		Files:   files,
		Deletes: slices.DeleteFunc(EqualityDeletes(files), func(d *Entry) bool { return !removable[d] }),
		Skipped: slices.DeleteFunc(skipped, func(s Skip) bool { return slices.Contains(p.Skipped, s) }),
	}
}

// conversionCandidates divides the uncovered data files that have equality deletes into files that can
// be converted and files that block the removal of their deletes.
func (p *Plan) conversionCandidates(tbl *table.Table, c *Coverage, rewritten []Group) (files []File, blocked oldestData, skipped Skips) {
	isRewritten := make(map[*Entry]bool)
	for _, g := range rewritten {
		for _, f := range g.Files {
			isRewritten[f.Entry] = true
		}
	}

	blocked = make(oldestData)
	for _, e := range p.Snapshot.Data {
		applied, _ := p.Snapshot.Deletes.ForFile(e) // An error would have kept the snapshot from loading.
		covered, attempted := c.files[hashPath(e.Path())]
		inOtherBatch := e.borrowed && (p.batch.sliced || !p.batch.partitions.has(p.batch.partitionOf(e).position))
		if len(applied.Equality) == 0 || covered || isRewritten[e] || inOtherBatch {
			continue
		}
		if filteredOut := e.borrowed || p.matching != nil && !p.matching[e.Path()]; filteredOut || attempted {
			blocked.add(e.partitionID(), e.Sequence)
			continue
		}

		f := File{Data: e.File, SequenceNumber: e.Sequence, Entry: e, Applied: applied}
		if limitation, reason := p.fileSkipReason(tbl, f); reason != "" {
			skipped.addFile(e.File, limitation, reason)
			blocked.add(e.partitionID(), e.Sequence)
			continue
		}
		files = append(files, f)
	}
	return files, blocked, skipped
}

// NextConversion returns as many files of the remaining conversion as one commit should cover.
func (p *Plan) NextConversion(tbl *table.Table, c *Coverage) []File {
	rowsLeft := min(maxConversionRows, cmp.Or(p.options.Memory/conversionRowBytes, maxConversionRows))
	files := p.Conversion(tbl, c, nil).Files
	for i, f := range files {
		if rowsLeft -= f.Data.Count(); i == maxConversionFiles || i > 0 && rowsLeft < 0 {
			return files[:i]
		}
	}
	return files
}

// FileScopedDeletes returns the deletion vectors and position deletes that reference only the data
// file at path, one element per manifest entry.
func (s *Snapshot) FileScopedDeletes(path string) []iceberg.DataFile {
	return Files(slices.Concat(s.Deletes.byScope[vectorScope+path], s.Deletes.byScope[fileScope+path]))
}

// markConvertedBacklog replaces markBacklog for a partition whose equality deletes will be converted.
// Conversions can produce partition-scoped position deletes, which count toward no file's delete ratio.
// Without this rule, the deleted rows of an upsert table would accumulate forever.
func (p *Plan) markConvertedBacklog(data []*Entry) {
	scope := data[0].Scope()
	var rows, deleted int64
	for _, e := range data {
		rows += e.File.Count()
	}
	for _, d := range p.Snapshot.Deletes.byScope[partitionScope+scope] {
		deleted += d.File.Count()
	}

	if Ratio(deleted, rows*p.scopeScale(equalityScope+scope, data)) >= p.options.DeleteRatioThreshold {
		for _, e := range data {
			p.backlog[e] = true
		}
	}
}
