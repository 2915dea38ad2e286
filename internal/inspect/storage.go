package inspect

import (
	"cmp"
	"context"
	"errors"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/trash"
)

// Storage divides the bytes of a table's files by what keeps them.
type Storage struct {
	Live     int64 `json:"live_bytes"`     // in the current snapshot
	Retained int64 `json:"retained_bytes"` // the sum of Holders
	// Reclaimable is what expiration would delete now, even if it is disabled. With a listing, it includes
	// the files that orphan removal would remove or purge.
	Reclaimable int64    `json:"reclaimable_bytes"`
	Holders     []Holder `json:"holders"`          // largest first
	Reason      string   `json:"reason,omitempty"` // why Retained and Reclaimable may be too low

	// Listed divides the bytes under the table's location by kind. Without it, Omitted names the files that are not counted.
	Listed  *result.Usage `json:"listed,omitempty"`
	Omitted string        `json:"omitted,omitempty"`
}

// Total returns the bytes that the table is known to store.
func (s Storage) Total() int64 { return s.Live + s.Retained + s.Reclaimable }

// Holder is something that keeps files which are not in the current snapshot. A file counts for its first
// holder in this order: branches and tags, retention, streams.
type Holder struct {
	Kind  string `json:"kind"`           // branch, tag, retention, stream, or another of the constants below
	Name  string `json:"name,omitempty"` // of a branch, tag or setting
	Bytes int64  `json:"bytes"`
}

// The kinds of holders, besides branches and tags.
const (
	heldByCurrent   = "current" // reported as Storage.Live
	HeldByRetention = "retention"
	HeldByStream    = "stream"
	HeldBySetting   = "setting"
	HeldOutside     = "outside"
	HeldByTrash     = "trash"
	heldByNothing   = ""

	// Only a listing finds these.
	HeldByCheck    = "blocked"
	HeldAsMetadata = "metadata-log"
	HeldAsOrphans  = "orphans"
	HeldByDropped  = "dropped-tables"
	HeldAsOther    = "other"
)

const omittedFiles = "metadata.json files and unreferenced files in the table's location"

// Listing is the result of dry runs of expiration and orphan removal.
type Listing struct {
	Usage *result.Usage // nil if the location could not be listed
	// The bytes that the steps would remove. No file counts twice.
	Expired, Orphans, Purged int64
}

// AddListing adds the files that no snapshot references, and replaces the forecast of the reclaimable bytes.
func (s *Storage) AddListing(l Listing) {
	u := l.Usage
	if u == nil {
		s.Omitted = omittedFiles + ", because the location could not be listed"
		return
	}

	if i := slices.IndexFunc(s.Holders, func(h Holder) bool { return h.Kind == HeldByTrash }); i >= 0 {
		s.Holders[i].Bytes -= l.Purged
	}
	s.setHolders(append(s.Holders,
		Holder{Kind: HeldByCheck, Bytes: s.Reclaimable - (l.Expired - u.Expiring)},
		Holder{Kind: HeldAsMetadata, Bytes: u.TableMetadata},
		Holder{Kind: HeldAsOrphans, Bytes: u.Orphans - u.Expiring - l.Orphans},
		Holder{Kind: HeldByDropped, Bytes: u.DroppedTables},
		Holder{Kind: HeldAsOther, Bytes: u.Other},
	))
	s.Reclaimable = l.Expired + l.Orphans + l.Purged
	s.Listed = u
	s.Omitted = ""
}

// setHolders sets Holders and Retained, and adds the bytes of heldByCurrent and heldByNothing to their totals.
func (s *Storage) setHolders(holders []Holder) {
	s.Holders = []Holder{}
	s.Retained = 0
	for _, h := range holders {
		switch {
		case h.Kind == heldByCurrent:
			s.Live += h.Bytes
		case h.Kind == heldByNothing:
			s.Reclaimable += h.Bytes
		case h.Bytes > 0:
			s.Holders = append(s.Holders, h)
			s.Retained += h.Bytes
		}
	}
	slices.SortStableFunc(s.Holders, func(a, b Holder) int { return cmp.Compare(b.Bytes, a.Bytes) })
}

// memoryPerHeldFile is the budget for each file that storageTally tracks. It needs about half.
const memoryPerHeldFile = 96

var errTooManyFiles = errors.New("older snapshots have too many files; raise --memory")

// storageTally measures Storage. It first collects the files of the manifests that only other snapshots
// have, and then strikes out those that are live. Its methods that take a file are safe for concurrent use.
type storageTally struct {
	holders []Holder
	limit   int
	isOwn   func(path string) bool

	mu      sync.Mutex
	files   map[uint64]heldFile // by the hash of the path
	live    int64
	puffins map[uint64]bool // live files that several entries can share
	written map[int64]int64 // bytes of the added files, by snapshot ID
	err     error
}

type heldFile struct {
	holder int // index in holders
	bytes  int64
}

