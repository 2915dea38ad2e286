package gc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"strings"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/store/tablepath"
	"compactor/internal/tablename"
)

// references is the set of files that a table references: metadata files, statistics files,
// manifest lists, manifests, and the live entries of every snapshot. Paths are stored as 16-byte
// hashes. Loading a newer version of the table is incremental, because manifest lists and manifests
// are immutable.
type references struct {
	roots []tablepath.Path // Directories that orphan removal lists. Empty for other uses.

	mu      sync.Mutex
	files   map[tablepath.Hash]reference
	stores  []string                // The distinct object stores of the files, such as s3://bucket.
	visited map[tablepath.Hash]bool // Metadata files, manifest lists and manifests that were already read.
	perRoot map[tablepath.Path]int  // Number of files under each of roots.
	// outside has, for each object store, the deepest directory that contains all referenced files outside the listed
	// directories. The report names it as not searched.
	outside map[string]string
	// outsideSamples has the path of one live file per directory outside the listed directories, by the hash of that
	// directory. Orphan removal looks them up, as a spot check for missing files.
	outsideSamples map[tablepath.Hash]string
	// added collects the tablepath.LooseHash of each file that becomes referenced after the listing, so that a recheck
	// can spare it under any spelling of its path. It is nil until the first recheck.
	added map[uint64]struct{}
}

// reference describes one file that a table references. It has what is needed to compare the file with a listing, but
// not the path, which would take too much memory.
type reference struct {
	// looseHash is the tablepath.LooseHash of the file's path. It also matches the path with other URL escapes, with
	// extra slashes, or in another object store.
	looseHash uint64
	store     uint16 // Index into references.stores.
	live      bool   // The file must exist: it is a manifest list, manifest, data file or delete file.
	underRoot bool   // The file is under a listed root.
	listed    bool   // The listing contained its exact path.
}

// newReferences returns an empty set of referenced files. roots are the directories that orphan removal will list, or
// nil if nothing is listed.
func newReferences(roots []string) *references {
	dirs := make([]tablepath.Path, len(roots))
	for i, root := range roots {
		dirs[i] = tablepath.ParseDir(root)
	}
	return &references{
		roots: dirs, files: map[tablepath.Hash]reference{}, outside: map[string]string{},
		visited: map[tablepath.Hash]bool{}, perRoot: map[tablepath.Path]int{}, outsideSamples: map[tablepath.Hash]string{},
	}
}

// loadReferences returns the files that the table references, and the version of the table that it has read. That is
// tbl, or a later version if a concurrent expiration has deleted one of tbl's manifests. roots are the directories that
// the caller will list, or nil.
func loadReferences(ctx context.Context, owner *ownership.Checker, tbl *table.Table, roots []string) (refs *references, _ *table.Table, err error) {
	err = ReadStable(ctx, owner.Reload, tbl, func(version *table.Table) error {
		refs = newReferences(roots)
		tbl = version
		return refs.load(ctx, version)
	})
	if err != nil {
		return nil, nil, fmt.Errorf("read references of %s: %w", tablename.Of(tbl), err)
	}
	return refs, tbl, nil
}

// ReadStable calls read with tbl, and retries if a concurrent expiration may have deleted a file that read needs. That
// is the case if read fails with fs.ErrNotExist, and reload returns a newer version of the table. read is then called
// with that version, for at most three calls in total. ReadStable returns the error of the last call to read.
func ReadStable(ctx context.Context, reload func(context.Context) (*table.Table, error), tbl *table.Table, read func(*table.Table) error) error {
	const maxAttempts = 3
	for attempt := 1; ; attempt++ {
		err := read(tbl)
		if !errors.Is(err, fs.ErrNotExist) || attempt == maxAttempts {
			return err
		}
		current, reloadErr := reload(ctx)
		if reloadErr != nil || current.MetadataLocation() == tbl.MetadataLocation() {
			return err
		}
		tbl = current
	}
}

// maxOutsideSamples limits a spot check of orphan removal. Of the table's live files outside the directories that it
// lists, it looks up one per directory, in at most this many directories, to see whether the file exists.
const maxOutsideSamples = 1000

// load adds the files that tbl references. After an error, the set is incomplete and must not be
// used to identify orphans.
func (r *references) load(ctx context.Context, tbl *table.Table) error {
	// Use both the catalog's response and the metadata file. A catalog may omit snapshots from its
	// response, and their files must not look like orphans.
	meta := tbl.Metadata()
	for e := range meta.PreviousFiles() {
		r.add(e.MetadataFile, false)
	}
	for _, f := range history.StatisticsFiles(meta) {
		r.add(f.Path, false)
	}

	// Add what the metadata file itself lists, unless an earlier call has read that file.
	snapshots := meta.Snapshots()
	loc := tbl.MetadataLocation()
	if isNew := r.markVisited(loc); isNew && loc != "" {
		stored, err := readLoggedVersion(ctx, tbl, loc)
		if errors.Is(err, errOtherTableMetadata) {
			err = outcome.WithClass(outcome.ErrSkipped, nil, err)
		}
		if err != nil {
			return err
		}

		r.add(stored.Path, false)
		for _, e := range stored.Log {
			r.add(e.MetadataFile, false)
		}
		for _, s := range slices.Concat(stored.Statistics, stored.PartitionStatistics) {
			r.add(s.Path, false)
		}

		snapshots = append(snapshots, stored.TableSnapshots()...)
	}

	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}
	if err := visitFiles(ctx, reader.PathsOnly(), snapshots, r.markVisited, r.add); err != nil {
		return fmt.Errorf("collect referenced files: %w", err)
	}
	return nil
}

