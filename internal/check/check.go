// Package check finds missing and corrupt files in a table, and metadata that contradicts them. It
// only reads, and needs no claim. docs/adr/0023-checks-report-only-confirmed-problems.md explains
// what counts as an error.
//
// Each check is a function from its inputs to findings. A check that only compares metadata takes a tableInfo,
// and a check that reads files takes a source. checkVersion calls the checks of a table, and walk.check those
// of a snapshot. The fixes are added last, because they depend on the whole report.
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

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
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

	Ref           string  // check only this branch or tag; empty means all
	AllSnapshots  bool    // check every snapshot, not only the heads of refs
	ReadData      float64 // fraction of the files to read, chosen at random; 1 reads all
	FindIntact    bool    // search the ancestors of each broken ref for an intact snapshot
	Memory        int64   // bytes; 0 means 1 GiB
	RepointCaveat string  // see catalog.RepointCaveat

	// ForRepair also checks the statistics of all snapshots, because planners fall back to older ones.
	// It also reads the files of manifests with a wrong row count, because an entry may be at fault.
	ForRepair bool
	// OnlyFiles omits the checks that compare entries with each other, whose cost every snapshot would repeat.
	OnlyFiles bool
	// IgnoreCopies makes no finding restorable, so that the fixes are those for a lost file.
	IgnoreCopies bool

	// Progress, if set, is called concurrently with counts of files.
	Progress func(activity string, done, total int)

	// See Metadata.
	metadataOnly bool
	skips        func(iceberg.ManifestFile) bool
}

func (o Options) withDefaults() Options {
	o.Memory = cmp.Or(o.Memory, defaultMemory)
	if o.Progress == nil {
		o.Progress = func(string, int, int) {}
	}
	return o
}

