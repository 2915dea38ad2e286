package planner

import (
	"fmt"
	"math"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
)

const reasonChanged = "other writers have changed the planned files"

// Refresh continues the groups of p in s, a later snapshot of the table. r is the result of Request.Reapply.
// Groups keep their order and IDs, and their deletes are recomputed. New files are ignored.
//
// A group continues without the files that other writers have removed, and ends if the rest cannot be merged. It
// moves to Skipped if one of its files can no longer be rewritten, or if the partition spec or sort order changed.
// Refresh does not modify p.
func Refresh(tbl *table.Table, r Request, s *snapshot.Snapshot, p *Plan) (*Plan, error) {
	next := newEmptyPlan(tbl, r, s)
	if next.Snapshot == nil {
		return next, nil
	}

	var skipped Skips
	for _, g := range p.Groups {
		lostColumn := false
		if id := g.observedColumn(); id != 0 {
			g.Sorting = sortorder.ByColumn(next.files.schema, id) // Its type may have been promoted.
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

// rebind rebuilds g from the entries of another snapshot that has all of its files, or returns a reason to skip it.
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

// Requeue moves a group to the end of the plan after other writers have invalidated its rewrite. attempted is the
// group as it was rewritten, and p must have been refreshed since. hasNewDeletes reports whether rows of a file were
// deleted by position in between. Requeue reports false if it gives up on the group.
//
// From the second time on, the group also becomes smaller, so no writer can keep a plan from ending.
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
	g.IsRemainder = true
	for i := range n {
		if part, hasWork := g.subgroup(g.Files[i*len(g.Files)/n : (i+1)*len(g.Files)/n]); hasWork {
			part.ID = fmt.Sprintf("%s-%d", g.ID, i+1)
			p.Groups = append(p.Groups, part)
		}
	}
	return true
}

// CountPositionDeletes counts the position delete files and deletion vectors above a sequence number, for each file of g
// that is live in p's snapshot.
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

// without returns g without the files that other writers have changed, and reports whether any work remains.
func (g Group) without(isChanged func(snapshot.File) bool) (Group, bool) {
	if !slices.ContainsFunc(g.Files, isChanged) {
		return g, true
	}
	g.IsRemainder = true
	return g.subgroup(slices.DeleteFunc(slices.Clone(g.Files), isChanged))
}
