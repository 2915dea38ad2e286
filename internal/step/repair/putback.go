package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"math"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store/tableio"
)

// errLossy means that a repair must not undo a rewrite, such as a compaction, because replacing its output files with
// its input files might change the table's rows.
var errLossy = errors.New("the inputs cannot be put back")

// lossyf returns an error with the formatted message that matches errLossy.
func lossyf(format string, args ...any) error {
	return outcome.Mark(errLossy, fmt.Errorf(format, args...))
}

// entrySet holds live manifest entries, by the file that each lists.
type entrySet map[fileID]iceberg.ManifestEntry

// without returns the set difference s minus other, as a new set. A file that other has with a different sequence
// number counts as a different entry, and stays in the result.
func (s entrySet) without(other entrySet) entrySet {
	out := maps.Clone(s)
	maps.DeleteFunc(out, func(id fileID, e iceberg.ManifestEntry) bool {
		return other[id] != nil && other[id].SequenceNum() == e.SequenceNum()
	})
	return out
}

// putBack is the plan to recover missing files or manifests by undoing the rewrites, such as compactions, that wrote
// them. A rewrite's inputs have the same rows as its outputs, and stay in storage until the snapshot before the rewrite
// expires.
//
// A compaction moves rows between the files of a partition, so no input corresponds to just the missing file. The plan
// therefore replaces all of the compaction's outputs in that partition with all of its inputs. compaction.planUndo has
// an example.
type putBack struct {
	outputs   entrySet        // the entries to remove from the table
	inputs    entrySet        // the entries to put back, including deletes that the inputs need
	manifests map[string]bool // the missing manifests that inputs make up for, by path
	notes     []string        // why other rewrites cannot be undone
}

// findPutBack works out which rewrites with missing outputs can be undone on tbl's current snapshot, and how. It writes
// no files. A rewrite that cannot be undone is not an error: it gets a note in the result, and is recorded in
// p.cannotUndo.
//
// It also adds the output files that the repair would remove to p.suspects, the set of files whose manifest entries
// readSnapshot keeps. It must therefore be called before readSnapshot.
func (p *planner) findPutBack(ctx context.Context, tbl *table.Table) (*putBack, error) {
	p.cannotUndo = map[int64]bool{}
	lost := map[int64][]string{}
	for _, f := range p.findings {
		if f.MayHaveInputs() {
			lost[f.AddedBy.ID] = append(lost[f.AddedBy.ID], f.File)
		}
	}

	// The newest rewrite comes first, because its inputs may be the outputs of an older one.
	out := &putBack{outputs: entrySet{}, inputs: entrySet{}, manifests: map[string]bool{}}
	for s := range history.Ancestry(tbl.Metadata(), tbl.CurrentSnapshot()) {
		if lost[s.SnapshotID] == nil {
			continue
		}
		c := &compaction{planner: p, tbl: tbl, snapshot: s, partitions: map[string]bool{}}
		err := c.read(ctx, lost[s.SnapshotID], out)
		if err == nil {
			err = c.planUndo(ctx)
		}
		switch {
		case errors.Is(err, errLossy), errors.Is(err, fs.ErrNotExist), errors.Is(err, manifest.ErrCorrupt):
			p.cannotUndo[s.SnapshotID] = true
			out.notes = append(out.notes, fmt.Sprintf("the rewrite in snapshot %d cannot be undone: %v", s.SnapshotID, err))
		case err != nil:
			return nil, fmt.Errorf("find the inputs of the rewrite in snapshot %d: %w", s.SnapshotID, err)
		default:
			out.add(c)
		}
	}

	// The cached scans lack the entries of a file that was not a suspect yet.
	for id := range out.outputs {
		if !p.suspects[id] {
			p.suspects[id] = true
			clear(p.scans)
		}
	}
	return out, nil
}

