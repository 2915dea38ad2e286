package maintenance

import (
	"cmp"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"math/big"
	"path"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"golang.org/x/sync/errgroup"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// publishMargin is the time reserved for the commit before remote results could be removed as orphans.
const publishMargin = time.Hour

// Task identifies one group of a plan. The group's files are listed in the table's metadata directory, so
// the size of a Task does not depend on them. It contains no credentials, and must not be modified.
type Task struct {
	Version  string          `json:"version"` // compactor version
	Table    []string        `json:"table"`
	Branch   string          `json:"branch,omitempty"` // empty for main
	Metadata string          `json:"metadata_file"`
	Snapshot int64           `json:"snapshot_id"`
	Layout   string          `json:"layout"` // digest of the table's UUID, schema, partition spec, sort order and properties
	Plan     planner.Options `json:"plan"`
	Group    string          `json:"group"`
	Digest   string          `json:"digest"` // digest of the group's file list
	Files    int             `json:"files"`
	Bytes    int64           `json:"bytes"`
	Rewrite  RewriteSettings `json:"rewrite"`
}

// RewriteSettings tells a worker how to configure its Rewriter. The values are spelled as in the
// configuration file.
type RewriteSettings struct {
	Engine     string `json:"engine,omitempty"`
	Recompress bool   `json:"recompress,omitempty"`
	StoreCopy  string `json:"store_copy,omitempty"`
}

// OutputManifest describes a manifest that lists a task's output files. Callers should treat it as
// opaque. It can be encoded as JSON.
type OutputManifest manifest.File

// TaskResult is the outcome of a Task. It must be passed to Publish unmodified.
type TaskResult struct {
	Task
	Engine          string           `json:"engine,omitempty"`
	Ordered         bool             `json:"ordered,omitempty"` // the outputs preserve the row order of the inputs
	Outputs         []OutputManifest `json:"outputs,omitempty"`
	Skipped         []planner.Skip   `json:"skipped,omitempty"`       // why some of the group's files were not rewritten
	SkippedFiles    []byte           `json:"skipped_files,omitempty"` // big-endian bitmap of their indexes in the group
	Error           string           `json:"error,omitempty"`
	IntegrityFailed bool             `json:"halt,omitempty"` // Error is a failed integrity check
	Checksum        string           `json:"sum,omitempty"`  // SHA-256 of the other fields
}

// computeChecksum binds the outputs to their group. Committing another group's outputs would lose some rows
// and duplicate others.
func (r TaskResult) computeChecksum() string {
	r.Checksum = ""
	encoded, _ := json.Marshal(r) // Every field can be encoded.
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:])
}

// skippedFiles returns the value of TaskResult.SkippedFiles for a group of which only a part was rewritten.
func skippedFiles(planned, rewritten planner.Group) []byte {
	done := make(map[string]bool, len(rewritten.Files))
	for _, f := range rewritten.Files {
		done[f.Data.FilePath()] = true
	}

	var skipped big.Int
	for i, f := range planned.Files {
		if !done[f.Data.FilePath()] {
			skipped.SetBit(&skipped, i, 1)
		}
	}
	return skipped.Bytes()
}

// rewrittenPart returns the planned group without the files that the worker skipped.
func (r TaskResult) rewrittenPart(planned planner.Group) planner.Group {
	if len(r.SkippedFiles) == 0 {
		return planned
	}

	var files []snapshot.File
	skipped := new(big.Int).SetBytes(r.SkippedFiles)
	for i, f := range planned.Files {
		if skipped.Bit(i) == 0 {
			files = append(files, f)
		}
	}
	part, _ := planned.WithFiles(files)
	return part
}

// Tasks plans a table as Compact does and returns one task per group. It does not acquire the claim. It
// writes a file list for each task, which Publish or orphan removal deletes. It logs skipped files and,
// if there are no tasks, the reason.
func (m *Maintainer) Tasks(ctx context.Context, tbl *table.Table, o CompactOptions) ([]Task, error) {
	c := &compaction{step: m.newStep(result.StepCompact, tbl), opts: o}
	defer c.closeBatches()
	tasks, err := c.planTasks(ctx, tbl)
	for _, r := range c.rep.Skipped {
		m.Log.Warn().Str("table", tableName(tbl)).Str("subject", r.Subject).Str("reason", r.Reason).Msg("files skipped")
	}
	if err == nil && len(tasks) == 0 {
		m.Log.Info().Str("table", tableName(tbl)).Str("reason", cmp.Or(c.rep.Reason, "only delete files or manifests need work; run compactor compact")).Msg("no tasks")
	}
	return tasks, err
}

