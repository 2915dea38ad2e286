package repair

import (
	"cmp"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/result"
)

// removal says why a repair removes a manifest entry, in the words that the report shows as the fix. The empty value,
// kept, means that the entry stays.
type removal string

// The reasons for which a repair removes a manifest entry, each worded as the fix in the report. With kept, it stays.
const (
	kept             removal = ""
	removedMissing   removal = "remove the file from the table"
	removedDuplicate removal = "keep one entry"
	removedDangling  removal = "remove the deletes together with their data file"
	removedOutput    removal = "put back the inputs of the compaction that wrote the file"
	removedMerged    removal = "merge the deletion vectors"
)

// plan describes what a repair changes in one version of a table. The embedded result.Repair is the report for the
// operator, and the other fields say what the commit has to write.
type plan struct {
	result.Repair

	// Statistics holds the paths of the statistics files to remove from the table.
	Statistics []string

	planner  *planner
	tbl      *table.Table
	head     *snapshot               // the current snapshot of tbl, whose entries carry the planned changes
	putBack  *putBack                // how compactions whose outputs are missing can be undone
	added    []iceberg.ManifestEntry // the inputs of those compactions that return to the table
	dropped  []iceberg.ManifestFile  // the missing manifests whose live entries are lost
	rewrite  map[int]bool            // the manifests to rewrite, by index in head.manifests
	merges   [][]*entry              // each holds the deletion vectors of one data file, oldest first
	accepted []int64                 // the snapshots whose lost deletes are accepted
	fixed    []check.Finding         // the findings behind Fixes

	// The files that the previous commit attempt wrote, which may be reused, and those of this plan's attempt.
	previous, current attempt
}

// decide fills in the plan from the findings of package check. It chooses the manifest entries to correct, remove or
// add again, reports each finding as fixed or as remaining, and sets the operation of the new snapshot. It does no I/O.
func (p *plan) decide() {
	// Note on each entry what the check found, and collect its corrections.
	for _, f := range p.planner.findings {
		for _, e := range p.head.entriesOf(f) {
			e.missing = e.missing || f.Kind == check.Missing
			e.unreadable = e.unreadable || e.missing || f.Kind == check.Corrupt || f.Kind == check.Unchecked
			if f.Repairable && e.correction.add(f) {
				e.sequence = max(e.sequence, e.correction.sequence)
				p.rewrite[e.place.manifest] = true
			}
		}
	}

	// Remove entries. Each stage sees only the entries that the earlier stages kept. Undoing compactions comes first,
	// so that a missing output is replaced by its inputs rather than dropped with its rows. Duplicate delete files go
	// before duplicate data files, because the equality deletes that stay decide which entry of a data file must stay.
	p.putInputsBack()
	p.dropManifests()
	p.dropMissing()
	if p.planner.opts.DropDuplicateFiles {
		p.forEachGroup(check.Duplicate, check.DeleteFile, p.dropDuplicates)
		p.forEachGroup(check.Duplicate, check.DataFile, p.dropDuplicates)
	}
	p.forEachGroup(check.MultipleVectors, check.DataFile, p.mergeVectors)

	// Report each finding as fixed or as remaining.
	for _, f := range p.planner.findings {
		switch action, applies := p.resolve(f); {
		case !applies:
		case action == "":
			p.Remaining = append(p.Remaining, newProblem(f, p.planner.advice(f)))
		default:
			p.Fixes = append(p.Fixes, newProblem(f, action))
			p.fixed = append(p.fixed, f)
		}
	}

	// Choose the operation by the effect on rows: deleted rows may return, rows disappear, or nothing changes. If no
	// case applies, the repair needs no snapshot.
	switch {
	case p.DeletesDropped > 0:
		p.Operation = string(table.OpOverwrite)
	case p.MissingRows+p.DuplicateRows > 0, len(p.dropped) > 0:
		p.Operation = string(table.OpDelete)
	case len(p.rewrite) > 0, len(p.head.missing) > 0, len(p.accepted) > 0:
		p.Operation = string(table.OpReplace)
	}
}