// add merges the plan for undoing the rewrite c into b, the combined plan for all rewrites. c must be older than the
// rewrites that b already undoes. A file that c wrote and a later rewrite consumed is neither removed nor added again.
// For example, if c turned A into B, and the later rewrite turned B into C, the combined plan removes C and puts back
// A.
func (b *putBack) add(c *compaction) {
	maps.Copy(b.outputs, c.outputs.without(b.inputs))
	b.inputs = b.inputs.without(c.outputs)
	maps.Copy(b.inputs, c.inputs)
	for _, m := range c.lostManifests {
		b.manifests[m.FilePath()] = true
	}
}

// compaction works out whether a repair can recover missing files or manifests by undoing the one snapshot that wrote
// them. The snapshot is a rewrite of data files, delete files or manifests, or a conversion of equality deletes. Only
// the partitions of the missing files are undone.
type compaction struct {
	planner    *planner
	tbl        *table.Table
	snapshot   *table.Snapshot
	spec       int32           // ID of the partition spec of the missing files
	partitions map[string]bool // the partitions of the missing files, by partitionKey
	// lostManifests are the missing manifests that the snapshot wrote. They may concern any partition.
	lostManifests []iceberg.ManifestFile
	// lostDeletes means that one of the missing files is, or lists, a delete file.
	lostDeletes bool

	// The live entries of the snapshot's parent, of the snapshot, and of the branch's head once later rewrites are
	// undone. They cover the affected partitions and all files of other specs, and lack the entries of missing
	// manifests.
	before, after, head entrySet
	// The result of planUndo: the entries to put back, and the entries to remove.
	inputs, outputs entrySet
}

func (c *compaction) partitionKey(df iceberg.DataFile) string {
	return fmt.Sprint(df.SpecID(), "/", partition.KeyOf(c.tbl.Metadata(), df))
}

// coversPartition reports whether df is in a partition in which the rewrite is to be undone, because one of its missing
// output files is there. If a manifest of the rewrite is missing, that is true of every partition, because the
// manifest's files are unknown.
func (c *compaction) coversPartition(df iceberg.DataFile) bool {
	return len(c.lostManifests) > 0 || c.partitions[c.partitionKey(df)]
}

// read loads the manifest entries that are needed to decide whether the rewrite in c.snapshot can be undone: those of
// its parent (c.before), its own (c.after) and those of the branch's head (c.head). It returns errLossy if the parent
// has expired.
//
// lost has the paths of the missing files and manifests that the rewrite wrote, which determine the partitions to load.
// later is the plan for undoing newer rewrites, and c.head is loaded as if that plan had been carried out.
func (c *compaction) read(ctx context.Context, lost []string, later *putBack) error {
	if c.snapshot.ParentSnapshotID == nil || c.tbl.SnapshotByID(*c.snapshot.ParentSnapshotID) == nil {
		return lossyf("the snapshot before it has expired")
	}

	// Find out what is missing: manifests of the snapshot, or files that its manifests list.
	_, manifests, err := manifest.OpenSnapshot(ctx, c.tbl, c.snapshot)
	if err != nil {
		return err
	}
	for _, m := range manifests {
		if slices.Contains(lost, m.FilePath()) {
			c.spec = m.PartitionSpecID()
			c.lostManifests = append(c.lostManifests, m)
			c.lostDeletes = c.lostDeletes || manifest.HasDeletes(m)
		}
	}
	found, err := c.readEntries(ctx, c.snapshot, func(df iceberg.DataFile) bool { return slices.Contains(lost, df.FilePath()) })
	if err != nil {
		return err
	}
	for _, e := range found {
		c.spec = e.DataFile().SpecID()
		c.partitions[c.partitionKey(e.DataFile())] = true
		c.lostDeletes = c.lostDeletes || e.DataFile().ContentType() != iceberg.EntryContentData
	}

	// A file of another spec can hold rows of any partition.
	isRelevant := func(df iceberg.DataFile) bool { return df.SpecID() != c.spec || c.coversPartition(df) }
	if c.before, err = c.readEntries(ctx, c.tbl.SnapshotByID(*c.snapshot.ParentSnapshotID), isRelevant); err != nil {
		return err
	}
	if c.after, err = c.readEntries(ctx, c.snapshot, isRelevant); err != nil {
		return err
	}
	if c.head, err = c.readEntries(ctx, c.tbl.CurrentSnapshot(), isRelevant); err != nil {
		return err
	}
	c.head = c.head.without(later.outputs)
	maps.Copy(c.head, later.inputs)
	return nil
}

