package repair

import (
	"context"
	"strconv"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
)

// fileID identifies a file, or a deletion vector in a Puffin file.
type fileID struct {
	path   string
	offset int64 // of a deletion vector in its Puffin file; 0 for other files
}

func idOf(df iceberg.DataFile) fileID {
	if offset := df.ContentOffset(); offset != nil {
		return fileID{df.FilePath(), *offset}
	}
	return fileID{path: df.FilePath()}
}

// place locates a manifest entry within a snapshot: by the index of its manifest in snapshot.manifests, and by its
// index among the live entries of that manifest. The manifest's path would be ambiguous, because a snapshot can list a
// manifest twice.
type place struct{ manifest, position int }

// entry is a live manifest entry that a repair may change, together with the planned change. To save memory, a repair
// has these only for the files that it may change, and for position deletes that may apply to such a file.
type entry struct {
	place    place
	file     iceberg.DataFile // without statistics
	sequence int64            // data sequence number; a plan may raise it
	target   string           // the only data file that these position deletes apply to, or ""

	// missing means that the check did not find the file. unreadable means that the file is missing or corrupt, or
	// could not be checked. A plan sets both.
	missing, unreadable bool
	// correction has the true values that the plan writes in place of the entry's wrong ones.
	correction correction
	// removal is the reason why the plan removes the entry, or kept if it stays.
	removal removal
}

// totals holds the totals of a snapshot summary. The arrays are indexed by content type.
type totals struct {
	files, records [3]int64
	bytes          int64
}

// add adds n times the file count, records and bytes of df to t. An n of -1 subtracts the file.
func (t *totals) add(df iceberg.DataFile, n int64) {
	size := manifest.ContentSize(df)
	t.files[df.ContentType()] += n
	t.records[df.ContentType()] += n * df.Count()
	t.bytes += n * size
}

func (t *totals) merge(other totals) {
	for content := range t.files {
		t.files[content] += other.files[content]
		t.records[content] += other.records[content]
	}
	t.bytes += other.bytes
}

func (t *totals) addToSummary(summary iceberg.Properties) {
	const data, positions, keys = iceberg.EntryContentData, iceberg.EntryContentPosDeletes, iceberg.EntryContentEqDeletes
	for key, n := range map[string]int64{
		"total-data-files": t.files[data], "total-delete-files": t.files[positions] + t.files[keys], "total-files-size": t.bytes,
		"total-records": t.records[data], "total-position-deletes": t.records[positions], "total-equality-deletes": t.records[keys],
	} {
		summary[key] = strconv.FormatInt(n, 10)
	}
}

// manifestScan is what a repair remembers of a manifest, so that it can plan again without reading the manifest again.
type manifestScan struct {
	totals   totals  // of all live entries
	entries  []entry // only those that a plan may change
	equality []int64 // sequence numbers of all equality delete files
}

// scan reads manifests, and caches in p.scans the totals of each and the entries that a repair may change. It skips the
// manifests that are already cached.
func (p *planner) scan(ctx context.Context, tbl *table.Table, manifests []iceberg.ManifestFile) error {
	tableReader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}
	miscounted := map[string]bool{}
	for _, f := range p.findings {
		if f.Kind == check.WrongCounts {
			miscounted[f.File] = true
		}
	}
	specs := manifest.NewSpecs(tbl.Metadata())

	scans := make([]*manifestScan, len(manifests))
	err = manifest.ForEach(ctx, manifests, func(ctx context.Context, i int, m iceberg.ManifestFile) (err error) {
		scans[i] = p.scans[m.FilePath()]
		if scans[i] != nil {
			return nil
		}

		reader := tableReader
		reader.IgnoreCounts = miscounted[m.FilePath()]
		reader.Bounds = m.ManifestContent() == iceberg.ManifestContentDeletes
		if specs.UnwritableReason(int(m.PartitionSpecID())) != "" {
			reader = reader.PathsOnly()
		}
		scans[i], err = p.scanManifest(ctx, reader, m)
		return err
	})
	if err != nil {
		return err
	}

	for i, m := range manifests {
		p.scans[m.FilePath()] = scans[i]
	}
	return nil
}

