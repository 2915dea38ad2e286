package tableplan

import (
	"context"
	"errors"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/planner"
)

// Batches plans a table of any size within Options.Memory, as a sequence of plans. Call Next while More is true, and
// then Close.
//
// A table whose manifest entries fit in memory has one plan. A larger
// table is first surveyed: its entries are indexed in a temporary file. It is then divided into batches, each of which
// has whole partitions or a slice of one partition. Files that are added after the survey belong to no batch. A table
// that must be skipped, or that has no work in the manifests outside Cold, can end after one plan whatever its size.
// The sequence is deterministic, and group IDs are unique across it.
//
// Batches and its plans are not safe for concurrent use.
type Batches struct {
	// Cold lists manifests in which an earlier run has left no work. They are read only if the other manifests show a
	// need for them. If Cold is nil, no manifest is skipped for that reason. It must be set before the first call of
	// Next.
	Cold *snapshot.Cold
	// FindForeign finds the files of other tables, which the plans skip. If it is nil, there are none.
	FindForeign planner.ForeignFinder
	// IsEstimate sets planner.Request.IsEstimate.
	IsEstimate bool

	options planner.Options
	tempDir string
	survey  *snapshot.Survey // the index of a large table; nil if the table fits in one plan
	groups  int              // groups planned so far
	done    bool
}

// NewBatches returns a Batches for the table that is first passed to Next. It reads nothing yet. A table that is too
// large for one plan takes about 200 bytes per file in a temporary file, until Close is called. That file is in
// tempDir, or in os.TempDir if tempDir is empty.
func NewBatches(o planner.Options, tempDir string) *Batches {
	return &Batches{options: o, tempDir: tempDir}
}

// Close removes the temporary file in which a large table was indexed, if there is one. The plans of such a table
// cannot be refreshed afterward.
func (b *Batches) Close() error {
	if b.survey == nil {
		return nil
	}
	return b.survey.Close()
}

// More reports whether Next has another plan. There is always at least one.
func (b *Batches) More() bool { return !b.done }

// FilesLeft returns the number of data and delete files in the parts of the table that Next has yet to plan. It is 0
// before the first call of Next.
func (b *Batches) FilesLeft() int {
	if b.done || b.survey == nil {
		return 0
	}
	return b.survey.FilesLeft()
}

// Divided reports whether several plans of the sequence may write to the same partition or share a delete file. Each
// may then leave a small file or a delete file behind, so planning the table again after all are committed can find
// more work.
func (b *Batches) Divided() bool { return b.survey != nil && b.survey.Divided() }

// Next returns the plan of the next part of the table (a batch), for the current snapshot of tbl. tbl may be newer than
// in the last call. After an error, there are no more plans.
func (b *Batches) Next(ctx context.Context, tbl *table.Table) (*planner.Plan, error) {
	if b.done {
		return nil, errors.New("plan table: no batch is left")
	}
	b.done = true

	r, err := planner.NewRequest(tbl, b.options)
	if err != nil {
		return nil, err
	}
	r.FindForeign = b.FindForeign
	r.IsEstimate = b.IsEstimate

	// The first call starts with the cheapest way: a plan that does not read the manifests in b.Cold.
	if b.survey == nil && b.Cold != nil && planner.HasRecentWrites(tbl.Metadata(), r.Options.Now) {
		p, err := build(ctx, tbl, r, snapshot.NewPartialLoader(b.Cold), b.options.FilesPerBatch())
		if !errors.Is(err, snapshot.ErrTooLarge) && (err != nil || !p.NeedsFullPlan) {
			return p, err
		}
	}

	// Then it tries one plan of the whole table. Only if the table is too large for that is it surveyed.
	if b.survey == nil {
		if p, err := build(ctx, tbl, r, snapshot.NewLoader(), b.options.FilesPerBatch()); !errors.Is(err, snapshot.ErrTooLarge) {
			return p, err
		}
		b.options.Now = r.Options.Now // All batches use the same reference time.
		r.Given = b.options

		b.survey, err = snapshot.NewSurvey(ctx, tbl, snapshot.SurveyOptions{
			BatchFiles: r.Options.FilesPerBatch(), TempDir: b.tempDir, SmallBytes: r.Options.MinFileSize, Where: r.Where, Sorting: r.Sorting,
		})
		if err != nil {
			return nil, fmt.Errorf("survey snapshot %d: %w", tbl.CurrentSnapshot().SnapshotID, err)
		}
	}

	loader, err := b.survey.Next()
	if err != nil {
		return nil, err
	}
	r.EarlierGroups = b.groups
	p, err := build(ctx, tbl, r, loader, 0)
	if err != nil {
		return nil, err
	}

	// Group IDs and the limit on files continue across batches.
	b.groups += len(p.Groups)
	b.done = !b.survey.More() || p.Snapshot == nil
	if b.options.MaxFiles > 0 {
		for _, g := range p.Groups {
			b.options.MaxFiles -= len(g.Files)
		}
		b.done = b.done || b.options.MaxFiles == 0
	}
	return p, nil
}