// readEntries returns the live entries of s for which match is true. It does not read the manifests that are known to
// be missing, or those without live entries. It returns errLossy if s lists a matching file twice.
func (c *compaction) readEntries(ctx context.Context, s *table.Snapshot, match func(iceberg.DataFile) bool) (entrySet, error) {
	reader, manifests, err := manifest.OpenSnapshot(ctx, c.tbl, s)
	if err != nil {
		return nil, err
	}
	reader.AllFields = true
	manifests, _ = c.planner.splitMissing(slices.DeleteFunc(manifests, manifest.HasNoLiveEntries))

	var mu sync.Mutex
	var repeated error
	out := entrySet{}
	err = reader.All(ctx, manifests, func(_ int, e iceberg.ManifestEntry) {
		mu.Lock()
		defer mu.Unlock()
		if df := e.DataFile(); match(df) {
			if out[idOf(df)] != nil {
				repeated = lossyf("snapshot %d lists %s twice", s.SnapshotID, df.FilePath())
			}
			out[idOf(df)] = e
		}
	})
	if err != nil {
		return nil, err
	}
	return out, repeated
}

// lostEntries returns how many added and existing files and rows the missing manifests had in total, according to the
// manifest list. Only those four fields of the result are set. It returns errLossy if the list lacks the counts.
func (c *compaction) lostEntries() (sum manifest.File, _ error) {
	for _, m := range c.lostManifests {
		f := manifest.NewFile(m)
		if f.AddedFiles < 0 || f.ExistingFiles < 0 || f.AddedRows < 0 || f.ExistingRows < 0 {
			return sum, lossyf("the manifest list has no counts for %s", f.Path)
		}
		sum.AddedFiles += f.AddedFiles
		sum.ExistingFiles += f.ExistingFiles
		sum.AddedRows += f.AddedRows
		sum.ExistingRows += f.ExistingRows
	}
	return sum, nil
}