// scanManifest reads one manifest. It adds up the files, records and bytes of all live entries, but keeps only the
// entries that the repair may change. For each of those, it records the position within the manifest. It leaves
// entry.place.manifest unset, because the result is reused for other snapshots, which may list the manifest at another
// index.
func (p *planner) scanManifest(ctx context.Context, reader manifest.Reader, m iceberg.ManifestFile) (*manifestScan, error) {
	scan := &manifestScan{}
	position := 0
	for e, err := range reader.Entries(ctx, m) {
		if err != nil {
			return nil, err
		}

		df := e.DataFile()
		scan.totals.add(df, 1)
		if df.ContentType() == iceberg.EntryContentEqDeletes {
			scan.equality = append(scan.equality, e.SequenceNum())
		}
		target := deletefile.Target(df)
		mayDeleteFromDuplicate := p.hasDuplicates && target == "" && df.ContentType() == iceberg.EntryContentPosDeletes
		if p.suspects[idOf(df)] || p.suspects[fileID{path: target}] || mayDeleteFromDuplicate {
			scan.entries = append(scan.entries, entry{
				place: place{position: position}, file: manifest.WithoutStatistics(df, df.Partition()), sequence: e.SequenceNum(), target: target,
			})
		}
		position++
	}
	return scan, nil
}

// snapshot is a working copy of the snapshot to repair. It has all manifests, and those manifest entries that the
// repair may change, indexed in several ways. Each plan has its own copy, and records its decisions in the entries.
type snapshot struct {
	// manifests are the snapshot's manifests that exist, and missing are those that the check found missing.
	manifests []iceberg.ManifestFile
	missing   []iceberg.ManifestFile
	indexes   map[string][]int // positions in manifests, by path; a manifest may be listed twice
	totals    totals           // of all live entries in manifests, before the repair
	equality  map[int64]int    // number of equality delete files that stay, by sequence number

	entries map[place]*entry
	byFile  map[fileID][]*entry
	// byIdentity groups the entries of which a snapshot may have only one: those of the same file, or the deletion
	// vectors of the same data file. The key is the result of check.IdentityOf.
	byIdentity map[string][]*entry
	// byTarget has the entries by the path of the only data file that they delete from. The key "" is for entries
	// without such a file.
	byTarget map[string][]*entry
}

// readSnapshot loads the manifests of tbl's current snapshot and the entries that a repair may change. Each call
// returns a new copy, in which a plan can record its decisions. Manifests that an earlier call has read are not read
// again. For a table without a snapshot, the copy is empty.
func (p *planner) readSnapshot(ctx context.Context, tbl *table.Table) (_ *snapshot, err error) {
	s := &snapshot{
		indexes: map[string][]int{}, equality: map[int64]int{}, entries: map[place]*entry{},
		byFile: map[fileID][]*entry{}, byIdentity: map[string][]*entry{}, byTarget: map[string][]*entry{},
	}
	if tbl.CurrentSnapshot() == nil {
		return s, nil
	}
	if _, s.manifests, err = manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot()); err != nil {
		return nil, err
	}
	s.manifests, s.missing = p.splitMissing(s.manifests)
	if err := p.scan(ctx, tbl, s.manifests); err != nil {
		return nil, err
	}

	for i, m := range s.manifests {
		scan := p.scans[m.FilePath()]
		s.indexes[m.FilePath()] = append(s.indexes[m.FilePath()], i)
		s.totals.merge(scan.totals)
		for _, sequence := range scan.equality {
			s.equality[sequence]++
		}

		for _, e := range scan.entries {
			id := idOf(e.file)
			identity := check.IdentityOf(e.file)
			e.place.manifest = i
			s.entries[e.place] = &e
			s.byFile[id] = append(s.byFile[id], &e)
			s.byIdentity[identity] = append(s.byIdentity[identity], &e)
			s.byTarget[e.target] = append(s.byTarget[e.target], &e)
		}
	}
	return s, nil
}

// entriesOf returns the snapshot's live manifest entries for the files in f.Entries. It returns none for a finding that
// is not about entries, such as a missing manifest.
func (s *snapshot) entriesOf(f check.Finding) (out []*entry) {
	seen := map[fileID]bool{}
	for _, e := range f.Entries {
		if id := (fileID{e.File, e.Offset}); !seen[id] {
			seen[id] = true
			out = append(out, s.byFile[id]...)
		}
	}
	return out
}
