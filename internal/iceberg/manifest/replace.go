package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/store/tableio"
)

// FileChanges lists the files that a commit removes and adds.
type FileChanges struct {
	SnapshotID int64              // The snapshot to which the changes apply.
	Remove     []iceberg.DataFile // Live files of that snapshot, listed once per manifest entry.
	Add        []AddedFile
	Erasures   []Erasure       // The data files of Remove that lose rows.
	Operation  table.Operation // The default is replace.
	// Guard, if set, is the operation of a second snapshot, which lists the added files again. They must be delete files
	// that inherit their sequence number. See guard.go.
	Guard      table.Operation
	SmallBytes int64 // See Writer.Separate.
	// MoveBranches, if not empty, names the other branches that move to the snapshot, in place of the Followers. They must
	// point at its parent.
	MoveBranches []string
}

// AddedFile is a new file. Sequence is its data sequence number, or nil to inherit the commit's. Format
// version 1 has no sequence numbers.
type AddedFile struct {
	File     iceberg.DataFile
	Sequence *int64
}

// Replacement stages successive commit attempts and reuses the manifests that earlier attempts
// wrote. The zero value is ready to use. It is not safe for concurrent use.
type Replacement struct {
	version  int                      // Format version. An upgrade assigns row IDs, which prevents reuse.
	id       int64                    // Snapshot ID, shared by all attempts.
	filtered map[string]*filterResult // Cached results, by path of a source manifest. Nil means unchanged.
	staged   map[string]bool          // Manifests of the most recently staged snapshot.
	vectors  map[string][]puffinID    // Shared by the Commits of all attempts.
	// changed holds the manifests that were written for added and removed.
	changed []File
	added   []AddedFile
	removed []iceberg.ManifestEntry
}

// maxManifestBytes is the size at which a commit starts another manifest. It bounds what a later
// commit rewrites to remove one file. At twice Iceberg's default target, it splits no manifest of the usual size.
const maxManifestBytes = 16 << 20

// References reports whether the most recently staged snapshot includes the manifest at path.
func (r *Replacement) References(path string) bool { return r.staged[path] }

// Stage writes the manifests and the manifest list of a snapshot that applies changes and has properties in its summary.
// It returns the commit request without sending it. If Stage fails or the request is never sent, the files are orphans.
func (r *Replacement) Stage(ctx context.Context, tbl *table.Table, files *tableio.Files, changes FileChanges, properties iceberg.Properties) (table.TableCommit, error) {
	c, err := Begin(ctx, tbl, files)
	if err != nil {
		return table.TableCommit{}, err
	}

	// Start over if the table was upgraded or the snapshot ID is now in use.
	if r.version != c.meta.Version() || c.meta.SnapshotByID(r.id) != nil {
		*r = Replacement{version: c.meta.Version(), id: c.id, filtered: make(map[string]*filterResult), vectors: c.vectors}
	}
	c.id = r.id
	c.operation = changes.Operation
	c.smallBytes = changes.SmallBytes
	c.vectors = r.vectors
	c.removals.add(changes.Erasures)

	manifests, summary, err := r.apply(ctx, c, changes)
	if err != nil {
		return table.TableCommit{}, err
	}
	r.staged = make(map[string]bool, len(manifests))
	for _, m := range manifests {
		r.staged[m.Path] = true
	}
	maps.Copy(summary, properties)
	snap, err := c.writeSnapshot(ctx, time.Now(), manifests, summary)
	if err != nil {
		return table.TableCommit{}, err
	}

	snapshots := []*table.Snapshot{snap}
	if changes.needsGuard() {
		guard, err := c.stageGuard(ctx, snap, manifests[len(r.changed):], changes, properties)
		if err != nil {
			return table.TableCommit{}, err
		}
		snapshots = append(snapshots, guard)
	}
	if len(changes.MoveBranches) > 0 {
		return newRequest(tbl, changes.MoveBranches, snapshots...), nil
	}
	return NewRequest(tbl, snapshots...), nil
}

