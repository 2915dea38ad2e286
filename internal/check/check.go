// Package check finds missing and corrupt files in a table, and metadata that contradicts them. It
// only reads, and needs no claim. docs/adr/0023-checks-report-only-confirmed-problems.md explains
// what counts as an error.
package check

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math/big"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/ownership"
	"compactor/internal/store"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

const (
	defaultMemory = 1 << 30
	// maxAttempts limits how often a check starts because the head of a ref expired.
	maxAttempts = 4
	// memoryPerFinding limits the number of findings. It leaves room for printing them.
	memoryPerFinding = 32 << 10
)

// ErrUnknownRef means that the table has no branch or tag named Options.Ref.
var ErrUnknownRef = errors.New("no such branch or tag")

// Options configures a check.
type Options struct {
	// Reload returns the table's latest version from the catalog. It is required.
	Reload func(context.Context) (*table.Table, error)

	// Search, if not nil, looks for other tables of the catalog that use the same files.
	Search func(context.Context, *table.Table) (*ownership.Neighbors, error)

	Ref          string  // check only this branch or tag; empty means all
	AllSnapshots bool    // check every snapshot, not only the heads of refs
	ReadData     float64 // fraction of the files to read, chosen at random; 1 reads all
	FindIntact   bool    // search the ancestors of each broken ref for an intact snapshot
	Memory       int64   // bytes; 0 means 1 GiB
	CanRepoint   bool    // the catalog can repoint a table that loads, so fixes may recommend it

	// ForRepair also checks the statistics of all snapshots, because planners fall back to older ones.
	// It also reads the files of manifests with a wrong row count, because an entry may be at fault.
	ForRepair bool

	// Progress, if set, is called concurrently with counts of files.
	Progress func(activity string, done, total int)
}

// Table checks a table, which must have been loaded by package catalog. Problems of the table and
// failed requests for its files are findings. An error means that there is no result.
func Table(ctx context.Context, tbl *table.Table, o Options) (Report, error) {
	o.Memory = cmp.Or(o.Memory, defaultMemory)
	if o.Progress == nil {
		o.Progress = func(string, int, int) {}
	}

	contents := newContentReader(o) // Shared, so that a new attempt reads only new files.
	for attempt := 1; ; attempt++ {
		c, err := newChecker(ctx, tbl, o, contents)
		if err != nil {
			return Report{}, err
		}
		rep, newer, err := c.run(ctx)
		switch {
		case ctx.Err() != nil:
			return Report{}, context.Cause(ctx)
		case newer == nil:
			return rep, err
		case attempt == maxAttempts:
			return Report{}, fmt.Errorf("snapshots expired during each of %d checks; retain snapshots longer, or check while expiration is paused", attempt)
		}
		tbl = newer
	}
}

// checker checks one version of a table, one snapshot at a time.
type checker struct {
	opts      Options
	tbl       *table.Table
	snapshots map[int64]*table.Snapshot
	refs      []Ref                           // main first
	specs     map[int32]iceberg.PartitionSpec // only the supported specs
	schema    *iceberg.Schema
	columns   fileColumns

	files    *store.FS
	reader   manifest.Reader
	auditor  *manifest.Auditor
	sizes    *sizeIndex
	contents *contentReader

	manifests       map[string]*manifestResult // of the previous snapshot, by path
	brokenManifests map[string]bool
	verdicts        map[int64]Status
	totals          Totals

	// These count toward the limits in checkLimits.
	findings, storeFailures atomic.Int64

	mu         sync.Mutex
	notChecked map[string]bool
}

func newChecker(ctx context.Context, tbl *table.Table, o Options, contents *contentReader) (*checker, error) {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return nil, err
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}

	c := &checker{
		opts: o, tbl: tbl, snapshots: snapshotsByID(tbl), refs: []Ref{}, specs: map[int32]iceberg.PartitionSpec{},
		schema: tbl.Schema(), columns: newFileColumns(tbl), auditor: manifest.NewAuditor(files, tbl.Metadata()),
		files: files, reader: reader, sizes: newSizeIndex(tbl, files, o.Memory), contents: contents,
		brokenManifests: map[string]bool{}, verdicts: map[int64]Status{}, notChecked: map[string]bool{},
	}
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		if manifest.UnwritableReason(tbl.Metadata(), spec) == "" {
			c.specs[int32(spec.ID())] = spec
		}
	}

	refs := maps.Collect(tbl.Metadata().Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := Ref{Name: name, Type: string(refs[name].SnapshotRefType), SnapshotID: refs[name].SnapshotID}
		switch {
		case o.Ref != "" && name != o.Ref:
		case c.snapshots[ref.SnapshotID] == nil:
			return nil, fmt.Errorf("ref %q points to the unknown snapshot %d; register an earlier metadata file", name, ref.SnapshotID)
		case name == table.MainBranch:
			c.refs = slices.Insert(c.refs, 0, ref)
		default:
			c.refs = append(c.refs, ref)
		}
	}
	if len(c.refs) == 0 && o.Ref != "" && o.Ref != table.MainBranch {
		return nil, fmt.Errorf("%q: %w", o.Ref, ErrUnknownRef)
	}
	return c, nil
}

