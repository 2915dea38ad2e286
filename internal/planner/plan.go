package planner

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// Plan lists the files to rewrite in one snapshot. Create it with New or Refresh, and treat its fields
// as read-only. It is not safe for concurrent use.
type Plan struct {
	// SnapshotID identifies the planned snapshot. It is 0 if the table has none.
	SnapshotID int64
	// SequenceNumber is the snapshot's sequence number. Outputs use it as their data sequence
	// number, so that later deletes still apply to them.
	SequenceNumber int64
	// Groups are the units of work, in execution order.
	Groups []Group
	// Skipped lists the files that cannot be rewritten, with reasons.
	Skipped []Skip
	// Reason explains why Groups is empty. It is empty if there are groups.
	Reason string
	// Notes explain why files stay in a previous partition spec. Refresh does not set them.
	Notes []string
	// Unused lists delete files that apply to no data file. The next commit removes them.
	Unused []iceberg.DataFile
	// Malformed maps manifests that readers reject to the reason. The next commit rewrites them.
	Malformed map[string]string
	// Live describes the whole table.
	Live Totals
	// SplitSort reports where the limits on group size weaken the sort. Refresh does not set it.
	SplitSort SplitSort

	// Snapshot has all live files, or those of the batch if IsBatch is true. It is nil if the table has
	// no snapshot or is skipped.
	Snapshot *Snapshot

	specID    int
	requested Options // as given, before the table's defaults
	options   Options
	sorting   Sorting
	cache     *manifestCache

	maxEntries int                    // if positive, a larger snapshot yields errTooManyEntries
	batch      *batch                 // nil if the plan covers the whole table
	manifests  []iceberg.ManifestFile // of the snapshot; set only for a batch

	upsertSpecs     map[int]int64    // last upsert with each previous spec that is still in use, in Unix milliseconds
	lastWrite       map[string]int64 // last write to each partition, in Unix milliseconds
	matching        map[string]bool  // paths selected by Options.Where; nil selects all
	backlog         map[*Entry]bool  // computed on first use by hasEqualityBacklog
	specs           manifest.Specs   // computed on first use by fileSkipReason
	unmergedFiles   int              // overlapping files that do not fit in memory together
	unmergedCommits int              // overlapping commits of a clustered table that are too large to merge
}

// Totals counts the live files of a table.
type Totals struct {
	Files, SmallFiles, DeleteFiles int
	Bytes, Rows                    int64
	// SmallBytes is the total size of small files. DeletedRows counts the records of position
	// deletes and deletion vectors, and may count a row more than once.
	SmallBytes, DeletedRows int64
	// EqualityFiles and EqualityRecords count equality delete files and their keys. A key can match
	// any number of rows.
	EqualityFiles   int
	EqualityRecords int64
	// PrunedFiles counts the data files in the manifests that Batches did not read because of
	// Options.Where. The other fields do not include them.
	PrunedFiles int
}

// Group is a set of whole files that are rewritten together.
type Group struct {
	// ID is unique in its plan and kept by Refresh.
	ID string
	// SpecID is the partition spec of the inputs. Outputs use the table's current spec, unless
	// [Plan.UpsertsUse] applies to this spec.
	SpecID int
	// Partition is a display name, such as p=a/d=2024-01-01. It is empty for an unpartitioned spec,
	// and for a group that leaves a previous spec, which spans partitions.
	Partition string
	Files     []File
	// Bytes and Rows are the input totals, including deleted rows.
	Bytes, Rows int64
	// Outputs is the expected number of output files.
	Outputs int
	// Reason explains why the group was selected.
	Reason string
	// SmallFiles counts inputs below the minimum size.
	SmallFiles int

	// Lineage reports whether the rows have row IDs, which the outputs preserve.
	Lineage bool
	// Sorting is the order of the rows in the outputs.
	Sorting Sorting

	key       string // partition key; empty with oldSpec
	oldSpec   bool   // the rows move from a previous spec to the current spec
	keepsSpec bool   // the rows stay in a previous spec
	options   *Options
}

// File is an input data file with its deletes.
type File struct {
	Data           iceberg.DataFile
	SequenceNumber int64
	FirstRowID     *int64

	// Entry is the file's manifest entry. Applied holds the entries of its deletes.
	Entry   *Entry
	Applied Applied

	liveBytes                    int64 // estimated size of the rows that are not deleted
	small, large, tooManyDeletes bool
	overlaps                     bool // selected because it overlaps too many files
}

// New reads the manifests of the table's current snapshot and decides what to rewrite. It reads no
// data and writes nothing. It holds all live files in memory; use [Batches] for tables of any size.
//
// The plan is deterministic. Files of a partition are ordered by data sequence number, then path.
// By default, groups are ordered by descending small file count, descending size, then partition.
// A file is never split across groups. A group never mixes partition specs, partitions of the
// current spec, or files with and without row IDs.
//
// New returns an error if a manifest cannot be read or the options are invalid. An unsupported table
// yields a plan with a Reason and no groups. New is safe for concurrent use.
func New(ctx context.Context, tbl *table.Table, o Options) (*Plan, error) {
	p := &Plan{requested: o, cache: newManifestCache()}
	if err := p.build(ctx, tbl); err != nil {
		return nil, err
	}
	return p, nil
}

// Replan is like New, but reuses p's options, batch and cached manifests. It does not modify p.
func (p *Plan) Replan(ctx context.Context, tbl *table.Table) (*Plan, error) {
	next := &Plan{requested: p.requested, cache: p.cache, batch: p.batch}
	if err := next.build(ctx, tbl); err != nil {
		return nil, err
	}
	return next, nil
}