// apply writes the manifests for changes and returns all manifests of the new snapshot, starting with
// r.changed, and its summary. It rewrites only manifests that are malformed or contain a file to remove.
// It fails if a file to remove is not live.
func (r *Replacement) apply(ctx context.Context, c *Commit, changes FileChanges) ([]File, iceberg.Properties, error) {
	if c.parent.SnapshotID != changes.SnapshotID {
		return nil, nil, fmt.Errorf("replace files of snapshot %d: it is not the table's current snapshot", changes.SnapshotID)
	}
	manifests, err := c.reader.List(*c.parent)
	if err != nil {
		return nil, nil, err
	}
	if err := c.CheckSources(ctx, manifests); err != nil {
		return nil, nil, err
	}

	var counter changeCounter
	for _, df := range changes.Remove {
		counter.count("removed", df)
	}
	kept, removed, err := r.filter(ctx, c, manifests, changes.Remove)
	if err == nil && !changes.removesExactly(removed) && len(r.filtered) > 0 {
		// A cached result may keep a file that this attempt removes. Retry without the cache.
		clear(r.filtered)
		kept, removed, err = r.filter(ctx, c, manifests, changes.Remove)
	}
	if err != nil {
		return nil, nil, err
	}
	if !changes.removesExactly(removed) {
		return nil, nil, fmt.Errorf("files to remove (%d) do not match the live entries (%d) of snapshot %d", len(changes.Remove), len(removed), c.parent.SnapshotID)
	}

	// Whether a vector gets a DELETED entry can change between attempts, so it must affect reuse.
	if err := c.FindDeadPuffinFiles(ctx, manifests, changes); err != nil {
		return nil, nil, err
	}
	removed = slices.DeleteFunc(removed, func(e iceberg.ManifestEntry) bool { return c.StaysInUse(e.DataFile()) })

	for _, a := range changes.Add {
		counter.count("added", a.File)
	}
	if !slices.EqualFunc(changes.Add, r.added, AddedFile.equal) || !slices.Equal(removed, r.removed) {
		if r.changed, err = c.writeChanges(changes.Add, nil, removed); err != nil {
			return nil, nil, err
		}
		r.added = changes.Add
		r.removed = removed
	}
	return slices.Concat(c.Adopt(r.changed), kept), counter.properties(), nil
}

// removesExactly reports whether entries are the files to remove, each as often as Remove lists it. It
// keeps a commit from dropping a duplicate entry that the caller did not account for.
func (c FileChanges) removesExactly(entries []iceberg.ManifestEntry) bool {
	wanted, found := make(map[string]int), make(map[string]int)
	for _, df := range c.Remove {
		wanted[fileKey(df)]++
	}
	for _, e := range entries {
		found[fileKey(e.DataFile())]++
	}
	return maps.Equal(wanted, found)
}

// equal reports whether a manifest written for a can be reused for b. An entry that inherits its
// sequence number is never reusable, because the manifest's minimum sequence number would be stale.
func (a AddedFile) equal(b AddedFile) bool {
	return a.File == b.File && a.Sequence != nil && b.Sequence != nil && *a.Sequence == *b.Sequence
}

// fileKey identifies a file. The path is not enough, because deletion vectors share Puffin files.
func fileKey(df iceberg.DataFile) string {
	df = Canonical(df)
	if ref := df.ReferencedDataFile(); ref != nil && table.IsDeletionVector(df) {
		return df.FilePath() + "\x00" + *ref
	}
	return df.FilePath()
}

// writeChanges writes ADDED, EXISTING and DELETED entries, with separate manifests per partition spec and
// content type. Live and DELETED entries share no manifest.
func (c *Commit) writeChanges(added []AddedFile, existing, removed []iceberg.ManifestEntry) (out []File, err error) {
	type kind struct {
		manifestKind

		deleted bool
	}
	writers := make(map[kind]*Writer)
	order := []*Writer(nil)
	defer func() {
		for _, w := range order {
			files, closeErr := w.Close()
			out = append(out, files...)
			err = errors.Join(err, closeErr)
		}
	}()

	put := func(df iceberg.DataFile, deleted bool, write func(*Writer) error) (err error) {
		k := kind{kindOfFile(df), deleted}
		if writers[k] == nil {
			if writers[k], err = c.Writer(int(k.spec), k.content, maxManifestBytes); err != nil {
				return err
			}
			order = append(order, writers[k])
		}
		return write(writers[k])
	}

	for _, a := range added {
		if err := put(a.File, false, func(w *Writer) error { return w.Add(a.File, a.Sequence) }); err != nil {
			return nil, err
		}
	}
	for _, e := range existing {
		if err := put(e.DataFile(), false, func(w *Writer) error { return w.Keep(e) }); err != nil {
			return nil, err
		}
	}
	for _, e := range removed {
		if err := put(e.DataFile(), true, func(w *Writer) error { return w.Remove(e) }); err != nil {
			return nil, err
		}
	}
	return nil, nil
}
