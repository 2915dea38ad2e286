package planner

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

const (
	// batchEntryBytes is the memory per file of a batch: its entry in two successive plans, and its
	// column statistics while a commit removes it.
	batchEntryBytes = 2 << 10
	// batchMemoryDivisor limits a batch to a fraction of Options.Memory.
	batchMemoryDivisor = 4
	minBatchFiles      = 1000
	// storedEntryBytes is a low estimate of an entry's size in a manifest.
	storedEntryBytes = 32
)

// batchFiles returns the number of manifest entries in a batch.
func (o Options) batchFiles() int {
	switch {
	case o.BatchFiles > 0:
		return o.BatchFiles
	case o.Memory == 0:
		return math.MaxInt
	default:
		return max(minBatchFiles, int(o.Memory/batchMemoryDivisor/batchEntryBytes))
	}
}

func countEntries(manifests ...iceberg.ManifestFile) (n int) {
	for _, m := range manifests {
		if m.AddedDataFiles() < 0 || m.ExistingDataFiles() < 0 {
			n += int(m.Length() / storedEntryBytes)
		} else {
			n += int(m.AddedDataFiles()) + int(m.ExistingDataFiles())
		}
	}
	return n
}

// Batches plans a table of any size within Options.Memory, as a sequence of plans.
//
// A table that fits has one plan, the same as that of New. A larger table is surveyed once and divided
// into batches of whole partitions, or slices of one partition. Files that are added after the survey
// belong to no batch. The sequence is deterministic, and group IDs are unique across it.
//
// Batches and its plans are not safe for concurrent use.
type Batches struct {
	options Options
	tempDir string
	limit   int // entries per batch
	done    bool

	index   *index       // nil if the table fits
	blocks  []*block     // of the surveyed snapshot: data files from oldest to newest, then deletes
	pending []*partition // partitions that have not been planned completely
	sliced  int          // entries of pending[0] that earlier batches took
	left    int          // entries in pending that no batch took
	checked *checkedManifests
	groups  int // groups planned so far
	divided bool
}

// NewBatches returns the batches of the table that is first passed to Next. The survey of a large table
// keeps about 200 bytes per file in tempDir, or in os.TempDir if it is empty, until Close is called.
func NewBatches(o Options, tempDir string) *Batches {
	return &Batches{options: o, tempDir: tempDir, limit: o.batchFiles(), checked: new(checkedManifests)}
}

// Close releases the temporary file. The plans cannot be refreshed afterward.
func (s *Batches) Close() error {
	if s.index == nil {
		return nil
	}
	return s.index.spill.close()
}

// More reports whether Next has another plan. There is always at least one.
func (s *Batches) More() bool { return !s.done }

// FilesLeft returns the number of data and delete files in the batches that have not been planned.
func (s *Batches) FilesLeft() int {
	if s.done {
		return 0
	}
	return s.left
}

// Divided reports whether several batches may have written to one partition or shared a delete file.
// Planning the table again after all batches are committed can then find more work.
func (s *Batches) Divided() bool { return s.divided }

// Next plans the next batch on the current snapshot of tbl, which may be newer than in the last call.
// After an error, there are no more plans.
func (s *Batches) Next(ctx context.Context, tbl *table.Table) (*Plan, error) {
	if s.done {
		return nil, errors.New("plan table: no batch is left")
	}
	s.done = true

	if s.index == nil {
		p := &Plan{requested: s.options, cache: newManifestCache(), maxEntries: s.limit}
		if err := p.build(ctx, tbl); !errors.Is(err, errTooManyEntries) {
			return p, err
		}
		s.options.Now = p.options.Now
		if err := s.survey(ctx, tbl, p.options); err != nil {
			return nil, fmt.Errorf("survey snapshot %d: %w", p.SnapshotID, err)
		}
	}

	b, err := s.nextBatch()
	if err != nil {
		return nil, err
	}
	p := &Plan{requested: s.options, cache: newManifestCache(), batch: b}
	p.cache.checked = s.checked
	if err := p.build(ctx, tbl); err != nil {
		return nil, err
	}

	s.groups += len(p.Groups)
	s.done = len(s.pending) == 0 || p.Snapshot == nil
	if s.options.MaxFiles > 0 {
		for _, g := range p.Groups {
			s.options.MaxFiles -= len(g.Files)
		}
		s.done = s.done || s.options.MaxFiles == 0
	}
	return p, nil
}

