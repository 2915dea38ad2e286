package check

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
)

const (
	// listsAhead is the number of manifest lists that are read concurrently.
	listsAhead = 16
	// memoryPerEntry gives the 40 to 72 bytes that are kept for each entry at most three quarters of the memory.
	memoryPerEntry = 96
)

// manifestList holds the manifests of a snapshot, or the reason why they are unknown.
//
// The check does not share the walk over snapshots with package gc. It must continue past corrupt files,
// and must notice a file that a bug in that walk has left out.
type manifestList struct {
	snapshot  *table.Snapshot
	subject   Finding
	manifests []iceberg.ManifestFile
	findings  []Finding
}

// walk checks snapshots one at a time. It reuses the results for the manifests of the previous snapshot.
type walk struct {
	src     *source
	opts    Options
	auditor *manifest.Auditor

	previous        map[string]*manifestResult // by path
	brokenManifests map[string]bool
	verdicts        map[int64]Status
	behindGap       map[int64]bool      // see checkHistoryGap
	lostDeletes     map[int64][]Finding // by head
	totals          Totals
}

func newWalk(src *source, o Options) *walk {
	return &walk{
		src: src, opts: o, auditor: manifest.NewAuditor(src.files, src.info.tbl.Metadata()),
		brokenManifests: map[string]bool{}, verdicts: map[int64]Status{}, behindGap: map[int64]bool{}, lostDeletes: map[int64][]Finding{},
	}
}

func (w *walk) checkAll(ctx context.Context, selected []*table.Snapshot) (findingSet, error) {
	found := findingSet{}
	for i, list := range w.src.readLists(ctx, selected) {
		w.src.coverage.findings.Store(int64(len(found)))
		findings, err := w.check(ctx, list)
		if err != nil {
			return nil, err
		}
		found.add(i, findings)
	}
	return found, nil
}

// check returns the findings of a snapshot and records its verdict.
func (w *walk) check(ctx context.Context, list manifestList) ([]Finding, error) {
	var listed, distinct, fresh []*manifestResult // A list can have a manifest twice.
	byPath := make(map[string]*manifestResult, len(list.manifests))
	for _, m := range list.manifests {
		path := m.FilePath()
		if byPath[path] == nil {
			byPath[path] = w.previous[path]
			if byPath[path] == nil {
				byPath[path] = &manifestResult{ManifestFile: m}
				fresh = append(fresh, byPath[path])
			}
			distinct = append(distinct, byPath[path])
		}
		listed = append(listed, byPath[path])
	}
	w.previous = nil

	// These checks depend only on a manifest, so their results hold in every snapshot that lists it.
	manifests, err := scanManifests(ctx, w.src, fresh, w.opts)
	if err != nil {
		return nil, err
	}
	files, err := checkFiles(ctx, w.src, fresh, w.opts)
	if err != nil {
		return nil, err
	}

	// These compare the manifests with each other and with the list.
	findings := slices.Clone(list.findings)
	if !w.opts.OnlyFiles {
		findings = slices.Concat(findings, findDuplicates(ctx, w.src, listed), findMisplacedDeletes(ctx, w.src, distinct), findOverlappingRowIDs(ctx, w.src, distinct))
	}
	for i, m := range list.manifests {
		findings = append(findings, checkListRecord(w.src.info, m, listed[i])...)
	}
	miscounted := slices.ContainsFunc(findings, func(f Finding) bool { return f.Kind == WrongCounts && f.Severity == Error })
	if len(list.findings) == 0 && !miscounted {
		findings = append(findings, auditList(w.auditor, list)...)
	}

	head := history.Head(w.src.info.tbl)
	for _, m := range distinct {
		if head != nil && *head == list.snapshot.SnapshotID {
			maps.Copy(w.behindGap, m.detached)
		}
		findings = append(findings, checkNextRowID(w.src.info, m)...)
		findings = append(findings, m.findings...)
		if statusOf(m.findings) == Broken {
			w.brokenManifests[m.FilePath()] = true
		}
	}
	if !w.opts.OnlyFiles && !w.opts.metadataOnly && statusOf(findings) == Intact { // Corruption can hide data files.
		lost := checkLostDeletes(ctx, w.src.info, list)
		w.lostDeletes[list.snapshot.SnapshotID] = lost
		findings = append(findings, lost...)
	}
	if err := w.src.coverage.stopReason(); err != nil {
		findings = append(findings, list.subject.unchecked(err))
	} else {
		w.previous = byPath
	}

	w.totals.Snapshots++
	w.totals.Manifests += manifests
	w.totals.Files += files
	w.verdicts[list.snapshot.SnapshotID] = statusOf(findings)
	return findings, nil
}

// judge sets the status and the newest intact snapshot of a ref whose head was checked.
func (w *walk) judge(ctx context.Context, ref *Ref, retained map[int64]*table.Snapshot) {
	ref.Status = w.verdicts[ref.SnapshotID]
	if ref.Status == Intact || (ref.Status == Broken && w.opts.FindIntact) {
		ref.NewestIntact = w.findIntact(ctx, ref.SnapshotID, retained)
	}
	if ref.NewestIntact == nil {
		return
	}

	var child *table.Snapshot
	meta := w.src.info.tbl.Metadata()
	for s := range history.Ancestry(meta, w.src.info.snapshots[ref.SnapshotID]) {
		if s.SnapshotID == ref.NewestIntact.ID {
			ref.mayEndInCommit = child != nil && history.NewCommits(meta).MayContinue(s, child)
			break
		}
		child = s
		ref.laterSnapshots++
	}
}

// findIntact returns head or its newest intact ancestor that ends a commit. It returns nil if there is none, or
// if a newer snapshot could not be checked: a rollback would then discard more than necessary.
func (w *walk) findIntact(ctx context.Context, head int64, retained map[int64]*table.Snapshot) *Snapshot {
	if w.verdicts[head] == Intact {
		return w.src.info.describeSnapshot(head)
	}

	candidates := slices.DeleteFunc(slices.Collect(history.CommittedAncestry(w.src.info.tbl.Metadata(), w.src.info.snapshots[head])), func(s *table.Snapshot) bool {
		isLostIn := func(f Finding) bool { return f.Kind == LostDelete && f.Entries[0].Sequence <= s.SequenceNumber }
		return retained[s.SnapshotID] == nil || w.verdicts[s.SnapshotID] == Broken || slices.ContainsFunc(w.lostDeletes[head], isLostIn)
	})
	for i, list := range w.src.readLists(ctx, candidates) {
		w.opts.Progress("finding an intact snapshot", i, len(candidates))
		id := list.snapshot.SnapshotID
		if slices.ContainsFunc(list.manifests, func(m iceberg.ManifestFile) bool { return w.brokenManifests[m.FilePath()] }) {
			w.verdicts[id] = Broken
			continue
		}

		w.src.coverage.findings.Store(0)
		if _, err := w.check(ctx, list); err != nil || w.verdicts[id] == Incomplete {
			break
		}
		if w.verdicts[id] == Intact {
			return w.src.info.describeSnapshot(id)
		}
	}
	return nil
}
