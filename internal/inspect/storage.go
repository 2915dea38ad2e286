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

	"compactor/internal/iceberg/manifest"
	"compactor/internal/store"
	"compactor/internal/tableio"
	"compactor/internal/tablepath"
	"compactor/internal/trash"
)

// Storage divides the bytes of a table's data files, delete files and manifests by what keeps them.
type Storage struct {
	Live     int64 `json:"live_bytes"`     // in the current snapshot
	Retained int64 `json:"retained_bytes"` // the sum of Holders
	// Reclaimable is what expiration would delete now, even if it is disabled. It includes estimated orphans.
	Reclaimable int64    `json:"reclaimable_bytes"`
	Holders     []Holder `json:"holders"`          // largest first
	Reason      string   `json:"reason,omitempty"` // why Retained and Reclaimable may be too low
}

// Total returns the bytes that the table is known to store.
func (s Storage) Total() int64 { return s.Live + s.Retained + s.Reclaimable }

// Holder is something that keeps files which are not in the current snapshot. A file counts for its first
// holder in this order: branches and tags, retention, streams.
type Holder struct {
	Kind  string `json:"kind"`           // branch, tag, retention, stream, setting, outside or trash
	Name  string `json:"name,omitempty"` // of a branch, tag or setting
	Bytes int64  `json:"bytes"`
}

const (
	heldByRetention = "retention"
	heldByStream    = "stream"
	heldBySetting   = "setting"
	heldOutside     = "outside"
	heldByTrash     = "trash"
	heldByNothing   = ""
)

// memoryPerHeldFile is the budget for each file that storageTally tracks. It needs about half.
const memoryPerHeldFile = 96

var errTooManyFiles = errors.New("older snapshots have too many files; raise --memory")

// storageTally measures Storage. It first collects the files of the manifests that only other snapshots
// have, and then strikes out those that are live. Its methods that take a file are safe for concurrent use.
type storageTally struct {
	holders []Holder
	limit   int
	isOwn   func(path string) bool

	mu    sync.Mutex
	files map[uint64]heldFile // by the hash of the path
	live  int64
	err   error
}

type heldFile struct {
	holder int // index in holders
	bytes  int64
}

// addOlderSnapshots reads all snapshots but the current one, which has the given manifests. A failure only
// makes the result incomplete.
func (t *storageTally) addOlderSnapshots(ctx context.Context, tbl *table.Table, current []iceberg.ManifestFile, o Options) {
	t.files = map[uint64]heldFile{}
	t.limit = int(o.Memory / memoryPerHeldFile)
	ownDirs := tablepath.TableDirs(tbl, o.Locations)
	t.isOwn = func(path string) bool { return tablepath.Parse(path).IsConfinedTo(ownDirs) }
	seen := map[string]bool{}
	for _, m := range current {
		seen[m.FilePath()] = true
		t.live += m.Length()
	}
	reader, err := manifest.NewReader(ctx, tbl)
	if t.err = err; err != nil {
		return
	}

	// An expiration may be deleting these files.
	reader = reader.PathsOnly()
	reader.IgnoreMissing = true
	for holder, snapshots := range t.groupSnapshots(tbl, o) {
		var manifests []iceberg.ManifestFile
		err := reader.Lists(ctx, snapshots, func(m iceberg.ManifestFile) {
			if !seen[m.FilePath()] {
				seen[m.FilePath()] = true
				manifests = append(manifests, m)
				t.holders[holder].Bytes += m.Length()
			}
		})
		if err == nil {
			err = reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) { t.addHeld(holder, e.DataFile()) })
		}
		if t.err = cmp.Or(t.err, err); t.err != nil {
			return
		}
	}
}

// groupSnapshots sets holders, and returns the snapshots of each but the last, which is heldOutside.
func (t *storageTally) groupSnapshots(tbl *table.Table, o Options) (groups [][]table.Snapshot) {
	grouped := map[int64]bool{}
	if current := tbl.CurrentSnapshot(); current != nil {
		grouped[current.SnapshotID] = true
	}
	add := func(h Holder, holds func(id int64) bool) {
		var group []table.Snapshot
		for _, s := range tbl.Metadata().Snapshots() {
			if !grouped[s.SnapshotID] && holds(s.SnapshotID) {
				grouped[s.SnapshotID] = true
				group = append(group, s)
			}
		}
		t.holders = append(t.holders, h)
		groups = append(groups, group)
	}

	refs := maps.Collect(tbl.Metadata().Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[name]
		add(Holder{Kind: string(ref.SnapshotRefType), Name: name}, func(id int64) bool { return id == ref.SnapshotID && !o.Expiring[id] })
	}
	add(Holder{Kind: heldBySetting, Name: o.BlockedBy}, func(int64) bool { return o.BlockedBy != "" })
	add(Holder{Kind: heldByRetention}, func(id int64) bool { return !o.Expiring[id] && !o.ForStreams[id] })
	add(Holder{Kind: heldByStream}, func(id int64) bool { return !o.Expiring[id] })
	add(Holder{Kind: heldByNothing}, func(int64) bool { return true })
	t.holders = append(t.holders, Holder{Kind: heldOutside})
	return groups
}

// fileKey is the same for all spellings of a location.
func fileKey(df iceberg.DataFile) uint64 {
	root, key := store.SplitLocation(df.FilePath())
	return xxh3.HashStringSeed(key, xxh3.HashString(root))
}

func (t *storageTally) addHeld(holder int, df iceberg.DataFile) {
	if t.holders[holder].Kind == heldByNothing && !t.isOwn(df.FilePath()) {
		holder = len(t.holders) - 1
	}

	key := fileKey(df)
	t.mu.Lock()
	defer t.mu.Unlock()
	switch _, found := t.files[key]; {
	case found:
	case len(t.files) >= t.limit:
		t.err = errTooManyFiles
	default:
		t.files[key] = heldFile{holder, df.FileSizeBytes()}
	}
}

// addLive counts a file of the current snapshot.
func (t *storageTally) addLive(df iceberg.DataFile) {
	size := manifest.ContentSize(df)
	t.mu.Lock()
	defer t.mu.Unlock()
	t.live += size
	if len(t.files) > 0 {
		delete(t.files, fileKey(df))
	}
}

// finish lists the trash, and returns the result.
func (t *storageTally) finish(ctx context.Context, tbl *table.Table) Storage {
	for _, f := range t.files {
		t.holders[f.holder].Bytes += f.bytes
	}
	trash, err := measureTrash(ctx, tbl)
	out := Storage{Live: t.live, Holders: []Holder{}}
	if err = cmp.Or(t.err, err); err != nil {
		out.Reason = err.Error()
	}

	for _, h := range append(t.holders, Holder{Kind: heldByTrash, Bytes: trash}) {
		switch {
		case h.Kind == heldByNothing:
			out.Reclaimable = h.Bytes
		case h.Bytes > 0:
			out.Holders = append(out.Holders, h)
			out.Retained += h.Bytes
		}
	}
	slices.SortStableFunc(out.Holders, func(a, b Holder) int { return cmp.Compare(b.Bytes, a.Bytes) })
	return out
}

func measureTrash(ctx context.Context, tbl *table.Table) (bytes int64, _ error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return 0, err
	}
	for f, err := range trash.New(files, tbl, nil).Files(ctx) {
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