// planUndo decides how to undo a rewrite whose output is missing: it sets c.outputs to the entries to remove, and
// c.inputs to the entries to put back into the table. It returns errLossy if that exchange might change the table's
// rows. Call read first.
//
// For example, a compaction rewrote one partition, and its output Y is now missing. The numbers are sequence numbers:
//
//	c.before  A (1) and B (2) with 100 rows each, and D (3), which deletes 10 rows of A by position
//	c.after   X (3) with 120 rows and Y (3) with 70 rows
//	c.head    X, Y, an appended data file C (5) and an equality delete file E (6)
//
// The inputs A and B have 200 rows and the outputs X and Y have 190, so the compaction added no rows. Both outputs are
// still live, and neither input is. E is newer than the inputs and the outputs, so it deletes the same rows from
// either. The plan therefore removes X and Y, and puts back A and B. It also puts back D, without which the 10 deleted
// rows would return. C and E stay. If E were a position delete file for X, its deletes would be lost with X, so
// planUndo would return errLossy.
func (c *compaction) planUndo(ctx context.Context) error {
	// The inputs are what the snapshot removed, and the outputs are what it added.
	c.inputs = c.before.without(c.after)
	c.outputs = c.after.without(c.before)
	lost, err := c.lostEntries()
	if err != nil {
		return err
	}

	// After a rewrite of manifests, the inputs are the lost entries themselves, so later commits do not matter.
	if len(c.lostManifests) > 0 && len(c.outputs) == 0 && lost.AddedFiles == 0 && len(c.inputs) == lost.ExistingFiles {
		return c.confirmInputs(ctx)
	}

	// An anchor has no rows, so it need not be put back, and a later commit may have removed it.
	for _, files := range []entrySet{c.inputs, c.outputs, c.after} {
		maps.DeleteFunc(files, func(id fileID, e iceberg.ManifestEntry) bool {
			return manifest.IsAnchor(e.DataFile()) && c.head[id] == nil
		})
	}

	// Unless delete files are missing, only data files count as inputs and outputs. The deletes that the inputs need
	// are added at the end.
	for _, files := range []entrySet{c.inputs, c.outputs} {
		maps.DeleteFunc(files, func(_ fileID, e iceberg.ManifestEntry) bool {
			return !c.lostDeletes && e.DataFile().ContentType() != iceberg.EntryContentData
		})
		for _, e := range files {
			if e.DataFile().SpecID() != c.spec { // Later equality deletes might not apply to the inputs.
				return lossyf("it rewrote files of several partition specs")
			}
		}
	}

	if c.lostDeletes {
		return c.checkDeleteRewrite(ctx)
	}

	// Check that the inputs have all rows of the outputs, and that later commits have touched neither. surplus is the
	// number of input rows minus the number of output rows; it is positive if the compaction applied deletes. Putting
	// back an input that is live again would duplicate its rows. So would putting back the inputs of an output that a
	// later commit has rewritten.
	oldestInput := int64(math.MaxInt64)
	newestOutput := int64(0)
	surplus := -lost.AddedRows - lost.ExistingRows
	if lost.AddedFiles > 0 {
		newestOutput = c.snapshot.SequenceNumber
	}
	for id, e := range c.inputs {
		if c.head[id] != nil {
			return lossyf("its input %s was added again", id.path)
		}
		oldestInput = min(oldestInput, e.SequenceNum())
		surplus += e.DataFile().Count()
	}
	for _, e := range c.outputs {
		newestOutput = max(newestOutput, e.SequenceNum())
		surplus -= e.DataFile().Count()
	}
	switch {
	case len(c.inputs) == 0 || surplus < 0:
		return lossyf("it added more rows than it removed")
	case len(c.outputs.without(c.head)) > 0:
		return lossyf("a later commit removed another of its outputs")
	}

	if err := c.checkLaterDeletes(newestOutput); err != nil {
		return err
	}

	// Add the deletes that the inputs need. They keep their sequence numbers, so the other files that they apply to
	// have already lost the same rows.
	for id, e := range c.before.without(c.head) {
		if c.mayApply(e.DataFile()) && e.SequenceNum() >= oldestInput {
			c.inputs[id] = e
		}
	}
	return c.confirmInputs(ctx)
}

// checkDeleteRewrite decides whether a rewrite whose missing outputs are delete files can be undone, and returns
// errLossy if not. The snapshot must have rewritten nothing but delete files, and no later commit may have removed a
// file from the affected partitions. The old delete files then apply to the same data files as before.
func (c *compaction) checkDeleteRewrite(ctx context.Context) error {
	for _, files := range []entrySet{c.inputs, c.outputs} {
		for _, e := range files {
			if e.DataFile().ContentType() == iceberg.EntryContentData {
				return lossyf("it rewrote data files along with the missing delete files")
			}
		}
	}
	switch {
	case len(c.inputs) == 0:
		return lossyf("it removed no delete files")
	case len(c.after.without(c.head)) > 0:
		return lossyf("a later commit removed files of the same partitions")
	}
	return c.confirmInputs(ctx)
}

// mayApply reports whether df is a delete file that may apply to one of the rewrite's input or output files. It goes by
// the data file that df references or by df's partition, and ignores sequence numbers.
func (c *compaction) mayApply(df iceberg.DataFile) bool {
	switch target := (fileID{path: deletefile.Target(df)}); {
	case df.ContentType() == iceberg.EntryContentData:
		return false
	case target.path != "":
		mayBeInLostManifest := len(c.lostManifests) > 0 && c.head[target] == nil
		return c.inputs[target] != nil || c.outputs[target] != nil || mayBeInLostManifest
	case df.ContentType() == iceberg.EntryContentEqDeletes:
		spec := c.tbl.Metadata().PartitionSpecByID(int(df.SpecID()))
		return spec == nil || spec.IsUnpartitioned() || c.coversPartition(df)
	default:
		return c.coversPartition(df)
	}
}

