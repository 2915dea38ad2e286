// Package trash keeps the dead files of a table for a grace period. It moves, lists, restores and purges them.
// Its callers decide which files are dead. See docs/adr/0031-orphans-go-to-a-trash.md.
package trash

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tablepath"
)

// The trash is a hidden directory in the table's location, with one directory per run:
//
//	RUN/table/PATH.trashed         a copy of the file at PATH in the table's location
//	RUN/other/STORE/KEY.trashed    a copy of a file in another directory of the table
//	RUN/versions/ID.json           a list of object versions, in place of copies
//
// The suffix keeps other tools from taking a copy for a data file or a metadata file.
const (
	copySuffix = ".trashed"

	tableSection    = "table"
	otherSection    = "other"
	versionsSection = "versions"
)

// DefaultGracePeriod is how long files stay in the trash unless a policy says otherwise.
const DefaultGracePeriod = 7 * 24 * time.Hour

// Trash holds the removed files of a table for a grace period. All files that one Trash value adds go to one new
// subdirectory of the trash, which is called a run. The contents of the trash are untrusted, like the rest of the
// table. The methods that only read or restore are safe for concurrent use.
//
// A file is moved in two steps: it is copied, and then the original is deleted. Restoring copies it back. A crash at
// any point therefore leaves each file in at least one place.
type Trash struct {
	storage     *store.FS
	location    string // of the table
	metadataDir string // has the table's current metadata file; empty if that is unknown
	subdir      string // see Scratch

	isProbed    bool   // Probe has written and deleted a file, and need not do so again
	isRetaining bool   // Probe has found a retention rule, which may forbid deleting a file after it was copied
	run         string // name of the directory to which Add copies files; empty before its first call
	runMark     string // part of the run's name; see MarkAsOrphans
	hasVersions bool   // the bucket keeps deleted versions; may be false until run is set
	isVersioned bool   // it keeps those of all files so far for the grace period, so they need no copies

	versionObstacle result.CopyCause // why isVersioned is false although the bucket is versioned
	copyCause       result.CopyCause // see CopyCause

	versionRules     map[string]store.VersionRules // by bucket; see CheckVersions
	nullVersionTests sync.Map                      // from a directory to a func() bool, during one Add; see keptVersion
}

// New returns the trash of tbl. files is the table's storage, and the trash moves and restores files only in the
// directories in which that storage permits deletes. New sends no request.
func New(files *store.FS, tbl *table.Table) *Trash {
	return &Trash{storage: files, location: strings.TrimRight(tbl.Location(), "/"), metadataDir: tablepath.Parent(tbl.MetadataLocation())}
}

// At returns the trash in a table's location, for a caller that cannot load the table. That trash restores files only
// to paths within location. That makes forged contents harmless, because whoever can write to the trash could write to
// those paths anyway. At sends no request.
func At(files *store.FS, location string) *Trash {
	return &Trash{storage: files.WithScope(location), location: strings.TrimRight(location, "/")}
}

// Location returns the location of the trash's table.
func (t *Trash) Location() string { return t.location }

// Run returns the name of the directory in the trash to which t adds files, which the operator can use to restore them.
// It returns "" before the first Add.
func (t *Trash) Run() string { return t.run }

// Due returns when the grace period of the files that t has added ends. It returns the zero time before the first Add.
func (t *Trash) Due() time.Time {
	r, _ := parseRun(t.run)
	return r.due()
}

// CopyCause returns why t has copied files although their bucket is versioned. It returns "" if t has made no such copy.
func (t *Trash) CopyCause() result.CopyCause { return t.copyCause }

// Dir returns the directory of the trash.
func (t *Trash) Dir() string { return records.Dir(t.location) + "/trash" + t.subdir }

// copyPath returns the location in the trash at which Add stores its copy of the file at path.
func (t *Trash) copyPath(path string) string {
	p := tablepath.Parse(path)
	location := tablepath.ParseDir(t.location)
	name := otherSection + "/" + url.QueryEscape(p.Store) + "/" + p.Key
	if p.IsUnder(location) {
		name = tableSection + "/" + strings.TrimPrefix(p.Key[len(location.Key):], "/")
	}
	return t.Dir() + "/" + t.run + "/" + name + copySuffix
}

// unknownSize is the Size of an object whose size the caller does not know. Add then looks the size up.
const unknownSize = -1

// Limits on a chunk, the group of files that are copied to the trash before any of them is deleted. The limits bound
// the extra space that a move needs, and the time by which it can overrun a deadline. A file above maxChunkBytes forms
// its own chunk.
const (
	MaxChunkFiles = 4000
	maxChunkBytes = 2 << 30
)