// run returns either a report, or a newer version of the table that must be checked instead.
func (c *checker) run(ctx context.Context) (rep Report, newer *table.Table, err error) {
	rep = Report{Table: tablename.String(c.tbl.Identifier()), MetadataLocation: c.tbl.MetadataLocation(), Refs: c.refs, Findings: []Finding{}}
	selected := c.selectSnapshots()

	var background sync.WaitGroup
	var metadata metadataListing
	background.Go(func() { metadata = c.listMetadata(ctx) })
	found, err := c.checkSnapshots(ctx, selected)
	statistics := c.checkStatistics(ctx, selected)
	background.Wait()
	if err != nil {
		return rep, nil, err
	}

	// Expiration commits before it deletes files. A snapshot that the catalog still has now was
	// therefore entitled to all of its files during the check.
	latest, err := c.opts.Reload(ctx)
	if err == nil {
		err = catalog.IdentityOf(c.tbl).Verify(latest)
	}
	if err != nil {
		return rep, nil, fmt.Errorf("reload table: %w", err)
	}
	retained := snapshotsByID(latest)
	if slices.ContainsFunc(c.refs, func(r Ref) bool { return retained[r.SnapshotID] == nil && c.verdicts[r.SnapshotID] != Intact }) {
		return rep, latest, nil
	}
	rep.Findings = append(rep.Findings, c.attribute(found, selected, retained)...)
	rep.Findings = append(rep.Findings, stillReferenced(statistics, latest)...)
	rep.Findings = append(rep.Findings, c.checkPointer(metadata, latest)...)
	rep.Findings = append(rep.Findings, checkLocation(latest)...)
	rep.Findings = append(rep.Findings, c.checkSharing(ctx, latest)...)
	rep.Findings = c.explainMove(rep.Findings)

	rep.Unreadable, rep.canRepoint = unreadableSnapshots(found, selected, retained), c.opts.CanRepoint
	rep.Status, rep.Checked = statusOf(rep.Findings), c.totals
	rep.Checked.FilesRead, rep.Checked.BytesRead = c.contents.files.Load(), c.contents.bytes.Load()
	rep.NotChecked = slices.Sorted(maps.Keys(c.notChecked))
	for i := range rep.Refs {
		ref := &rep.Refs[i]
		ref.Status = c.verdicts[ref.SnapshotID]
		if ref.Status == Intact || ref.Status == Broken && c.opts.FindIntact {
			ref.NewestIntact = c.findIntact(ctx, ref.SnapshotID, retained)
		}
	}

	slices.SortFunc(rep.Findings, compareFindings)
	for i, f := range rep.Findings {
		rep.Findings[i].Fix = rep.fix(f)
	}
	return rep, nil, nil
}

// selectSnapshots returns the snapshots to check, newest first. Neighbors share most manifests.
func (c *checker) selectSnapshots() []*table.Snapshot {
	chosen := c.snapshots
	if !c.opts.AllSnapshots {
		chosen = map[int64]*table.Snapshot{}
		for _, ref := range c.refs {
			chosen[ref.SnapshotID] = c.snapshots[ref.SnapshotID]
		}
	}

	if others := len(c.snapshots) - len(chosen); others > 0 {
		c.skip(textfmt.Count(others, "other snapshot") + " (use --all-snapshots)")
	}
	if c.opts.ReadData == 0 {
		c.skip("the contents of data, delete and statistics files (use --read-data)")
	} else if c.opts.ReadData < 1 {
		c.skip("the contents of files outside the random subset")
	}

	return slices.SortedFunc(maps.Values(chosen), func(a, b *table.Snapshot) int {
		return cmp.Or(cmp.Compare(b.SequenceNumber, a.SequenceNumber), cmp.Compare(b.TimestampMs, a.TimestampMs), cmp.Compare(b.SnapshotID, a.SnapshotID))
	})
}

// attribute returns the findings that affect a retained snapshot, with the refs that they affect.
func (c *checker) attribute(found findingSet, selected []*table.Snapshot, retained map[int64]*table.Snapshot) (out []Finding) {
	heads := map[int64][]string{}
	for _, ref := range c.refs {
		heads[ref.SnapshotID] = append(heads[ref.SnapshotID], ref.Name)
	}

	for _, f := range found {
		for i, s := range selected {
			if f.snapshots.Bit(i) == 1 && retained[s.SnapshotID] != nil {
				f.Snapshots++
				f.Refs = append(f.Refs, heads[s.SnapshotID]...)
			}
		}
		if f.Snapshots == 0 {
			c.skip("snapshots that expired during the check")
			continue
		}
		out = append(out, f.Finding)
	}
	return out
}

// unreadableSnapshots returns the retained snapshots with a finding that hides some of their files.
func unreadableSnapshots(found findingSet, selected []*table.Snapshot, retained map[int64]*table.Snapshot) (ids []int64) {
	var affected big.Int
	for _, f := range found {
		if f.hidesFiles() {
			affected.Or(&affected, &f.snapshots)
		}
	}
	for i, s := range selected {
		if affected.Bit(i) == 1 && retained[s.SnapshotID] != nil {
			ids = append(ids, s.SnapshotID)
		}
	}
	return ids
}
