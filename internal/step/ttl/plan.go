package ttl

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/result"
)

// oldFile is a data file whose partition has ended.
type oldFile struct {
	file      iceberg.DataFile // without statistics
	end       time.Time        // of its partition
	partition uint64           // a hash of its spec and partition
	rows      int64            // without the rows that are known to be deleted
	memory    int64            // that a commit needs to remove it
}

// tally counts old files.
type tally struct {
	files       int
	rows, bytes int64
	records     int64 // including deleted rows
	partitions  map[uint64]bool
	boundary    time.Time // the end of the newest partition
}

func (t *tally) add(f oldFile) {
	if t.partitions == nil {
		t.partitions = map[uint64]bool{}
	}
	if t.files == 0 || f.end.After(t.boundary) {
		t.boundary = f.end
	}
	t.files++
	t.rows += f.rows
	t.records += f.file.Count()
	t.bytes += f.file.FileSizeBytes()
	t.partitions[f.partition] = true
}

// report sets the fields of rep that describe the dropped partitions.
func (t *tally) report(rep *result.TTL) {
	rep.Dropped = result.Dropped{Partitions: len(t.partitions), Files: t.files, Rows: t.rows, Bytes: t.bytes}
	rep.DroppedBefore = t.boundary
}

// roundLimit bounds what one commit removes.
type roundLimit struct {
	files  int
	memory int64
}

// plan says which files of one snapshot are old, and which of them the next commit removes.
type plan struct {
	snapshotID int64
	rule       rule
	limit      roundLimit
	meta       table.Metadata
	reader     manifest.Reader
	manifests  []iceberg.ManifestFile // of the snapshot

	old     tally
	next    []oldFile          // the oldest files, as many as one commit removes
	vectors []iceberg.DataFile // the deletion vectors of next

	// overdue counts the old files that are overdue, and late those of them that a recent commit has added.
	overdue, late overdueFiles
	// contradicted counts the files whose bounds contradict their old partition. They stay.
	contradicted        int
	overdueContradicted overdueFiles

	// deleted counts the deleted rows of each data file, as far as the entries of its delete files show them.
	deleted   map[manifest.PathHash]int64
	spellings spellings
	oldest    period // the oldest partition that has not ended
	// hasCurrentRows is true once a file that stays is known to have a row that may be neither old nor in the future.
	hasCurrentRows bool
	unread         []iceberg.ManifestFile // data manifests
}

// newPlan plans the current snapshot of tbl, which has the given manifests. It reads only the manifests that may list
// an old partition, and the delete manifests if there are any such.
func (s *step) newPlan(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile, r rule) (*plan, error) {
	reader.Bounds = true
	p := &plan{
		snapshotID: tbl.CurrentSnapshot().SnapshotID, rule: r, limit: s.limit, meta: tbl.Metadata(), reader: reader, manifests: manifests,
		deleted: map[manifest.PathHash]int64{},
	}

	var candidates, recent []iceberg.ManifestFile
	kinds := p.classify(manifests)
	for _, m := range kinds.dated {
		oldest := r.oldestOf(m.PartitionSpecID(), reader.LowestPartition(m))
		if !oldest.isKnown || r.hasEnded(oldest) {
			candidates = append(candidates, m)
			continue
		}
		recent = append(recent, m)
		p.notePartition(oldest, nil)
	}
	p.unread = slices.Concat(recent, kinds.undated, kinds.unwritable)
	if len(candidates) == 0 {
		return p, p.spellings.err
	}

	hasVectors, err := p.countDeletes(ctx, kinds.deletes)
	if err != nil {
		return nil, err
	}
	if err := p.findOldFiles(ctx, candidates); err != nil {
		return nil, err
	}

	// A single value can show that a column spells something other than a time, so a drop needs all of them.
	if _, isSpelled := r.calendar.(spelled); isSpelled && p.old.files > 0 {
		p.unread = p.unread[len(recent):]
		if err := p.findOldFiles(ctx, recent); err != nil {
			return nil, err
		}
	}

	p.chooseNext()
	if hasVectors && len(p.next) > 0 {
		return p, p.findVectors(ctx, kinds.deletes)
	}
	return p, nil
}