// ChunkLen returns how many of the next n files the caller should move to the trash together, as one chunk. size
// returns the size of file i in bytes. A chunk has at most 4,000 files and, unless it is a single file, at most 2 GiB.
// Once Add has found the bucket to be versioned, the files that need no copy do not count toward the bytes.
//
// For example, a chunk has 4 files of 512 MiB, or 4,000 files of 100 KiB. A file of 3 GiB forms its own chunk.
func (t *Trash) ChunkLen(n int, size func(i int) int64) int {
	n = min(n, MaxChunkFiles)
	var bytes int64
	for i := range n {
		if t.keepsVersion(size(i)) {
			continue
		}
		bytes += max(size(i), 0)
		if bytes > maxChunkBytes {
			return max(i, 1)
		}
	}
	return n
}

// keepsVersion reports whether a file of the given size needs no copy in the trash, because the bucket is known to keep
// it as a version after it is deleted. A file above 5 GiB needs a copy anyway, because the server cannot copy a larger
// version back.
func (t *Trash) keepsVersion(size int64) bool {
	return t.isVersioned && size <= store.MaxVersionCopySize
}

// Add makes files restorable, so that the caller can then delete them. It copies each file to the trash or, on a
// versioned bucket whose lifecycle rules keep the version for gracePeriod, records its version ID. The files stay in place. files must not be empty. Only the gracePeriod of
// the first call counts, and applies to all files that t adds.
//
// The map has the reason for each file that could not be added, by path. The caller must not delete those files. They
// include the files that were not added because ctx ended, but not the files that no longer exist. After an error, no
// file may be deleted.
func (t *Trash) Add(ctx context.Context, files []store.Object, gracePeriod time.Duration) (map[string]error, error) {
	failures, err := t.add(ctx, files, gracePeriod)
	maps.DeleteFunc(failures, func(_ string, cause error) bool { return errors.Is(cause, errGone) })
	return failures, err
}

// errGone means that a file was not added to the trash, because it no longer exists.
var errGone = errors.New("the file no longer exists")