// planTasks returns the tasks that are due. If nothing is due, the report has the reason.
func (c *compaction) planTasks(ctx context.Context, tbl *table.Table) ([]Task, error) {
	c.opts.Plan.Now = cmp.Or(c.opts.Plan.Now, time.Now().UTC()) // Publish must replan with the same time.
	c.opts.Distributed = true
	due, err := c.planIfDue(ctx, tbl)
	if !due || err != nil {
		return nil, err
	}

	tasks := []Task{}
	err = c.forEachBatch(ctx, tbl, func() error {
		batch, err := c.batchTasks(ctx, tbl)
		tasks = append(tasks, batch...)
		return err
	})
	if err != nil {
		c.removeFileLists(ctx, tbl, tasks)
		return nil, err
	}
	return tasks, nil
}

// batchTasks returns the tasks of the current batch, and writes their file lists.
func (c *compaction) batchTasks(ctx context.Context, tbl *table.Table) ([]Task, error) {
	out, layout := make([]Task, 0, len(c.plan.Groups)), layoutDigest(tbl)
	for _, g := range c.plan.Groups {
		out = append(out, Task{
			Version: c.Version, Table: tbl.Identifier(), Metadata: tbl.MetadataLocation(), Snapshot: tbl.CurrentSnapshot().SnapshotID, Layout: layout, Plan: c.opts.Plan,
			Branch: branchview.Label(tbl), Group: g.ID, Files: len(g.Files), Bytes: g.Bytes, Rewrite: c.opts.Rewrite,
		})
	}
	if err := c.writeFileLists(ctx, tbl, out, c.plan.Groups); err != nil {
		return nil, err
	}
	return out, nil
}

// runWithoutTasks does any work that is never distributed: delete file cleanup and manifest repair.
func (c *compaction) runWithoutTasks(ctx context.Context) error {
	switch {
	case c.rep.Status != "":
		return nil
	case c.plan == nil: // Another shard made the plan.
		return c.setStatus(outcome.NothingToDo, "no group of files is worth rewriting")
	case c.plan.IsBatch(): // The search for groups has passed over the batches with other work.
		c.startPass(c.opts.Plan)
		if err := c.finishPass(ctx); err != nil {
			return err
		}
		return c.summarize()
	}
	return c.runBatches(ctx)
}

// tableOfTask returns the table as it was when t was planned.
func (m *Maintainer) tableOfTask(ctx context.Context, current *table.Table, t Task) (*table.Table, error) {
	if t.Version != m.Version {
		return nil, fmt.Errorf("%s was planned by version %s, but this is %s; use the same compactor version everywhere: %w", t.Group, t.Version, m.Version, outcome.ErrSkipped)
	}

	state, err := readOwnMetadata(ctx, current, t.Metadata)
	switch {
	case err == nil:
		state, err = catalog.WithColumnDefaults(ctx, table.New(current.Identifier(), state, t.Metadata, current.FS, nil))
		if err != nil {
			return nil, err
		}
		return OnBranch(table.New(current.Identifier(), state, t.Metadata, current.FS, nil), t.Branch)
	case !errors.Is(err, fs.ErrNotExist):
		return nil, err
	case current.SnapshotByID(t.Snapshot) == nil || layoutDigest(current) != t.Layout:
		return nil, fmt.Errorf("%s has changed too much since it was planned: plan it again: %w: %w", tableName(current), err, outcome.ErrSkipped)
	}

	// Many tables keep only their last 100 metadata files. The snapshot is enough to reproduce the plan.
	return atSnapshot(current, t.Snapshot)
}

// readOwnMetadata is like readMetadataAt for an untrusted location. A file counts as missing unless it is
// in the metadata log or next to the current one. Forged metadata could drop a column or redirect outputs.
func readOwnMetadata(ctx context.Context, current *table.Table, location string) (table.Metadata, error) {
	dir, _ := path.Split(location)
	ownDir, _ := path.Split(current.MetadataLocation())
	if dir != ownDir && !slices.Contains(previousMetadataFiles(current.Metadata()), location) {
		return nil, fmt.Errorf("find %s among the table's metadata files: %w", location, fs.ErrNotExist)
	}
	return readMetadataAt(ctx, current, location)
}