// build loads the current snapshot and forms the groups.
func (p *Plan) build(ctx context.Context, tbl *table.Table) (err error) {
	if p.options, err = p.requested.withDefaults(tbl); err != nil {
		return fmt.Errorf("plan table: %w", err)
	}
	if usable, err := p.load(ctx, tbl); err != nil || !usable {
		return err
	}

	if where := p.options.Where; where != "" {
		condition, err := Where(where, tbl.Schema(), p.options.Now)
		if err != nil {
			p.skipTable(tbl, fmt.Sprintf("where %q: %v", where, err))
			return nil
		}
		if p.batch == nil { // A batch owns only matching files.
			if p.matching, err = MatchingPaths(ctx, tbl, condition); err != nil {
				return fmt.Errorf("plan snapshot %d: %w", p.SnapshotID, err)
			}
		}
	}

	if err := p.readRanges(ctx, tbl); err != nil {
		return fmt.Errorf("plan snapshot %d: %w", p.SnapshotID, err)
	}
	if err := p.buildGroups(tbl); err != nil {
		return fmt.Errorf("plan snapshot %d: %w", p.SnapshotID, err)
	}
	if err := p.readMetrics(ctx, tbl); err != nil {
		return fmt.Errorf("plan snapshot %d: %w", p.SnapshotID, err)
	}
	return nil
}

// load reads the current snapshot. If the table cannot be rewritten, it sets Reason and returns false.
func (p *Plan) load(ctx context.Context, tbl *table.Table) (usable bool, err error) {
	spec := tbl.Spec()
	p.specID = spec.ID()
	snap := tbl.CurrentSnapshot()
	if snap == nil {
		p.Reason = "the table has no snapshot"
		return false, nil
	}
	p.SnapshotID, p.SequenceNumber = snap.SnapshotID, snap.SequenceNumber
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, snap)
	if err != nil {
		return false, err
	}

	switch {
	case p.batch != nil:
		err = p.loadBatch(ctx, tbl, reader, manifests)
	case p.maxEntries > 0 && countEntries(manifests...) > p.maxEntries:
		err = errTooManyEntries
	default:
		if p.Snapshot, err = loadSnapshot(ctx, tbl, reader, manifests, p.cache); err == nil {
			p.Live = computeTotals(p.Snapshot, p.options)
		}
	}
	if err == nil {
		err = p.findUpsertSpecs(ctx, tbl, reader, manifests)
	}
	if err == nil {
		p.Malformed, err = p.cache.checked.findMalformed(ctx, tbl, manifests)
	}
	if err != nil {
		return false, fmt.Errorf("plan snapshot %d: %w", p.SnapshotID, err)
	}

	p.Unused = p.Snapshot.Unused
	if p.Reason = tableSkipReason(tbl); p.Reason == "" {
		p.sorting, p.Reason = resolveSorting(tbl, p.options)
	}
	if p.Reason != "" {
		p.skipTable(tbl, p.Reason)
	}
	return p.Reason == "", nil
}

// skipTable marks the whole table as skipped. A limitation takes precedence over reason, because
// fixing anything else would not help.
func (p *Plan) skipTable(tbl *table.Table, reason string) {
	limitation, description := TableLimitation(tbl)
	if limitation != "" {
		reason = description
	}

	p.Reason = reason
	p.Skipped = []Skip{{Subject: wholeTable, Reason: reason, Limitation: limitation, Files: p.Live.Files, Bytes: p.Live.Bytes}}
	p.Snapshot, p.Unused, p.Malformed = nil, nil, nil // Skip delete files and manifests too.
}

// IsSmall reports whether a file size is below the plan's minimum.
func (p *Plan) IsSmall(bytes int64) bool { return bytes < p.options.MinFileSize }

func computeTotals(snapshot *Snapshot, o Options) (t Totals) {
	for _, e := range snapshot.Data {
		t.count(e.File, o)
	}
	for _, e := range snapshot.Deletes.All {
		t.count(e.File, o)
	}
	return t
}

func (t *Totals) count(df iceberg.DataFile, o Options) {
	switch size := df.FileSizeBytes(); df.ContentType() {
	case iceberg.EntryContentData:
		t.add(Totals{Files: 1, Bytes: size, Rows: df.Count()})
		if size < o.MinFileSize {
			t.add(Totals{SmallFiles: 1, SmallBytes: size})
		}
	case iceberg.EntryContentPosDeletes:
		t.add(Totals{DeleteFiles: 1, DeletedRows: df.Count()})
	default:
		t.add(Totals{DeleteFiles: 1, EqualityFiles: 1, EqualityRecords: df.Count()})
	}
}

func (t *Totals) add(o Totals) {
	t.Files += o.Files
	t.SmallFiles += o.SmallFiles
	t.DeleteFiles += o.DeleteFiles
	t.Bytes += o.Bytes
	t.Rows += o.Rows
	t.SmallBytes += o.SmallBytes
	t.DeletedRows += o.DeletedRows
	t.EqualityFiles += o.EqualityFiles
	t.EqualityRecords += o.EqualityRecords
}

// ManifestsRead returns the number of manifests read for p and the plans that it derives from.
func (p *Plan) ManifestsRead() int { return int(p.cache.reads.Load()) }

// SkipReason returns why a live data file cannot be rewritten, or "" if it can.
func (p *Plan) SkipReason(tbl *table.Table, e *Entry) (string, error) {
	f, _, err := p.evaluateFile(e)
	if err != nil {
		return "", err
	}
	_, reason := p.fileSkipReason(tbl, f)
	return reason, nil
}

// SortedBy describes the sort order of the outputs. It returns "" if rows keep their input order.
func (p *Plan) SortedBy() string { return p.sorting.String() }

// SortedBy describes the sort order of the outputs. It returns "" if rows keep their input order.
func (g Group) SortedBy() string { return g.Sorting.String() }