// Table checks a table, which must have been loaded by package catalog. Problems of the table and
// failed requests for its files are findings. An error means that there is no result.
func Table(ctx context.Context, tbl *table.Table, o Options) (Report, error) {
	o = o.withDefaults()
	contents := newContentReader(o) // Shared, so that a new attempt reads only new files.
	for attempt := 1; ; attempt++ {
		rep, newer, err := checkVersion(ctx, tbl, o, contents)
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

// checkVersion returns either a report, or a newer version of the table that must be checked instead.
func checkVersion(ctx context.Context, tbl *table.Table, o Options, contents *contentReader) (rep Report, newer *table.Table, _ error) {
	src, err := newSource(ctx, newTableInfo(tbl), o, contents)
	if err != nil {
		return rep, nil, err
	}
	refs, err := selectRefs(src.info, o.Ref)
	if err != nil {
		return rep, nil, err
	}
	selected := selectSnapshots(src.info, refs, o)
	src.coverage.skipUnselected(len(src.info.snapshots)-len(selected), o.ReadData)

	var background sync.WaitGroup
	var metadata metadataListing
	background.Go(func() { metadata = listMetadata(ctx, src) })
	snapshots := newWalk(src, o)
	found, err := snapshots.checkAll(ctx, selected)
	statistics := checkStatistics(ctx, src, selected, o)
	background.Wait()
	if err != nil {
		return rep, nil, err
	}

	// Expiration commits before it deletes files. A snapshot that the catalog still has now was
	// therefore entitled to all of its files during the check.
	latest, err := o.Reload(ctx)
	if err == nil {
		err = catalog.IdentityOf(tbl).Verify(latest)
	}
	if err != nil {
		return rep, nil, fmt.Errorf("reload table: %w", err)
	}
	retained := history.ByID(latest.Metadata().Snapshots())
	if slices.ContainsFunc(refs, func(r Ref) bool { return retained[r.SnapshotID] == nil && snapshots.verdicts[r.SnapshotID] != Intact }) {
		return rep, latest, nil
	}
	findings := attribute(found, refs, selected, retained)
	if len(findings) < len(found) {
		src.coverage.skip("snapshots that expired during the check")
	}

	findings = append(findings, slices.Concat(stillReferenced(statistics, latest),
		checkPointer(src, metadata, latest), checkLocation(latest), checkSharing(ctx, latest, o, src.coverage))...)
	behindGap := slices.DeleteFunc(slices.Sorted(maps.Keys(snapshots.behindGap)), func(id int64) bool { return retained[id] == nil })
	hasBrokenBranch := slices.ContainsFunc(refs, func(r Ref) bool { return r.IsBranch() && snapshots.verdicts[r.SnapshotID] != Intact })
	if !hasBrokenBranch { // Such a branch needs its history.
		findings = append(findings, checkHistory(ctx, src, latest, behindGap, o)...)
	}
	findings = explainMove(src.files, tbl, findings)
	slices.SortFunc(findings, compareFindings)

	rep = Report{
		Table:            tablename.Of(tbl),
		MetadataLocation: tbl.MetadataLocation(),
		Status:           statusOf(findings),
		Checked:          snapshots.totals,
		Refs:             refs,
		Findings:         findings,
		NotChecked:       src.coverage.omissions(),
		BehindGap:        behindGap,
		repointCaveat:    o.RepointCaveat,
		commands:         textfmt.CommandsOf(ctx),
	}
	rep.findCopies(ctx, src.files, trash.New(src.files, tbl), o)
	rep.Unreadable = unreadableSnapshots(found, rep.Findings, selected, retained)
	rep.Checked.FilesRead = contents.files.Load()
	rep.Checked.BytesRead = contents.bytes.Load()
	for i := range rep.Refs {
		snapshots.judge(ctx, &rep.Refs[i], retained)
	}
	rep.addFixes()
	return rep, nil, nil
}

// selectRefs returns the ref named only, or all refs if only is empty. Main comes first.
func selectRefs(t *tableInfo, only string) ([]Ref, error) {
	selected := []Ref{}
	refs := maps.Collect(t.tbl.Metadata().Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		ref := Ref{Name: name, Type: string(refs[name].SnapshotRefType), SnapshotID: refs[name].SnapshotID}
		switch {
		case only != "" && name != only:
		case t.snapshots[ref.SnapshotID] == nil:
			return nil, fmt.Errorf("ref %q points to the unknown snapshot %d; pass an earlier metadata file to repair --repoint-to", name, ref.SnapshotID)
		case name == table.MainBranch:
			selected = slices.Insert(selected, 0, ref)
		default:
			selected = append(selected, ref)
		}
	}
	if len(selected) == 0 && only != "" && only != table.MainBranch {
		return nil, fmt.Errorf("%q: %w", only, ErrUnknownRef)
	}
	return selected, nil
}

// selectSnapshots returns the snapshots to check, newest first. Neighbors share most manifests.
func selectSnapshots(t *tableInfo, refs []Ref, o Options) []*table.Snapshot {
	chosen := t.snapshots
	if !o.AllSnapshots {
		chosen = map[int64]*table.Snapshot{}
		for _, ref := range refs {
			chosen[ref.SnapshotID] = t.snapshots[ref.SnapshotID]
		}
	}
	return slices.SortedFunc(maps.Values(chosen), func(a, b *table.Snapshot) int {
		return cmp.Or(cmp.Compare(b.SequenceNumber, a.SequenceNumber), cmp.Compare(b.TimestampMs, a.TimestampMs), cmp.Compare(b.SnapshotID, a.SnapshotID))
	})
}

// attribute returns the findings that affect a retained snapshot, with the refs that they affect.
func attribute(found findingSet, refs []Ref, selected []*table.Snapshot, retained map[int64]*table.Snapshot) []Finding {
	heads := map[int64][]string{}
	for _, ref := range refs {
		heads[ref.SnapshotID] = append(heads[ref.SnapshotID], ref.Name)
	}

	out := []Finding{}
	for _, f := range found {
		for i, s := range selected {
			if f.snapshots.Bit(i) == 1 && retained[s.SnapshotID] != nil {
				f.Snapshots++
				f.Refs = append(f.Refs, heads[s.SnapshotID]...)
			}
		}
		if f.Snapshots > 0 {
			out = append(out, f.Finding)
		}
	}
	return out
}

// unreadableSnapshots returns the retained snapshots with a finding that hides some of their files for good.
func unreadableSnapshots(found findingSet, findings []Finding, selected []*table.Snapshot, retained map[int64]*table.Snapshot) (ids []int64) {
	restorable := map[string]bool{}
	for _, f := range findings {
		restorable[f.File] = f.IsRestorable()
	}

	var affected big.Int
	for _, f := range found {
		if f.HidesFiles() && !restorable[f.File] {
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
