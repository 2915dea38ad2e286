package planner

import (
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

// reasonChanged is the Plan.Reason of a plan that has lost all its groups to concurrent commits.
const reasonChanged = "other writers have changed the planned files"

// Refresh returns a plan with the groups of p, brought up to date with s, a later snapshot of the table. r is the
// result of Request.Reapply. Groups keep their order and IDs, and their deletes are recomputed. New files are ignored.
//
// A group continues without the files that other writers have removed, and is dropped if the rest is not worth
// rewriting. It moves to Skipped if one of its files can no longer be rewritten, or if the partition spec or sort order
// changed. Refresh does not modify p.
func Refresh(tbl *table.Table, r Request, s *snapshot.Snapshot, p *Plan) (*Plan, error) {
	next := newEmptyPlan(tbl, r, s)
	if next.Snapshot == nil {
		return next, nil
	}

	var skipped Skips
	for _, g := range p.Groups {
		// Skip the group if its outputs would get an outdated order or spec. Rows must also not leave a spec that an
		// upsert job now uses, because the job's equality deletes would miss them.
		lostColumn := false
		if id := g.observedColumn(); id != nil {
			g.Sorting = sortorder.ByColumn(next.files.schema, *id) // Its type may have been promoted.
			lostColumn = len(g.Sorting.Keys) == 0
		}
		if lostColumn || !r.Sorting.Same(p.Request.Sorting) {
			skipped.addGroup(g, "the table's sort order has changed")
			continue
		}
		if next.specID != p.specID {
			skipped.addGroup(g, "the table's partition spec has changed")
			continue
		}
		if g.oldSpec && s.UpsertsUse(g.SpecID) {
			skipped.addGroup(g, fmt.Sprintf("an upsert job has started to use partition spec %d; the next run rewrites the files within that spec", g.SpecID))
			continue
		}

		// Leave out the files that are gone, or that were added again with another sequence number or spec. Then look
		// up the current deletes of the others.
		g, hasWork := g.without(func(f snapshot.File) bool {
			entry := s.ByPath[f.Data.FilePath()]
			return entry == nil || entry.Sequence != f.SequenceNumber || entry.Spec() != g.SpecID
		})
		if !hasWork {
			continue
		}
		bound, reason, err := rebind(next.files, g)
		if err != nil {
			return nil, fmt.Errorf("refresh %s: %w", g.Name(), err)
		}
		if reason != "" {
			skipped.addGroup(g, reason)
			continue
		}
		next.Groups = append(next.Groups, bound)
	}

	next.Skipped = append(append([]Skip(nil), p.Skipped...), skipped...)
	if len(next.Groups) == 0 {
		next.Reason = reasonChanged
	}
	return next, nil
}

// rebind returns g with the manifest entries and deletes that its files have in the snapshot of v. All files of g must
// be live in that snapshot. The string is a reason to skip the group, or "" if it can still be rewritten.
func rebind(v *evaluator, g Group) (Group, string, error) {
	files := make([]snapshot.File, 0, len(g.Files))
	marks := make(map[string]mark, len(g.Files))
	for i, f := range g.Files {
		entry := v.snapshot.ByPath[f.Data.FilePath()]
		switch hasRowIDs := entry.File.FirstRowID() != nil; {
		case i == 0:
			g.Lineage = hasRowIDs // Row IDs may have been assigned since planning.
		case hasRowIDs != g.Lineage:
			return g, fmt.Sprintf("data file %s: only some files of its group were assigned row IDs", f.Data.FilePath()), nil
		}

		file, m, err := v.evaluate(entry)
		if err != nil {
			return g, "", err
		}
		if _, reason := v.skipReason(file); reason != "" {
			return g, reason, nil
		}
		m.overlaps = g.markOf(f).overlaps
		m.span = g.markOf(f).span
		files = append(files, file)
		marks[entry.Path()] = m
	}

	g.Files = files
	g.marks = marks
	return g, v.options.memorySkipReason(g), nil
}

// Requeue moves a group to the end of the plan for another attempt, after other writers have invalidated its rewrite.
// attempted is the group as it was rewritten, and p must have been refreshed since. hasNewDeletes reports whether rows
// of a file were deleted by position in between. Requeue returns false if it gives up and removes the group, which the
// caller should report as skipped.
//
// From the second time on, the group also loses the changed files and is split into parts, so no writer can keep a plan
// from ending. For example, if 8 of 100 files were changed, the other 92 continue as 1 + √(8 + 1) = 4 groups of 23.
func (p *Plan) Requeue(attempted Group, hasNewDeletes func(snapshot.File) bool) bool {
	i := slices.IndexFunc(p.Groups, func(g Group) bool { return g.ID == attempted.ID })
	if i < 0 {
		return true // The writers have left nothing to merge.
	}
	g := p.Groups[i]
	p.Groups = slices.Delete(slices.Clone(p.Groups), i, i+1)
	p.Reason = reasonChanged

	// Most writers keep changing the same few files. Refresh has removed those and ignores their replacements, so
	// the rest of the group gets another attempt as a whole.
	if !g.wasRequeued {
		g.wasRequeued = true
		p.Groups = append(p.Groups, g)
		return true
	}

	// New position deletes can invalidate a rewrite too, so the files that receive them are left out as well.
	g, hasWork := g.without(hasNewDeletes)
	if !hasWork {
		return true
	}

	// The writers move from file to file. One of n parts has 1/n of the files and takes 1/n of the time, so it
	// meets 1/n² of the changes. A part that fits into max_hold meets none from writers that take the claim.
	changed := len(attempted.Files) - len(g.Files)
	n := max(1, min(1+int(math.Sqrt(float64(changed+1))), len(g.Files)/2))
	if n == 1 && changed == 0 {
		return false
	}
	g = g.AsRemainder()
	for i := range n {
		if part, hasWork := g.subgroup(g.Files[i*len(g.Files)/n : (i+1)*len(g.Files)/n]); hasWork {
			part.ID = fmt.Sprintf("%s-%d", g.ID, i+1)
			p.Groups = append(p.Groups, part)
		}
	}
	return true
}

// CountPositionDeletes returns how many position delete files and deletion vectors with a higher sequence number than
// sequence apply to the files of g in p's snapshot. A delete file counts once for each data file that it applies to.
// Data files that are no longer live are ignored.
func (p *Plan) CountPositionDeletes(g Group, sequence int64) (n int) {
	if p.Snapshot == nil {
		return 0
	}
	for _, f := range g.Files {
		if live := p.Snapshot.ByPath[f.Data.FilePath()]; live != nil {
			applied, _ := p.Snapshot.Deletes.ForFile(live) // An error would have kept the snapshot from loading.
			for _, d := range applied.PositionBased() {
				n += boolToInt(d.Sequence > sequence)
			}
		}
	}
	return n
}

// without returns a copy of g that lacks the files for which isChanged is true. It also reports whether the remaining
// files are worth rewriting.
func (g Group) without(isChanged func(snapshot.File) bool) (Group, bool) {
	if !slices.ContainsFunc(g.Files, isChanged) {
		return g, true
	}
	return g.AsRemainder().subgroup(slices.DeleteFunc(slices.Clone(g.Files), isChanged))
}