// remove plans the removal of the manifest entry e from the table, for the reason why. If that changes query results,
// it adds the rows or delete records of e to the counts in the report. If e is already removed, the first reason
// stands.
func (p *plan) remove(e *entry, why removal) {
	if e.removal != kept {
		return
	}
	e.removal = why
	p.rewrite[e.place.manifest] = true

	switch rows := e.correction.apply(e.file).Count(); {
	case why == removedOutput:
	case isData(e) && why == removedMissing:
		p.MissingRows += rows
	case isData(e):
		p.DuplicateRows += rows
	case isEquality(e):
		p.head.equality[e.sequence]--
		p.DeletesDropped += rows
	case why == removedMissing:
		p.DeletesDropped += rows
	}
}

func isData(e *entry) bool     { return e.file.ContentType() == iceberg.EntryContentData }
func isEquality(e *entry) bool { return e.file.ContentType() == iceberg.EntryContentEqDeletes }

// dropMissing removes the entries of missing data files and of missing delete files, each only if the operator has
// permitted it. Position deletes whose entry names a dropped data file as their only target are removed with that file.
func (p *plan) dropMissing() {
	for _, e := range p.head.entries {
		if e.missing && isData(e) && p.planner.opts.DropMissingFiles {
			p.remove(e, removedMissing)
			for _, deletes := range p.head.byTarget[e.file.FilePath()] {
				p.remove(deletes, removedDangling)
			}
		}
	}
	for _, e := range p.head.entries {
		if e.missing && !isData(e) && p.planner.opts.DropMissingDeleteFiles {
			p.remove(e, removedMissing)
		}
	}
}

// groupOf returns the entries that list the same file as e, oldest first. For a deletion vector, it returns the entries
// of all vectors of the same data file. Entries that the plan removes are omitted, so more than one result means that
// the file would still be listed twice, or still have several vectors.
func (p *plan) groupOf(e *entry) []*entry {
	group := slices.DeleteFunc(slices.Clone(p.head.byIdentity[check.IdentityOf(e.file)]), func(e *entry) bool { return e.removal != kept })

	// Format version 1 has no sequence numbers, but writers list new manifests first.
	slices.SortStableFunc(group, func(a, b *entry) int {
		return cmp.Or(cmp.Compare(a.sequence, b.sequence), cmp.Compare(b.place.manifest, a.place.manifest))
	})
	return group
}

// forEachGroup calls fix for each file that is listed more than once, or that has several deletion vectors, according
// to the findings of the given kind and file type. fix gets those of the competing manifest entries that the plan has
// not removed yet, oldest first. It is not called if only one is left.
func (p *plan) forEachGroup(kind check.Kind, fileType check.FileType, fix func(group []*entry)) {
	for _, f := range p.planner.findings {
		if f.Kind != kind || f.FileType != fileType {
			continue
		}
		for _, e := range p.head.entriesOf(f) {
			if group := p.groupOf(e); len(group) > 1 {
				fix(group)
			}
		}
	}
}

// dropDuplicates removes all but one of the entries that list the same file. group has those entries, oldest first.
// Normally the oldest entry stays, as if the file had been committed once. There are three exceptions:
//
//   - A position delete file keeps its newest entry, which applies to every entry of its data files.
//   - A data file of an upsert that was committed twice keeps the later entry, if the equality deletes of the later
//     commit stay. They delete the rows of all older entries, so keeping the oldest entry would lose the rows.
//   - If the entries spell the file's path differently, all of them stay.
func (p *plan) dropDuplicates(group []*entry) {
	keep := group[0]
	if slices.ContainsFunc(group, func(e *entry) bool { return e.file.FilePath() != keep.file.FilePath() }) {
		return // Another engine's expiration would delete the live file by its dropped spelling.
	}

	for _, e := range group {
		isUpsert := isData(e) && p.head.equality[e.sequence] > 0
		if e.sequence > keep.sequence && (isUpsert || e.file.ContentType() == iceberg.EntryContentPosDeletes) {
			keep = e
		}
	}

	for _, e := range group {
		if e != keep {
			p.remove(e, removedDuplicate)
		}
	}
	if isData(keep) && keep.sequence > group[0].sequence {
		// Make the position deletes of a data file's oldest entry apply to the entry that stays. With a lower sequence
		// number than their data file, Iceberg Java ignores them or, for a deletion vector, fails. They name their rows
		// by path, so a higher number affects no other file.
		for _, e := range slices.Concat(p.head.byTarget[keep.file.FilePath()], p.head.byTarget[""]) {
			if e.file.ContentType() == iceberg.EntryContentPosDeletes && e.sequence >= group[0].sequence && e.sequence < keep.sequence {
				e.sequence = keep.sequence
				p.rewrite[e.place.manifest] = true
			}
		}
	}
}