// add is like Add, but the map also has errGone for each file that no longer exists.
func (t *Trash) add(ctx context.Context, files []store.Object, gracePeriod time.Duration) (map[string]error, error) {
	// The first call tests the trash, and starts the run.
	if t.run == "" {
		if err := t.Probe(ctx, false); err != nil {
			return nil, fmt.Errorf("prepare the trash in %s: %w", t.Dir(), err)
		}
		t.run = newRunName(time.Now(), t.runMark, gracePeriod)
		// While versioning is suspended, the probe has no version ID, but older files keep theirs.
		t.isVersioned = t.hasVersions || t.storage.WithContext(ctx).CanReadVersions(files[0].Path)
	}
	if t.isVersioned {
		started, _ := parseRun(t.run)
		t.versionObstacle = obstacleOf(t.CheckVersions(ctx, files, started.gracePeriod))
		t.isVersioned = t.versionObstacle == ""
	}

	defer t.nullVersionTests.Clear()
	var copies map[string]File
	if t.isRetaining {
		copies = t.recentCopies(ctx, files, gracePeriod)
	}

	// Add the files concurrently. A file that is already gone needs no copy. A "not found" error counts as that only if
	// a second request confirms it.
	causes := make([]error, len(files))
	versions := make([]*versionRecord, len(files))
	storage := t.storage.WithContext(ctx) // It fails every file that starts after ctx has ended.
	err := parallel.ForEach(context.WithoutCancel(ctx), parallel.Requests, files, func(_ context.Context, i int, o store.Object) error {
		versions[i], causes[i] = t.addFile(ctx, o, copies[o.Path])
		if errors.Is(causes[i], fs.ErrNotExist) {
			if found, err := storage.Exists(o.Path); err == nil && !found {
				causes[i] = errGone
			}
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("move files to the trash: %w", err)
	}

	// Store the version IDs before returning, because the trash has no other trace of those files.
	failures := map[string]error{}
	var list []*versionRecord
	for i, o := range files {
		switch {
		case causes[i] != nil:
			failures[o.Path] = fmt.Errorf("kept, because it cannot be moved to the trash: %w", causes[i])
		case versions[i] != nil:
			list = append(list, versions[i])
		case !t.isVersioned:
			t.copyCause = t.versionObstacle
		case !t.keepsVersion(o.Size):
			t.copyCause = result.TooLargeForVersion
		}
	}
	return failures, t.writeRecords(ctx, list)
}

// Move adds the files at paths to the trash, and deletes the originals. paths should be one chunk; see ChunkLen. It
// returns the files that remain in place. If ctx ends, it still deletes the files that it has added, so that the next
// run does not copy them again.
//
// sizes has the sizes that the table's metadata has recorded, by path, and may be nil. Move looks up the others. A size
// only selects how a file is copied, so the copy is complete even if the size is wrong.
func (t *Trash) Move(ctx context.Context, paths []string, sizes map[string]int64, gracePeriod time.Duration) (failures []store.DeleteFailure) {
	objects := make([]store.Object, len(paths))
	for i, p := range paths {
		objects[i] = store.Object{Path: p, Size: unknownSize}
		if sizes[p] > 0 {
			objects[i].Size = sizes[p]
		}
	}
	causes, err := t.add(ctx, objects, gracePeriod)

	// A file that seems to be gone has no copy, so it gets no delete. The store may only hide it from this job.
	var added []string
	for _, p := range paths {
		switch cause := cmp.Or(err, causes[p]); {
		case cause == nil:
			added = append(added, p)
		case !errors.Is(cause, errGone):
			failures = append(failures, store.DeleteFailure{Path: p, Err: cause})
		}
	}

	if ctx.Err() != nil {
		var cancel context.CancelFunc
		ctx, cancel = store.CleanupContext(ctx)
		defer cancel()
	}
	undeleted := t.storage.WithContext(ctx).TryDelete(ctx, added)
	t.WithdrawRejected(ctx, undeleted)
	return append(failures, undeleted...)
}

// recentCopies returns the files for which an earlier run has made a copy that can still serve, by path. Under a
// retention rule, the delete of a young file fails after its copy was made. Each run would copy the file again, and the
// rule would keep all of those copies. A copy serves until half of gracePeriod remains for it.
func (t *Trash) recentCopies(ctx context.Context, files []store.Object, gracePeriod time.Duration) map[string]File {
	paths := make([]string, len(files))
	for i, o := range files {
		paths[i] = o.Path
	}
	found, _ := t.Find(ctx, paths) // An incomplete result only causes more copies.
	maps.DeleteFunc(found, func(_ string, f File) bool { return f.copyPath == "" || time.Until(f.Due) < gracePeriod/2 })
	return found
}

// addFile makes the file o restorable. It usually copies the file to the trash, and returns a nil record. If the bucket
// will keep the file as a version after it is deleted, addFile copies nothing, and returns a record that the caller
// must store. It returns store.ErrArchived for a file in an archive storage class.
//
// earlier is the file's result of recentCopies, or the zero value. It replaces a new copy if the file has not changed.
func (t *Trash) addFile(ctx context.Context, o store.Object, earlier File) (record *versionRecord, err error) {
	storage := t.storage.WithContext(ctx)
	hasCopy := earlier.copyPath != ""
	isLookedUp := t.isVersioned || o.Size == unknownSize || hasCopy
	if isLookedUp {
		if o, err = storage.Describe(o.Path); err != nil {
			return nil, err
		}
	}
	if o.IsArchived {
		return nil, store.ErrArchived // Its version could not be restored either.
	}
	if hasCopy && earlier.Bytes == o.Size && !o.ModTime.After(earlier.TrashedAt) {
		return nil, nil
	}
	if t.keepsVersion(o.Size) {
		if id := t.keptVersion(ctx, o); id != "" {
			return &versionRecord{Path: o.Path, VersionID: id, Bytes: o.Size}, nil
		}
	}

	err = storage.Copy(store.Copy{From: o.Path, Size: o.Size, To: t.copyPath(o.Path), Link: true, IsTemporary: true})
	if errors.Is(err, fs.ErrExist) {
		return nil, nil // Only this run writes that path, so an earlier attempt has succeeded.
	}

	// The server does not copy a file above 5 GiB in one request, so a wrong size may have caused the failure.
	if err != nil && !isLookedUp && !errors.Is(err, fs.ErrNotExist) {
		if actual, lookupErr := storage.Describe(o.Path); lookupErr == nil && (actual.Size != o.Size || actual.IsArchived) {
			return t.addFile(ctx, store.Object{Path: o.Path, Size: unknownSize}, earlier)
		}
	}
	return nil, err
}

// Withdraw deletes the copies that Add has made of the files at paths. Call it for files that will not be deleted after
// all. It continues after ctx is canceled, and ignores failures, because a leftover copy is harmless.
func (t *Trash) Withdraw(ctx context.Context, paths []string) {
	copies := make([]string, len(paths))
	for i, path := range paths {
		copies[i] = t.copyPath(path)
	}
	t.discard(ctx, copies)
}

// WithdrawRejected deletes the copies of the files among failures whose deletion the store has rejected, and that are
// still in place. The next run is likely to fail too, so their copies would pile up. After any other failure, the store
// may yet delete the file, so its copy stays.
func (t *Trash) WithdrawRejected(ctx context.Context, failures []store.DeleteFailure) {
	var mu sync.Mutex
	var inPlace []string
	storage := t.storage.WithContext(ctx)
	_ = parallel.ForEach(ctx, parallel.Requests, failures, func(_ context.Context, _ int, f store.DeleteFailure) error {
		isHeld := errors.Is(f.Err, store.ErrRetained) && !t.isRetaining // See recentCopies.
		if !isHeld && !errors.Is(f.Err, store.ErrInUse) && !store.IsDenied(f.Err) {
			return nil
		}
		if found, _ := storage.Exists(f.Path); found {
			mu.Lock()
			defer mu.Unlock()
			inPlace = append(inPlace, f.Path)
		}
		return nil
	})
	t.Withdraw(ctx, inPlace)
}

// discard deletes objects that this run wrote to the trash and does not need, even if ctx is done. An object
// that remains is harmless.
func (t *Trash) discard(ctx context.Context, paths []string) {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	t.storage.WithContext(ctx).TryDelete(ctx, paths)
}
