package snapshot

import (
	"cmp"
	"context"
	"errors"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/sortorder"
)

// EntryBytes is the memory per file of a batch: its entry in two successive snapshots, and its column
// statistics while a commit removes it.
const EntryBytes = 2 << 10

// SurveyOptions configures a Survey.
type SurveyOptions struct {
	// BatchFiles is the number of data and delete files in a batch. It must be positive.
	BatchFiles int
	// TempDir holds about 200 bytes per file until the survey is closed. The default is os.TempDir().
	TempDir string
	// SmallBytes is the size below which Totals counts a file as small.
	SmallBytes int64
	// Where, if set, restricts the batches to data files that may match it.
	Where iceberg.BooleanExpression
	// Sorting is the order for which ReadRanges and ReadMetrics need not read the manifests again.
	Sorting sortorder.Sorting
}

// Survey divides a snapshot of any size into batches of whole partitions, or slices of one partition. Files
// that are added after the survey belong to no batch. The sequence is deterministic. A Survey and its
// loaders are not safe for concurrent use.
type Survey struct {
	limit   int // entries per batch
	index   *index
	blocks  []*block            // of the surveyed snapshot: data files from oldest to newest, then deletes
	pending []*indexedPartition // partitions that have entries in no batch
	sliced  int                 // entries of pending[0] that earlier batches took
	left    int                 // entries in pending that no batch took
	checked *checkedManifests
	divided bool
}

// NewSurvey indexes the current snapshot of tbl, which must have one. The caller must close the survey.
func NewSurvey(ctx context.Context, tbl *table.Table, o SurveyOptions) (*Survey, error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return nil, err
	}
	s := &Survey{limit: o.BatchFiles, checked: new(checkedManifests)}
	if s.index, err = newIndex(tbl, o); err != nil {
		return nil, err
	}
	if err := s.read(ctx, tbl, reader, manifests); err != nil {
		return nil, errors.Join(err, s.Close())
	}
	return s, nil
}

// Close releases the temporary file. The loaders cannot be used afterward.
func (s *Survey) Close() error { return s.index.spill.close() }

// More reports whether files are left for another batch.
func (s *Survey) More() bool { return len(s.pending) > 0 }

// FilesLeft returns the number of data and delete files that are left for other batches.
func (s *Survey) FilesLeft() int { return s.left }

// Divided reports whether several batches may write to one partition or share a delete file.
func (s *Survey) Divided() bool { return s.divided }

// Next returns the loader of the next batch, which is empty if no files are left.
func (s *Survey) Next() (*Loader, error) {
	b, err := s.nextBatch()
	if err != nil {
		return nil, err
	}
	l := &Loader{cache: newManifestCache(), batch: b}
	l.cache.checked = s.checked
	return l, nil
}

// read indexes manifests and lists their partitions.
func (s *Survey) read(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile) (err error) {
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
		indexed.surveyed = true
		s.blocks = append(s.blocks, indexed.blocks...)
	}
	s.index.surveyedSnapshot = new(tbl.CurrentSnapshot().SnapshotID)

	// Count the entries of each partition, and queue the partitions that may have work.
	currentSpec := tbl.Metadata().DefaultPartitionSpec()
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
			s.pending = append(s.pending, part)
			s.left += part.entries
			s.divided = s.divided || part.entries > s.limit || part.spec != currentSpec
		}
	}
	slices.SortFunc(s.pending, func(a, b *indexedPartition) int {
		return cmp.Or(cmp.Compare(a.spec, b.spec), cmp.Compare(a.key, b.key))
	})
	return nil
}

// nextBatch takes as many whole partitions as fit, or a slice of one that does not.
func (s *Survey) nextBatch() (*batch, error) {
	b := &batch{
		index: s.index, watched: make(map[manifest.PathHash]ownership),
		oldestSnapshot: math.MaxInt64,
	}

	entries := 0
	for len(s.pending) > 0 && entries+s.pending[0].entries <= s.limit {
		b.partitions.add(s.pending[0].position)
		entries += s.pending[0].entries
		s.pending = s.pending[1:]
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
	s.sliced += taken
	if s.sliced == part.entries {
		s.pending = s.pending[1:]
		s.sliced = 0
	}
	return b, err
}

// assign gives b up to count surveyed entries of its partitions, after the first skip.
func (s *Survey) assign(b *batch, skip, count int) (taken int, err error) {
	for h, err := range s.index.spill.headers(s.blocks...) {
		if full := taken == count || (b.sliced && len(b.watched) >= s.limit); full || err != nil {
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