// mergeVectors plans to replace several deletion vectors of one data file, which are in group, with their union. It
// does nothing if one of them is missing, corrupt or unchecked, because the union could then lack deletes.
func (p *plan) mergeVectors(group []*entry) {
	if slices.ContainsFunc(group, func(e *entry) bool { return e.unreadable }) {
		return
	}
	p.merges = append(p.merges, group)
	for _, e := range group {
		p.remove(e, removedMerged)
	}
}

// resolve returns the text with which the report describes the fix of the finding f, or "" if the plan does not fix f.
// applies is false if another writer has removed the problem since it was found; the report then omits f.
//
// The changes to manifest entries must already be planned. resolve itself plans the other fixes: accepting a lost
// delete as Drops.AcceptLostDeletes permits, removing statistics and rewriting a faulty manifest.
func (p *plan) resolve(f check.Finding) (action string, applies bool) {
	switch {
	case f.Kind == check.LostDelete && p.planner.opts.AcceptLostDeletes:
		p.accepted = append(p.accepted, f.AddedBy.ID)
		return "stop reporting the lost delete", true
	case f.Kind == check.LostDelete:
		return "", true
	case len(f.Entries) > 0:
		return p.resolveEntries(f)
	case !f.Repairable:
		return "", true
	case isMissingManifest(f):
		return p.resolveManifest(f.File)
	case f.FileType == check.StatisticsFile:
		p.Statistics = append(p.Statistics, f.File)
		return "remove the statistics; compactor statistics computes new ones", len(removeStatistics(p.tbl, f.File)) > 0
	default:
		for _, i := range p.head.indexes[f.File] {
			p.rewrite[i] = true
		}
		return "rewrite the manifest", len(p.head.indexes[f.File]) > 0
	}
}

// resolveEntries returns the text with which the report describes the fix of f, a finding about manifest entries, or ""
// if the plan does not fix f. applies is false if another writer has removed the problem since it was found.
func (p *plan) resolveEntries(f check.Finding) (action string, applies bool) {
	entries := p.head.entriesOf(f)
	removed := slices.DeleteFunc(slices.Clone(entries), func(e *entry) bool { return e.removal == kept })
	isRepetition := f.Kind == check.Duplicate || f.Kind == check.MultipleVectors

	switch {
	case isRepetition && slices.ContainsFunc(entries, func(e *entry) bool { return len(p.groupOf(e)) > 1 }):
		return "", true
	case len(entries) == 0, isRepetition && len(removed) == 0:
		return "", false
	case isRepetition, len(removed) == len(entries):
		return string(removed[0].removal), true
	case f.Kind == check.OverlappingRowIDs:
		return "assign new row IDs", true
	case f.Repairable && f.Kind != check.Missing:
		return "correct the entry", true
	default:
		return "", true
	}
}

// removeStatistics returns the updates that detach the statistics files with the given paths from every snapshot of
// tbl. It returns none if tbl references none of the files.
func removeStatistics(tbl *table.Table, paths ...string) (updates []table.Update) {
	for file := range tbl.Metadata().Statistics() {
		if slices.Contains(paths, file.StatisticsPath) {
			updates = append(updates, table.NewRemoveStatisticsUpdate(file.SnapshotID))
		}
	}
	for file := range tbl.Metadata().PartitionStatistics() {
		if slices.Contains(paths, file.StatisticsPath) {
			updates = append(updates, table.NewRemovePartitionStatisticsUpdate(file.SnapshotID))
		}
	}
	return updates
}
