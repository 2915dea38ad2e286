package maintenance

import (
	"context"
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/engine"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/planner"
)

// PublishBranch commits to main the files that another engine rewrote on a branch, for example with the
// branch argument of Spark's rewrite_data_files. The same commit removes the branch. If tbl is a view
// from [OnBranch], its branch takes the place of main.
//
// Row counts are checked against the snapshot of main where the branch started. Partitions that cannot
// be rebased onto the head of main are omitted. If the branch contains anything other than rewritten
// data files, the error wraps ErrSkipped. PublishBranch returns the same errors as Compact.
func (m *Maintainer) PublishBranch(ctx context.Context, tbl *table.Table, branch string) (StepReport, error) {
	c := &compaction{step: m.newStep(StepPublish, tbl)}
	return c.endCompaction(ctx, c.publishBranch(ctx, tbl, branch))
}

// CompactOnBranch is like Compact, but calls work to have another engine rewrite the table on a branch.
// sortedBy is the required sort order, or empty for none. The branch is committed as by PublishBranch.
func (m *Maintainer) CompactOnBranch(
	ctx context.Context, tbl *table.Table, branch string, o CompactOptions, work func(ctx context.Context, sortedBy string) error,
) (StepReport, error) {
	c := &compaction{step: m.newStep(StepCompact, tbl), opts: o}
	return c.endCompaction(ctx, c.runOnBranch(ctx, tbl, branch, work))
}

// branchEntryBytes is the memory per live file for comparing a branch with main.
const branchEntryBytes = 640

func (c *compaction) runOnBranch(ctx context.Context, tbl *table.Table, branch string, work func(context.Context, string) error) error {
	due, err := c.planIfDue(ctx, tbl)
	for due && err == nil && len(c.plan.Groups) == 0 && c.batches.More() {
		_, err = c.planNextWork(ctx, tbl)
	}
	if err != nil {
		return err
	}
	if !due || len(c.plan.Groups) == 0 {
		return c.runWithoutTasks(ctx)
	}

	files, o := c.plan.Live.Files+c.plan.Live.PrunedFiles+c.plan.Live.DeleteFiles, c.opts.Plan
	if need := o.Reserved + int64(files)*branchEntryBytes; o.Memory > 0 && need > o.Memory {
		return fmt.Errorf("checking another engine's rewrite of %d files needs %d bytes of memory, but the limit is %d; "+
			"raise --memory, or let compactor rewrite the files: %w", files, need, o.Memory, ErrSkipped)
	}

	if err := work(ctx, c.plan.SortedBy()); err != nil {
		return err
	}
	if tbl, err = c.reload(ctx); err != nil {
		return err
	}
	return c.publishBranch(ctx, tbl, branch)
}

func (c *compaction) publishBranch(ctx context.Context, tbl *table.Table, branch string) error {
	head := tbl.SnapshotByName(branch)
	switch {
	case branch == c.branch:
		return fmt.Errorf("cannot publish %s to itself; name the branch that was rewritten: %w", branch, ErrSkipped)
	case branch == table.MainBranch:
		return fmt.Errorf("cannot publish main to %s, because that would remove main: %w", c.branch, ErrSkipped)
	case head == nil:
		return fmt.Errorf("%s has no branch %q: %w", tableName(tbl), branch, ErrSkipped)
	case isTag(tbl, branch):
		return fmt.Errorf("%q is a tag of %s, not a branch: %w", branch, tableName(tbl), ErrSkipped)
	}

	branchPoint, err := findBranchPoint(tbl.Metadata(), *head)
	if err != nil {
		return fmt.Errorf("branch %q of %s: %w", branch, tableName(tbl), err)
	}
	if branchPoint.SnapshotID == head.SnapshotID {
		return c.setStatus(StatusNothingToDo, fmt.Sprintf("branch %q has no snapshots ahead of %s", branch, c.branch))
	}

	base, err := atSnapshot(tbl, branchPoint.SnapshotID)
	if err != nil {
		return err
	}
	branchTable, err := atSnapshot(tbl, head.SnapshotID)
	if err != nil {
		return err
	}
	results, err := c.diffRewrites(ctx, base, branchTable)
	if err != nil {
		return fmt.Errorf("branch %q of %s: %w", branch, tableName(tbl), err)
	}
	c.rep.Groups = len(results)

	// Asserting the branch's head ensures that removing the branch cannot discard a later commit to it.
	err = c.commitResults(ctx, tbl, base, results, func(prepared *preparedCommit) {
		prepared.change = branchChange{prepared.change.(snapshotChange), branch}
		stage := prepared.stage
		prepared.stage = func(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
			commit, err := stage(ctx, tbl)
			commit.Requirements = append(commit.Requirements, table.AssertRefSnapshotID(branch, &head.SnapshotID))
			commit.Updates = append(commit.Updates, table.NewRemoveSnapshotRefUpdate(branch))
			return commit, err
		}
	})
	return c.summarizePublish(err)
}

// branchChange is a snapshotChange that also removes the published branch.
type branchChange struct {
	snapshotChange

	branch string
}

func (c branchChange) allows(action, ref string) bool {
	return c.snapshotChange.allows(action, ref) || action == table.UpdateRemoveSnapshotRef && ref == c.branch
}

func isTag(tbl *table.Table, ref string) bool {
	for name, r := range tbl.Metadata().Refs() {
		if name == ref {
			return r.SnapshotRefType == table.TagRef
		}
	}
	return false
}