// manifestKinds divides the manifests that have live entries.
type manifestKinds struct {
	deletes []iceberg.ManifestFile
	dated   []iceberg.ManifestFile // their files can be dropped
	// undated have a spec without a time field, and unwritable a spec for which no manifest can be written.
	undated, unwritable []iceberg.ManifestFile
}

func (p *plan) classify(manifests []iceberg.ManifestFile) (kinds manifestKinds) {
	if len(manifests) == 0 {
		return kinds
	}
	specs := manifest.NewSpecs(p.meta)
	for _, m := range manifests {
		switch {
		case manifest.HasNoLiveEntries(m):
		case manifest.HasDeletes(m):
			kinds.deletes = append(kinds.deletes, m)
		case p.rule.fields[m.PartitionSpecID()] == nil:
			kinds.undated = append(kinds.undated, m)
		case specs.UnwritableReason(int(m.PartitionSpecID())) != "":
			kinds.unwritable = append(kinds.unwritable, m)
		default:
			kinds.dated = append(kinds.dated, m)
		}
	}
	return kinds
}

// countDeletes fills in p.deleted, and reports whether the manifests list a deletion vector.
func (p *plan) countDeletes(ctx context.Context, manifests []iceberg.ManifestFile) (hasVectors bool, _ error) {
	var mu sync.Mutex
	err := p.reader.PathsOnly().All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		df := e.DataFile()
		if target := deletefile.LikelyTarget(df); target != "" {
			mu.Lock()
			defer mu.Unlock()
			p.deleted[manifest.HashPath(target)] += df.Count()
			hasVectors = hasVectors || table.IsDeletionVector(manifest.Canonical(df))
		}
	})
	return hasVectors, err
}

func (p *plan) liveRows(df iceberg.DataFile) int64 {
	return max(0, df.Count()-p.deleted[manifest.HashPath(df.FilePath())])
}

// notePartition takes the results of rule.periodOf for a live partition.
func (p *plan) notePartition(partition period, err error) {
	p.spellings.add(partition, err)
	if partition.isKnown && !p.rule.hasEnded(partition) && !p.oldest.endsBy(partition.end) {
		p.oldest = partition
	}
}

// findOldFiles adds the old files of manifests to p.old, and the oldest of them to p.next. It never holds more than twice
// the files of a round.
func (p *plan) findOldFiles(ctx context.Context, manifests []iceberg.ManifestFile) error {
	var held int64
	return p.scan(ctx, manifests, func(iceberg.ManifestEntry) bool { return true }, func(f oldFile) {
		p.next = append(p.next, f)
		held += f.memory
		if len(p.next)/2 > p.limit.files || held/2 > p.limit.memory {
			p.next, held = oldest(p.next, p.limit)
		}
	})
}

// scan adds the entries of manifests for which isWanted holds to the plan's counts, and passes the old files to found, one
// at a time. It fails if the partition values seen so far are not periods of one form.
func (p *plan) scan(ctx context.Context, manifests []iceberg.ManifestFile, isWanted func(iceberg.ManifestEntry) bool, found func(oldFile)) error {
	keys := partition.KeysByManifest(manifest.NewSpecs(p.meta), manifests)
	recent := snapshotsSince(p.meta, p.rule.now.Add(-maxDelay))

	var mu sync.Mutex
	err := p.reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		// Without its anchor, Iceberg Java can drop equality deletes that other partitions still need.
		df := e.DataFile()
		if !isWanted(e) || manifest.IsAnchor(df) {
			return
		}
		values := df.Partition()
		when, err := p.rule.periodOf(df.SpecID(), values)
		hasEnded := p.rule.hasEnded(when)
		isContradicted := hasEnded && p.rule.isContradicted(df)

		mu.Lock()
		defer mu.Unlock()
		p.notePartition(when, err)
		if !hasEnded || isContradicted {
			p.hasCurrentRows = p.hasCurrentRows || p.mayHaveCurrentRow(df, when)
		}
		switch {
		case isContradicted:
			p.contradicted++
			p.overdueContradicted.add(p.rule, when)
		case hasEnded:
			f := oldFile{file: manifest.WithoutStatistics(df, values), end: when.end, rows: p.liveRows(df), memory: manifest.EntryBytes(e), partition: keys[i].Hash(df)}
			p.old.add(f)
			p.overdue.add(p.rule, when)
			if recent[e.SnapshotID()] {
				p.late.add(p.rule, when)
			}
			found(f)
		}
	})
	if err != nil {
		return err
	}
	return p.spellings.err
}