// visitFiles calls add, concurrently, for each manifest list, manifest, data file and delete file that the snapshots
// reference. It skips the manifest lists and manifests for which isNew returns false. The argument live of add is true
// if the file must exist. It is false only for the data file that a delete file refers to, which may be gone.
//
// Expiration has a walk of its own (see reachability). It needs the difference between two sets of snapshots, and keeps
// only the files of the expired snapshots in memory.
func visitFiles(ctx context.Context, reader manifest.Reader, snapshots []table.Snapshot, isNew func(path string) bool, add func(path string, live bool)) error {
	var lists []table.Snapshot
	for _, s := range snapshots {
		// A snapshot of format version 1 may have no manifest list.
		if s.ManifestList == "" || isNew(s.ManifestList) {
			add(s.ManifestList, true)
			lists = append(lists, s)
		}
	}

	var manifests []iceberg.ManifestFile
	err := reader.Lists(ctx, lists, func(m iceberg.ManifestFile) {
		if isNew(m.FilePath()) {
			add(m.FilePath(), true)
			manifests = append(manifests, m)
		}
	})
	if err != nil {
		return err
	}

	// DELETED entries are ignored. Any snapshot that still needs such a file has a live entry for it.
	return reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		add(e.DataFile().FilePath(), true)
		if ref := e.DataFile().ReferencedDataFile(); ref != nil {
			add(*ref, false)
		}
	})
}

// visitEntries calls visit, concurrently, for the live entries of the snapshots. It reads each manifest once.
func visitEntries(ctx context.Context, reader manifest.Reader, snapshots []table.Snapshot, visit func(iceberg.ManifestEntry)) error {
	manifests, err := reader.Unseen(ctx, snapshots, map[string]bool{})
	if err != nil {
		return err
	}
	return reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) { visit(e) })
}

// contains reports whether the table references the file at path. Equivalent spellings, such as s3:// and s3a://, count
// as the same file.
func (r *references) contains(path string) bool {
	_, found := r.files[tablepath.Parse(path).Hash()]
	return found
}

// markVisited records that the metadata file, manifest list or manifest at path is being read. It returns true the
// first time, and false if the file was already recorded and need not be read again.
func (r *references) markVisited(path string) bool {
	h := tablepath.Parse(path).Hash()
	known := r.visited[h]
	r.visited[h] = true
	return !known
}

// add records that the table references the file at path. live means that the file must exist, so that its absence
// makes the table broken. A file stays live once any call has said so. add is safe for concurrent use.
func (r *references) add(path string, live bool) {
	if path == "" {
		return
	}
	p := tablepath.Parse(path)
	h := p.Hash()

	r.mu.Lock()
	defer r.mu.Unlock()
	ref, known := r.files[h]
	becomesLive := live && !ref.live
	if known && !becomesLive {
		return
	}

	// Only a hash of the path is kept, so record now whatever depends on the path itself.
	loose := tablepath.LooseHash(p.Key)
	underRoot := slices.ContainsFunc(r.roots, p.IsUnder)
	if !known {
		if !slices.Contains(r.stores, p.Store) {
			r.stores = append(r.stores, p.Store)
		}
		ref = reference{looseHash: loose, store: uint16(slices.Index(r.stores, p.Store)), underRoot: underRoot}
		if r.added != nil {
			r.added[loose] = struct{}{}
		}
		if !underRoot {
			r.recordOutsideRoots(p)
		}
		for _, root := range r.roots {
			if p.IsUnder(root) {
				r.perRoot[root]++
			}
		}
	}

	ref.live = live
	r.files[h] = ref
	if live && !underRoot && len(r.outsideSamples) < maxOutsideSamples {
		r.outsideSamples[tablepath.Path{Store: p.Store, Key: tablepath.Parent(p.Key)}.Hash()] = path
	}
}

// recordOutsideRoots notes a referenced file p that is outside the listed directories. For each object store, r keeps
// only the deepest directory that contains all such files, which the report names as not searched.
func (r *references) recordOutsideRoots(p tablepath.Path) {
	dir := p.Key[:strings.LastIndexByte("/"+p.Key, '/')]
	common, known := r.outside[p.Store]
	if !known {
		r.outside[p.Store] = dir
		return
	}
	for common != "" && !(tablepath.Path{Store: p.Store, Key: dir}).IsUnder(tablepath.Path{Store: p.Store, Key: common}) {
		common = common[:max(0, strings.LastIndexByte(common, '/'))]
	}
	r.outside[p.Store] = common
}

// markListed records that a listing contained the file whose path has the hash h, and reports whether the table
// references that file.
func (r *references) markListed(h tablepath.Hash) bool {
	ref, referenced := r.files[h]
	if referenced && !ref.listed {
		ref.listed = true
		r.files[h] = ref
	}
	return referenced
}

// missing finds the referenced files that a finished listing contained only under another spelling of their path, such
// as with other URL escapes or in another object store. aliases has the tablepath.LooseHash of each listed object that
// resembles a referenced file in this way.
//
// The returned map has the tablepath.LooseHash of each such file, with the object store that the table's metadata names
// for it. live is the number of live files that the listing should contain, and found is how many of them it did
// contain under their exact path.
func (r *references) missing(aliases map[uint64]struct{}) (missing map[uint64]string, live, found int) {
	missing = map[uint64]string{}
	for _, ref := range r.files {
		if _, hasAlias := aliases[ref.looseHash]; hasAlias && !ref.listed {
			missing[ref.looseHash] = r.stores[ref.store]
		}
		if ref.live && ref.underRoot {
			live++
			if ref.listed {
				found++
			}
		}
	}
	return missing, live, found
}
