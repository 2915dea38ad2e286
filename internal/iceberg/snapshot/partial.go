package snapshot

import (
	"context"
	"encoding/binary"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// unreadManifests describes the manifests that a partial snapshot leaves out. Leaving out any set of manifests is
// safe, because no entry has a higher sequence number than the manifest list records for its manifest:
//
//   - A data file is Borrowed, and never rewritten, unless it is newer than all unread delete manifests.
//   - A delete file is shared, and never removed, unless it references a single data file that is not Borrowed.
type unreadManifests struct {
	paths         map[string]bool
	newestDeletes int64 // sequence number; -1 without delete manifests

	// These come from Cold.
	smallFiles map[uint32]bool
	totals     Totals
}

func (u *unreadManifests) add(m iceberg.ManifestFile, summary ColdManifest) {
	u.paths[m.FilePath()] = true
	if manifest.HasDeletes(m) {
		u.newestDeletes = max(u.newestDeletes, m.SequenceNum())
	}

	u.totals.add(summary.Totals)
	for rest := summary.SmallFiles; len(rest) >= 4; rest = rest[4:] {
		u.smallFiles[binary.BigEndian.Uint32(rest)] = true
	}
}

// NewPartialLoader returns a Loader that skips the cold manifests. Its first Load must have LoadOptions.MaxEntries.
func NewPartialLoader(cold *Cold) *Loader { return &Loader{cache: newManifestCache(), cold: cold} }

// loadPartial reads the live files of the manifests that are not cold.
func (l *Loader) loadPartial(ctx context.Context, tbl *table.Table, reader manifest.Reader, all []iceberg.ManifestFile, o LoadOptions) (*Snapshot, error) {
	if o.MaxEntries > 0 {
		if manifest.CountEntries(slices.DeleteFunc(slices.Clone(all), l.cold.Contains)...) > o.MaxEntries {
			return nil, ErrTooLarge
		}
		l.maxEntries = 2 * min(o.MaxEntries, math.MaxInt/2)
	}

	// A concurrent commit can replace the cold manifests. Replacements that do not fit in memory are skipped too.
	unread := unreadManifests{paths: map[string]bool{}, newestDeletes: -1, smallFiles: map[uint32]bool{}}
	entries := 0
	for _, m := range smallestFirst(all) {
		if summary, isCold := l.cold.lookup(m); isCold || entries+manifest.CountEntries(m) > l.maxEntries {
			unread.add(m, summary)
		} else {
			entries += manifest.CountEntries(m)
		}
	}

	s, err := l.loadAll(ctx, tbl, reader, slices.DeleteFunc(slices.Clone(all), func(m iceberg.ManifestFile) bool { return unread.paths[m.FilePath()] }), o)
	if err != nil {
		return nil, err
	}
	s.unread = unread
	s.Live.add(unread.totals)

	for _, e := range s.Data {
		e.Borrowed = e.Sequence <= unread.newestDeletes
	}
	s.shared = make(map[*Entry]bool)
	for _, d := range s.Deletes.All {
		data := s.ByPath[d.ReferencedFile(s.ByPath)]
		isOwned := d.File.ContentType() == iceberg.EntryContentPosDeletes && data != nil && !data.Borrowed
		s.shared[d] = s.IsPartial() && !isOwned
	}
	return s, nil
}

// IsPartial reports whether s leaves out cold manifests.
func (s *Snapshot) IsPartial() bool { return s.CountUnread() > 0 }

// CountUnread returns the number of manifests that a partial snapshot leaves out.
func (s *Snapshot) CountUnread() int { return len(s.unread.paths) }

// MayBeListedElsewhere reports whether an unread manifest may have a second entry of a small data file.
func (s *Snapshot) MayBeListedElsewhere(e *Entry) bool { return s.unread.smallFiles[pathChecksum(e)] }

// UnplannedDeletes returns the deletes of a partial snapshot that may apply to unread files, and are newer than the
// last full plan.
func (s *Snapshot) UnplannedDeletes() []*Entry {
	return slices.DeleteFunc(slices.Clone(s.Deletes.All), func(d *Entry) bool { return !s.shared[d] || d.Sequence <= s.loader.cold.Sequence })
}