// errTooManyEntries makes Batches survey a table instead of loading it.
var errTooManyEntries = errors.New("the snapshot does not fit in one batch")

// survey indexes the current snapshot and lists the partitions to plan.
func (s *Batches) survey(ctx context.Context, tbl *table.Table, o Options) error {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return err
	}
	if s.index, err = newIndex(tbl, o, s.tempDir); err != nil {
		return err
	}
	if err := s.index.findMatching(ctx, tbl, manifests); err != nil {
		return err
	}
	if manifests, err = s.index.addNeeded(ctx, tbl, reader, manifests); err != nil {
		return err
	}

	// Slices follow the manifests, so that each commit rewrites few of them. Deletes come last, when
	// the rewrite of their data files has made them obsolete.
	manifests = slices.SortedStableFunc(slices.Values(manifests), func(a, b iceberg.ManifestFile) int {
		return cmp.Or(cmp.Compare(a.ManifestContent(), b.ManifestContent()), cmp.Compare(a.MinSequenceNum(), b.MinSequenceNum()))
	})
	for _, m := range manifests {
		indexed := s.index.manifests[cacheKey(m)]
		indexed.surveyed, s.blocks = true, append(s.blocks, indexed.blocks...)
	}
	s.index.surveyedSnapshot = tbl.CurrentSnapshot().SnapshotID
	return s.listPartitions(tbl.Metadata().DefaultPartitionSpec())
}

func (s *Batches) listPartitions(currentSpec int) error {
	for h, err := range s.index.spill.headers(s.blocks...) {
		if err != nil {
			return err
		}
		part := s.index.partitions[h.partition]
		part.entries++
		part.dataFiles += boolToInt(h.kind == kindData)
		part.matchingFiles += boolToInt(h.kind == kindData && s.index.matches(h.paths[0]))
		part.positionDeletes += boolToInt(h.kind == kindPositions)
	}

	for _, part := range s.index.partitions {
		part.lastSurveyedWrite = part.lastWrite
		mayRemoveDeletes := part.entries > part.dataFiles && len(s.index.pruned) == 0
		if mayRemoveDeletes || part.matchingFiles > 0 {
			s.pending, s.left = append(s.pending, part), s.left+part.entries
			s.divided = s.divided || part.entries > s.limit || part.spec != currentSpec
		}
	}
	slices.SortFunc(s.pending, func(a, b *partition) int { return cmp.Or(cmp.Compare(a.spec, b.spec), cmp.Compare(a.key, b.key)) })
	return nil
}

// nextBatch takes as many whole partitions as fit, or a slice of one that does not.
func (s *Batches) nextBatch() (*batch, error) {
	b := &batch{
		index: s.index, watched: make(map[pathHash]ownership),
		firstGroup: s.groups, oldestSnapshot: math.MaxInt64,
	}

	entries := 0
	for len(s.pending) > 0 && entries+s.pending[0].entries <= s.limit {
		b.partitions.add(s.pending[0].position)
		entries, s.pending = entries+s.pending[0].entries, s.pending[1:]
	}
	if entries > 0 || len(s.pending) == 0 {
		_, err := s.assign(b, 0, entries)
		return b, err
	}

	// Leave room for the position deletes of the slice's data files.
	part := s.pending[0]
	size := s.limit
	if s.sliced < part.dataFiles {
		size = max(2, s.limit*part.dataFiles/(part.dataFiles+part.positionDeletes))
	}

	b.partitions.add(part.position)
	b.sliced = true
	taken, err := s.assign(b, s.sliced, size)
	if s.sliced += taken; s.sliced == part.entries {
		s.pending, s.sliced = s.pending[1:], 0
	}
	return b, err
}

// assign gives b up to count surveyed entries of its partitions, after the first skip.
func (s *Batches) assign(b *batch, skip, count int) (taken int, err error) {
	for h, err := range s.index.spill.headers(s.blocks...) {
		if full := taken == count || b.sliced && len(b.watched) >= s.limit; full || err != nil {
			return taken, err
		}
		if !b.partitions.has(h.partition) {
			continue
		}
		if skip > 0 {
			skip--
			continue
		}

		var role ownership
		if h.kind != kindData {
			role = ownsDeletes
		} else if s.index.matches(h.paths[0]) {
			role = ownsData
		}
		for _, path := range h.paths {
			b.watch(path, role)
		}
		taken++
		s.left--
	}
	return taken, nil
}