// checkLaterDeletes checks that undoing a compaction does not change the effect of the deletes that were committed
// since. It returns errLossy unless they remove the same rows from its input files as from its output files.
// newestOutput is the highest sequence number of the outputs.
//
// Of the new delete files that may apply to those files, only equality deletes with a higher sequence number pass.
// Position deletes name rows of the outputs, so the deleted rows would return with the inputs. Equality deletes with a
// lower or equal number could apply to the inputs, but not to the outputs.
func (c *compaction) checkLaterDeletes(newestOutput int64) error {
	for id, e := range c.head.without(c.before) {
		switch df := e.DataFile(); {
		case !c.mayApply(df):
		case df.ContentType() == iceberg.EntryContentPosDeletes:
			return lossyf("%s may delete rows of its outputs by position", id.path)
		case e.SequenceNum() <= newestOutput:
			return lossyf("the equality deletes in %s were merged since, and would apply only to its inputs", id.path)
		}
	}
	return nil
}

// confirmInputs returns errLossy unless queries could read the rewrite's input files, which are to be added to the
// table again. Each file must still exist with its recorded size, and no equality delete file may use a column that was
// dropped.
func (c *compaction) confirmInputs(ctx context.Context) error {
	for id, e := range c.inputs {
		for _, field := range e.DataFile().EqualityFieldIDs() {
			if _, found := c.tbl.Schema().FindFieldByID(field); !found {
				return lossyf("%s deletes by a column that was dropped", id.path)
			}
		}
	}

	files, err := tableio.Open(ctx, c.tbl)
	if err != nil {
		return err
	}
	return parallel.ForEach(ctx, parallel.Requests, slices.Collect(maps.Values(c.inputs)), func(ctx context.Context, _ int, e iceberg.ManifestEntry) error {
		df := e.DataFile()
		size, err := files.WithContext(ctx).Size(df.FilePath())
		if errors.Is(err, fs.ErrNotExist) || (err == nil && size != df.FileSizeBytes()) {
			return lossyf("its input %s is missing or has the wrong size", df.FilePath())
		}
		return err
	})
}

// putInputsBack plans to undo the rewrites, such as compactions, whose output is missing: it removes their output files
// from the table and adds their input files again. It does so only with Drops.ExpireBroken, because the earlier
// snapshots must then expire. Even without that option, it adds notes to the report on the rewrites that cannot be
// undone.
func (p *plan) putInputsBack() {
	p.Notes = append(p.Notes, p.putBack.notes...)
	if !p.planner.opts.ExpireBroken {
		return
	}
	for id := range p.putBack.outputs {
		for _, e := range p.head.byFile[id] {
			p.remove(e, removedOutput)
		}
	}
	p.added = slices.Collect(maps.Values(p.putBack.inputs))
	p.FilesPutBack = int64(len(p.added))
}

// writeInputs writes and returns new manifests for the input files of the compactions that the plan undoes, which
// return to the table. The entries keep their original sequence numbers and row IDs, so the same deletes apply to them
// as before the compaction.
func (p *plan) writeInputs(commit *manifest.Commit) (written []manifest.File, _ error) {
	type kind struct {
		spec    int
		content iceberg.ManifestContent
	}
	groups := map[kind][]iceberg.ManifestEntry{}
	for _, e := range p.added {
		k := kind{int(e.DataFile().SpecID()), iceberg.ManifestContentDeletes}
		if e.DataFile().ContentType() == iceberg.EntryContentData {
			k.content = iceberg.ManifestContentData
		}
		groups[k] = append(groups[k], e)
	}

	for k, entries := range groups {
		w, err := commit.Writer(k.spec, k.content, 0)
		if err != nil {
			return nil, err
		}
		for i := 0; i < len(entries) && err == nil; i++ {
			err = w.Keep(entries[i])
		}
		files, closeErr := w.Close()
		if err := errors.Join(err, closeErr); err != nil {
			return nil, fmt.Errorf("put the inputs of a compaction back: %w", err)
		}
		written = append(written, files...)
	}
	return written, nil
}