// findBranchPoint returns the nearest ancestor of head that is on main. It returns ErrSkipped unless every
// snapshot after that ancestor is a rewrite.
func findBranchPoint(meta table.Metadata, head table.Snapshot) (table.Snapshot, error) {
	onMain := make(map[int64]bool)
	for s := range branchview.Ancestry(meta, meta.CurrentSnapshot()) {
		onMain[s.SnapshotID] = true
	}

	for s := range branchview.Ancestry(meta, &head) {
		if onMain[s.SnapshotID] {
			return *s, nil
		}
		if s.Summary == nil || s.Summary.Operation != table.OpReplace {
			return *s, fmt.Errorf("snapshot %d is not a rewrite: %w", s.SnapshotID, ErrSkipped)
		}
	}
	return head, fmt.Errorf("the snapshot where the branch started has expired; run the rewrite again: %w", ErrSkipped)
}

// atSnapshot returns an in-memory copy of tbl whose main branch points to the given snapshot.
func atSnapshot(tbl *table.Table, id int64) (*table.Table, error) {
	meta, err := manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		return b.SetSnapshotRef(table.MainBranch, id, table.BranchRef)
	})
	if err != nil {
		return nil, fmt.Errorf("read snapshot %d of %s: %w", id, tableName(tbl), err)
	}
	return table.New(tbl.Identifier(), meta, tbl.MetadataLocation(), tbl.FS, nil), nil
}

// diffRewrites compares the branch with its starting point, and returns the removed and added data files
// of each partition as a rewrite result.
func (c *compaction) diffRewrites(ctx context.Context, base, branchTable *table.Table) ([]engine.Result, error) {
	// The other engine has chosen the outputs' specs, so each previous spec must be a single group.
	all := planner.Options{RewriteAll: true, Strategy: planner.StrategyBinpack, MaxGroupBytes: math.MaxInt64, StreamMaxAge: -1}
	before, err := planner.New(ctx, base, all)
	if err != nil {
		return nil, fmt.Errorf("plan the branch's starting snapshot: %w", err)
	}
	after, err := before.Replan(ctx, branchTable)
	if err != nil {
		return nil, fmt.Errorf("plan the branch's head: %w", err)
	}
	if before.Snapshot == nil || after.Snapshot == nil {
		return nil, fmt.Errorf("%s%s: %w", before.Reason, after.Reason, ErrSkipped)
	}

	for _, e := range after.Snapshot.Deletes.All {
		if !slices.ContainsFunc(before.Snapshot.Deletes.All, func(b *planner.Entry) bool { return b.Path() == e.Path() }) {
			return nil, fmt.Errorf("found a new delete file, %s, but only rewritten data files can be published: %w", e.Path(), ErrSkipped)
		}
	}

	// The outputs are the files that are live only on the branch.
	added, err := filesInNewManifests(ctx, branchTable, *base.CurrentSnapshot())
	if err != nil {
		return nil, err
	}
	outputs := make(map[string][]iceberg.DataFile) // by partition
	partition := func(df iceberg.DataFile) string {
		if spec := branchTable.Spec(); int(df.SpecID()) == spec.ID() {
			return planner.PartitionKey(spec, df.Partition())
		}
		return "old partition spec"
	}
	for _, df := range added {
		if path := df.FilePath(); before.Snapshot.ByPath[path] == nil && after.Snapshot.ByPath[path] != nil {
			outputs[partition(df)] = append(outputs[partition(df)], df)
		}
	}

	// The inputs are the files that are no longer live on the branch.
	var results []engine.Result
	for _, g := range before.Groups {
		g, nonEmpty := g.WithFiles(slices.DeleteFunc(slices.Clone(g.Files), func(f planner.File) bool { return after.Snapshot.ByPath[f.Data.FilePath()] != nil }))
		if !nonEmpty {
			continue
		}
		key := partition(g.Files[0].Data)
		results = append(results, engine.NewResult(g, outputs[key], branchTable.CurrentSnapshot().Summary.Properties["engine-name"], false))
		delete(outputs, key)
	}

	// Outputs without inputs mean that rows moved between partitions, so their counts cannot be checked.
	for _, files := range outputs {
		return nil, fmt.Errorf("partition %s has new files that replace none of its files; use compactor compact for this table: %w",
			planner.PartitionName(branchTable.Spec(), branchTable.Schema(), files[0]), ErrSkipped)
	}
	c.plan = before
	return results, nil
}

// filesInNewManifests returns the data files in the current manifests that before does not list.
func filesInNewManifests(ctx context.Context, tbl *table.Table, before table.Snapshot) ([]iceberg.DataFile, error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("read manifests: %w", err)
	}
	old, err := reader.List(before)
	if err != nil {
		return nil, fmt.Errorf("read manifests: %w", err)
	}
	current, err := reader.List(*tbl.CurrentSnapshot())
	if err != nil {
		return nil, fmt.Errorf("read manifests: %w", err)
	}

	return readDataFiles(ctx, tbl, slices.DeleteFunc(current, func(m iceberg.ManifestFile) bool {
		return m.ManifestContent() != iceberg.ManifestContentData || slices.ContainsFunc(old, func(o iceberg.ManifestFile) bool { return o.FilePath() == m.FilePath() })
	}))
}
