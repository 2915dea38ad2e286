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

	"compactor/internal/check"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store/tableio"
)

// errLossy means that undoing a compaction cannot be shown to leave the table's rows unchanged.
var errLossy = errors.New("the inputs cannot be put back")

func lossyf(format string, args ...any) error {
	return outcome.Mark(errLossy, fmt.Errorf(format, args...))
}

// entrySet holds live entries by file.
type entrySet map[fileID]iceberg.ManifestEntry

// without returns the entries that other lacks, or has with another sequence number.
func (s entrySet) without(other entrySet) entrySet {
	out := maps.Clone(s)
	maps.DeleteFunc(out, func(id fileID, e iceberg.ManifestEntry) bool {
		return other[id] != nil && other[id].SequenceNum() == e.SequenceNum()
	})
	return out
}

// putBack undoes the rewrites that wrote missing files or manifests. Rows can move between the files of a
// partition, so it replaces all of a compaction's outputs in that partition with its inputs.
type putBack struct {
	outputs   entrySet
	inputs    entrySet        // with the deletes that applied to them and are no longer live
	manifests map[string]bool // the missing manifests that inputs make up for, by path
	notes     []string        // why other rewrites cannot be undone
}

// findPutBack only reads. It makes the outputs suspects, so that plans have their entries.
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

	for id := range out.outputs {
		if !p.suspects[id] {
			p.suspects[id] = true
			clear(p.scans)
		}
	}
	return out, nil
}

func (b *putBack) add(c *compaction) {
	maps.Copy(b.outputs, c.outputs.without(b.inputs))
	b.inputs = b.inputs.without(c.outputs)
	maps.Copy(b.inputs, c.inputs)
	for _, m := range c.lostManifests {
		b.manifests[m.FilePath()] = true
	}
}

// compaction is the part of a rewrite or a conversion that concerns the partitions of missing files.
type compaction struct {
	planner    *planner
	tbl        *table.Table
	snapshot   *table.Snapshot
	spec       int32
	partitions map[string]bool // by partitionKey
	// lostManifests are the missing manifests that the snapshot wrote. They may concern any partition.
	lostManifests []iceberg.ManifestFile
	// lostDeletes means that one of the missing files is, or lists, a delete file.
	lostDeletes bool

	before, after, head entrySet // without the entries of missing manifests
	inputs, outputs     entrySet
}

func (c *compaction) partitionKey(df iceberg.DataFile) string {
	return fmt.Sprint(df.SpecID(), "/", partition.KeyOf(c.tbl.Metadata(), df))
}

func (c *compaction) coversPartition(df iceberg.DataFile) bool {
	return len(c.lostManifests) > 0 || c.partitions[c.partitionKey(df)]
}

// read reads the snapshot, its parent, and the head of the branch as it is once the later rewrites are undone.
func (c *compaction) read(ctx context.Context, lost []string, later *putBack) error {
	if c.snapshot.ParentSnapshotID == nil || c.tbl.SnapshotByID(*c.snapshot.ParentSnapshotID) == nil {
		return lossyf("the snapshot before it has expired")
	}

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

// readEntries omits the manifests that the plan leaves out of its snapshot, and those without live entries.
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

// lostEntries returns the sums of the counts of the lost manifests.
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

// planUndo sets inputs and outputs, or returns errLossy.
func (c *compaction) planUndo(ctx context.Context) error {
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

// checkDeleteRewrite requires that only delete files were rewritten, and that the partitions have only grown since.
// The inputs then apply to the same data files as before.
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

// mayApply reports whether deletes may apply to an input or an output, whatever their sequence numbers are.
func (c *compaction) mayApply(df iceberg.DataFile) bool {
	switch target := (fileID{path: check.TargetOf(df)}); {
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

// checkLaterDeletes requires that the deletes since the compaction remove the same rows from its inputs as
// from its outputs. That is true of equality deletes that are newer than both.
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

// confirmInputs requires that readers can use the inputs.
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

// putInputsBack removes the outputs of the compactions that can be undone, if that is permitted.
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

// writeInputs writes the entries that are put back, with their original sequence numbers and row IDs.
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