// layoutDigest returns a digest of the table state, other than the snapshot, that a plan depends on.
func layoutDigest(tbl *table.Table) string {
	encoded, _ := json.Marshal([]any{ // Every value can be encoded.
		tbl.Metadata().TableUUID(), tbl.Schema().ID, tbl.Metadata().DefaultPartitionSpec(), tbl.Metadata().DefaultSortOrder(), tbl.Properties(),
	})
	sum := sha256.Sum256(encoded)
	return hex.EncodeToString(sum[:])
}

// checkSamePlan returns ErrSkipped unless t and origin come from one plan.
func checkSamePlan(t, origin Task) error {
	sameTable := slices.Equal(t.Table, origin.Table) && t.Metadata == origin.Metadata && t.Snapshot == origin.Snapshot && t.Layout == origin.Layout
	if !sameTable || t.Branch != origin.Branch || t.Version != origin.Version || !reflect.DeepEqual(t.Plan, origin.Plan) {
		return fmt.Errorf("%s of %s belongs to a different plan than %s; do not mix the output of separate compactor tasks runs: %w",
			t.Group, identString(t.Table), origin.Group, outcome.ErrSkipped)
	}
	return nil
}

// checkGroup returns ErrSkipped unless t describes g. The digest shows that the worker was given exactly
// the files, deletes and counts that the manifests have.
func (t Task) checkGroup(g planner.Group) error {
	if digest, err := groupDigest(g); err != nil || digest == t.Digest {
		return err
	}
	return t.mismatchError()
}

func (t Task) mismatchError() error {
	return fmt.Errorf("%s does not match the plan reproduced from %s; plan the table again: %w", t.Group, t.Metadata, outcome.ErrSkipped)
}

// Work rewrites the groups of tasks, up to parallel at a time. All tasks must belong to one plan. Work
// does not acquire the claim or commit, so it can safely run anywhere, be killed, or run twice. Outputs
// that are never published become orphan files. It reads the tasks' file lists, and no manifests.
//
// done is called once per task, never concurrently. A task's failure is reported in its result. Work
// returns the first error from done, or an error if ctx has ended.
func (m *Maintainer) Work(ctx context.Context, current *table.Table, tasks []Task, parallel int, done func(TaskResult) error) error {
	if len(tasks) == 0 {
		return nil
	}

	planned, tableErr := m.tableOfTask(ctx, current, tasks[0])
	var mu sync.Mutex
	var all errgroup.Group
	all.SetLimit(max(1, parallel))
	for _, t := range tasks {
		all.Go(func() error {
			out := TaskResult{Task: t}
			err := cmp.Or(tableErr, checkSamePlan(t, tasks[0]))
			if err == nil {
				err = m.runTask(ctx, current, planned, len(tasks), &out)
			}
			if err != nil {
				out.Error, out.IntegrityFailed = err.Error(), errors.Is(err, outcome.ErrIntegrity)
			}
			mu.Lock()
			defer mu.Unlock()
			return done(out)
		})
	}

	if err := all.Wait(); err != nil || ctx.Err() == nil {
		return err //nolint:wrapcheck // The error comes from the caller's callback.
	}
	return fmt.Errorf("work on %s: %w", tableName(current), context.Cause(ctx))
}

// runTask rewrites the group of out.Task, lists the outputs in a manifest, and completes out.
func (m *Maintainer) runTask(ctx context.Context, current, planned *table.Table, taskCount int, out *TaskResult) error {
	lists, err := openFileLists(ctx, current)
	if err != nil {
		return err
	}
	g, err := lists.read(planned, out.Task)
	if err != nil {
		return err
	}

	files := tableio.New()
	defer files.Close()
	results, err := m.Rewriter.RewritePart(ctx, planned, files, []planner.Group{g}, taskCount)
	if err != nil {
		return fmt.Errorf("rewrite %s: %w", g.Name(), err)
	}
	res := results[0]
	if res.Err != nil {
		return res.Err
	}

	w, err := manifest.NewDetachedWriter(ctx, g.OutputTable(planned), files)
	if err != nil {
		return fmt.Errorf("write output manifest: %w", err)
	}
	for _, df := range res.Outputs {
		if err := w.Add(df, nil); err != nil {
			return fmt.Errorf("write output manifest: %w", err)
		}
	}
	manifests, err := w.Close()
	if err != nil {
		return err
	}

	for _, file := range manifests {
		out.Outputs = append(out.Outputs, OutputManifest(file))
	}
	out.Engine, out.Ordered, out.Skipped = res.Engine.Name, res.Ordered(), res.Skipped
	out.SkippedFiles = skippedFiles(g, res.Group)
	out.Checksum = out.computeChecksum()
	return nil
}