// addOlderSnapshots counts all files but the entries of the current snapshot, which has the given manifests.
// A failure only makes the result incomplete.
func (t *storageTally) addOlderSnapshots(ctx context.Context, tbl *table.Table, current []iceberg.ManifestFile, o Options) {
	t.files = map[uint64]heldFile{}
	t.puffins = map[uint64]bool{}
	t.written = map[int64]int64{}
	t.limit = int(o.Memory / memoryPerHeldFile)
	seen := map[string]bool{}
	for _, m := range current {
		seen[m.FilePath()] = true
		t.live += m.Length()
	}
	files, err := tableio.Open(ctx, tbl)
	if t.err = err; err != nil {
		return
	}
	t.isOwn = func(path string) bool { return files.CheckScope(path) == nil }

	// An expiration may be deleting these files.
	reader := manifest.Reader{Storage: files, IgnoreMissing: true}.PathsOnly()
	statistics := history.StatisticsFiles(tbl.Metadata())
	for holder, snapshots := range t.groupSnapshots(tbl, o) {
		ids := history.IDSet(history.IDs(snapshots))
		for _, f := range statistics {
			if ids[f.SnapshotID] {
				t.addHeld(holder, f.Path, f.Bytes)
			}
		}

		reader.OnList = func(path string, bytes int64) { t.addHeld(holder, path, bytes) }
		var manifests []iceberg.ManifestFile
		err := reader.Lists(ctx, snapshots, func(m iceberg.ManifestFile) {
			if !seen[m.FilePath()] {
				seen[m.FilePath()] = true
				manifests = append(manifests, m)
				t.addHeld(holder, m.FilePath(), m.Length())
			}
		})
		if err == nil {
			err = reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
				t.addHeld(holder, e.DataFile().FilePath(), e.DataFile().FileSizeBytes())
				t.addWritten(manifests[i], e)
			})
		}
		if t.err = cmp.Or(t.err, err); t.err != nil {
			return
		}
	}
}

// groupSnapshots sets holders, and returns the snapshots of each but the last, which is HeldOutside.
// The first holder is the current snapshot.
func (t *storageTally) groupSnapshots(tbl *table.Table, o Options) (groups [][]table.Snapshot) {
	grouped := map[int64]bool{}
	add := func(h Holder, candidates []table.Snapshot, holds func(id int64) bool) {
		var group []table.Snapshot
		for _, s := range candidates {
			if !grouped[s.SnapshotID] && holds(s.SnapshotID) {
				grouped[s.SnapshotID] = true
				group = append(group, s)
			}
		}
		t.holders = append(t.holders, h)
		groups = append(groups, group)
	}

	all := tbl.Metadata().Snapshots()
	current := tbl.CurrentSnapshot()
	add(Holder{Kind: heldByCurrent}, all, func(id int64) bool { return current != nil && id == current.SnapshotID })
	refs := maps.Collect(tbl.Metadata().Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[name]
		var head []table.Snapshot
		if s := tbl.SnapshotByID(ref.SnapshotID); s != nil {
			head = append(head, *s)
		}
		add(Holder{Kind: string(ref.SnapshotRefType), Name: name}, head, func(id int64) bool { return !o.Expiring[id] })
	}
	add(Holder{Kind: HeldBySetting, Name: o.BlockedBy}, all, func(int64) bool { return o.BlockedBy != "" })
	add(Holder{Kind: HeldByRetention}, all, func(id int64) bool { return !o.Expiring[id] && !o.ForStreams[id] })
	add(Holder{Kind: HeldByStream}, all, func(id int64) bool { return !o.Expiring[id] })
	add(Holder{Kind: heldByNothing}, all, func(int64) bool { return true })
	t.holders = append(t.holders, Holder{Kind: HeldOutside})
	return groups
}

// fileKey is the same for all spellings of a location.
func fileKey(path string) uint64 {
	root, key := store.SplitLocation(path)
	return xxh3.HashStringSeed(key, xxh3.HashString(root))
}

func (t *storageTally) addHeld(holder int, path string, bytes int64) {
	if t.holders[holder].Kind == heldByNothing && !t.isOwn(path) {
		holder = len(t.holders) - 1
	}

	key := fileKey(path)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch _, found := t.files[key]; {
	case found:
	case len(t.files) >= t.limit:
		t.err = errTooManyFiles
	default:
		t.files[key] = heldFile{holder, bytes}
	}
}

// addLive counts a file of the current snapshot.
func (t *storageTally) addLive(df iceberg.DataFile) {
	key := fileKey(df.FilePath())
	t.mu.Lock()
	defer t.mu.Unlock()
	delete(t.files, key)
	if !t.puffins[key] {
		t.live += df.FileSizeBytes()
	}
	if df.ContentSizeInBytes() != nil {
		t.puffins[key] = true
	}
}

// addWritten counts an entry of m if the snapshot that wrote m has added the file.
func (t *storageTally) addWritten(m iceberg.ManifestFile, e iceberg.ManifestEntry) {
	if e.Status() == iceberg.EntryStatusADDED && e.SnapshotID() == m.SnapshotID() {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.written[m.SnapshotID()] += manifest.ContentSize(e.DataFile())
	}
}

// finish lists the trash, and returns the result.
func (t *storageTally) finish(ctx context.Context, tbl *table.Table) Storage {
	for _, f := range t.files {
		t.holders[f.holder].Bytes += f.bytes
	}
	trash, err := measureTrash(ctx, tbl)
	out := Storage{Live: t.live, Omitted: omittedFiles + "; --estimate-orphans lists them"}
	if err = cmp.Or(t.err, err); err != nil {
		out.Reason = err.Error()
	}

	out.setHolders(append(t.holders, Holder{Kind: HeldByTrash, Bytes: trash}))
	return out
}

func measureTrash(ctx context.Context, tbl *table.Table) (bytes int64, _ error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return 0, err
	}
	for f, err := range trash.New(files, tbl).Files(ctx) {
		if store.CannotList(err) {
			break
		}
		if err != nil {
			return bytes, err
		}
		bytes += f.Bytes
	}
	return bytes, nil
}