// snapshotsSince returns the IDs of the snapshots that were committed after t.
func snapshotsSince(meta table.Metadata, t time.Time) map[int64]bool {
	ids := map[int64]bool{}
	for _, s := range meta.Snapshots() {
		if s.TimestampMs > t.UnixMilli() {
			ids[s.SnapshotID] = true
		}
	}
	return ids
}

// chooseNext reduces p.next to the files of one round.
func (p *plan) chooseNext() {
	p.next, _ = oldest(p.next, p.limit)

	// Readers should see a partition whole or not at all, unless it is too large for a round.
	if len(p.next) < p.old.files {
		last := p.next[len(p.next)-1].partition
		if n := slices.IndexFunc(p.next, func(f oldFile) bool { return f.partition == last }); n > 0 {
			p.next = p.next[:n]
		}
	}
}

// oldest sorts files by the end of their partition, and returns the first of them that fit the limit, but at least one.
func oldest(files []oldFile, limit roundLimit) (_ []oldFile, memory int64) {
	slices.SortFunc(files, func(a, b oldFile) int { return cmp.Or(a.end.Compare(b.end), cmp.Compare(a.partition, b.partition)) })
	for n, f := range files {
		if n > 0 && (n == limit.files || memory+f.memory > limit.memory) {
			return slices.Delete(files, n, len(files)), memory
		}
		memory += f.memory
	}
	return files, memory
}

// findVectors fills in p.vectors. The specification requires a commit that removes a data file to remove its vector.
func (p *plan) findVectors(ctx context.Context, manifests []iceberg.ManifestFile) error {
	isRemoved := make(map[string]bool, len(p.next))
	for _, f := range p.next {
		isRemoved[f.file.FilePath()] = true
	}

	var mu sync.Mutex
	return p.reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		if df := e.DataFile(); table.IsDeletionVector(manifest.Canonical(df)) && isRemoved[deletefile.Target(df)] {
			mu.Lock()
			defer mu.Unlock()
			p.vectors = append(p.vectors, manifest.WithoutStatistics(df, df.Partition()))
		}
	})
}

// mayHaveCurrentRow reports whether a file that stays may have a live row whose time is neither old nor in the future. when
// is the period of its partition.
func (p *plan) mayHaveCurrentRow(df iceberg.DataFile, when period) bool {
	return p.liveRows(df) > 0 && p.rule.mayHaveCurrentTime(df, when)
}

// removesLastRows reports whether the table has no current row once all old files are removed. Rows without a time, rows
// in the future and old rows that stay do not count, because they would hide a wrong policy. It reads further manifests
// until it finds a current row.
func (p *plan) removesLastRows(ctx context.Context) (bool, error) {
	if p.old.rows == 0 || p.hasCurrentRows {
		return false, nil
	}
	for _, m := range p.unread {
		for e, err := range p.reader.Entries(ctx, m) {
			if err != nil {
				return false, err
			}
			df := e.DataFile()
			when, _ := p.rule.periodOf(df.SpecID(), df.Partition()) // An invalid value is not current.
			if p.mayHaveCurrentRow(df, when) {
				p.hasCurrentRows = true // The step asks again under the claim.
				return false, nil
			}
		}
	}
	return true, nil
}

// isBacklog reports whether the old files have over a quarter of the table's rows, and include overdue rows. A new or
// shortened policy has that effect, and so has a mistaken one.
func (p *plan) isBacklog() bool {
	var records int64
	for _, m := range p.manifests {
		if !manifest.HasDeletes(m) {
			records += max(0, m.AddedRows()) + max(0, m.ExistingRows())
		}
	}
	return p.overdue.files > 0 && 4*p.old.records > records
}

// changes returns the changes of the next commit.
func (p *plan) changes() manifest.FileChanges {
	changes := manifest.FileChanges{SnapshotID: p.snapshotID, Operation: table.OpDelete, Remove: slices.Clone(p.vectors)}
	for _, f := range p.next {
		changes.Remove = append(changes.Remove, f.file)
	}
	return changes
}
