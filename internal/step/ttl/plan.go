package ttl

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"sync/atomic"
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
	partitions  map[uint64]bool
}

func (t *tally) add(f oldFile) {
	if t.partitions == nil {
		t.partitions = map[uint64]bool{}
	}
	t.files++
	t.rows += f.rows
	t.bytes += f.file.FileSizeBytes()
	t.partitions[f.partition] = true
}

func (t *tally) result() result.Dropped {
	return result.Dropped{Partitions: len(t.partitions), Files: t.files, Rows: t.rows, Bytes: t.bytes}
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

	old     tally
	next    []oldFile          // the oldest files, as many as one commit removes
	vectors []iceberg.DataFile // the deletion vectors of next

	// These count files that stay: those of a spec without a time field, of a spec for which no manifest can be written,
	// and those whose bounds contradict their old partition.
	unpartitioned, unwritable, contradicted int

	reader manifest.Reader
	// deleted counts the deleted rows of each data file, as far as the entries of its delete files show them.
	deleted map[manifest.PathHash]int64
	// hasNewRows is true once mayHaveNewRow holds for a file that stays. unread has the data manifests that were not read.
	hasNewRows atomic.Bool
	unread     []iceberg.ManifestFile
}

// newPlan plans the current snapshot of tbl, which has the given manifests. It reads only the manifests that may list
// an old partition, and the delete manifests if there are any such.
func (s *step) newPlan(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile, r rule) (*plan, error) {
	reader.Bounds = true
	p := &plan{snapshotID: tbl.CurrentSnapshot().SnapshotID, rule: r, reader: reader, deleted: map[manifest.PathHash]int64{}}

	var candidates, deletes []iceberg.ManifestFile
	specs := manifest.NewSpecs(tbl.Metadata())
	for _, m := range manifests {
		switch spec := m.PartitionSpecID(); {
		case manifest.HasNoLiveEntries(m):
			continue
		case manifest.HasDeletes(m):
			deletes = append(deletes, m)
			continue
		case r.fields[spec] == nil:
			p.unpartitioned += max(0, manifest.CountEntries(m))
		case specs.UnwritableReason(int(spec)) != "":
			p.unwritable += max(0, manifest.CountEntries(m))
		case r.mayHaveEnded(spec, reader.LowestPartition(m)):
			candidates = append(candidates, m)
			continue
		}
		p.unread = append(p.unread, m)
	}
	if len(candidates) == 0 {
		return p, nil
	}

	hasVectors, err := p.countDeletes(ctx, deletes)
	if err == nil {
		err = p.findOldFiles(ctx, candidates, specs, s.limit)
	}
	if err == nil && hasVectors && len(p.next) > 0 {
		err = p.findVectors(ctx, deletes)
	}
	return p, err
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

// findOldFiles fills in p.old and p.next. It never holds more than twice the files of a round.
func (p *plan) findOldFiles(ctx context.Context, manifests []iceberg.ManifestFile, specs manifest.Specs, limit roundLimit) error {
	keys := partition.KeysByManifest(specs, manifests)

	var mu sync.Mutex
	var held int64
	err := p.reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		df := e.DataFile()
		values := df.Partition()
		end, hasEnded := p.rule.hasEnded(df.SpecID(), values)
		isContradicted := hasEnded && p.rule.isContradicted(df)
		if (!hasEnded || isContradicted) && p.mayHaveNewRow(df) {
			p.hasNewRows.Store(true)
		}
		// Without its anchor, Iceberg Java can drop equality deletes that other partitions still need.
		if !hasEnded || manifest.IsAnchor(df) {
			return
		}
		f := oldFile{
			file: manifest.WithoutStatistics(df, values), end: end, rows: p.liveRows(df), memory: manifest.EntryBytes(e),
			partition: keys[i].Hash(df),
		}

		mu.Lock()
		defer mu.Unlock()
		if isContradicted {
			p.contradicted++
			return
		}
		p.old.add(f)
		p.next = append(p.next, f)
		held += f.memory
		if len(p.next)/2 > limit.files || held/2 > limit.memory {
			p.next, held = oldest(p.next, limit)
		}
	})
	p.next, _ = oldest(p.next, limit)

	// Readers should see a partition whole or not at all, unless it is too large for a round.
	if len(p.next) < p.old.files {
		last := p.next[len(p.next)-1].partition
		if n := slices.IndexFunc(p.next, func(f oldFile) bool { return f.partition == last }); n > 0 {
			p.next = p.next[:n]
		}
	}
	return err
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

// mayHaveNewRow reports whether a file that stays may have a live row with a time that is not old.
func (p *plan) mayHaveNewRow(df iceberg.DataFile) bool {
	return p.liveRows(df) > 0 && p.rule.mayHaveNewTime(df)
}

// removesLastRows reports whether the table has no row that is new enough once all old files are removed. Rows without a
// time and old rows that stay do not count, because they would hide a wrong policy. It reads further manifests until it
// finds a new row.
func (p *plan) removesLastRows(ctx context.Context) (bool, error) {
	if p.old.rows == 0 || p.hasNewRows.Load() {
		return false, nil
	}
	for _, m := range p.unread {
		for e, err := range p.reader.Entries(ctx, m) {
			if err != nil {
				return false, err
			}
			if p.mayHaveNewRow(e.DataFile()) {
				p.hasNewRows.Store(true) // The step asks again under the claim.
				return false, nil
			}
		}
	}
	return true, nil
}

// changes returns the changes of the next commit.
func (p *plan) changes() manifest.FileChanges {
	changes := manifest.FileChanges{SnapshotID: p.snapshotID, Operation: table.OpDelete, Remove: slices.Clone(p.vectors)}
	for _, f := range p.next {
		changes.Remove = append(changes.Remove, f.file)
	}
	return changes
}
