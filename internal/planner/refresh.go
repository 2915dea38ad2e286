package planner

import (
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
)

// Refresh continues the groups of p in s, a later snapshot of the table. r is the result of Request.Reapply.
// Groups keep their order and IDs, and their deletes are recomputed. New files are ignored.
//
// A group moves to Skipped if one of its files was removed or can no longer be rewritten, or if the
// partition spec or sort order changed. Refresh does not modify p.
func Refresh(tbl *table.Table, r Request, s *snapshot.Snapshot, p *Plan) (*Plan, error) {
	next := newEmptyPlan(tbl, r, s)
	if next.Snapshot == nil {
		return next, nil
	}

	var skipped Skips
	for _, g := range p.Groups {
		if !r.Sorting.Same(p.Request.Sorting) {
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
		next.Reason = "no planned group is left"
	}
	return next, nil
}

// rebind rebuilds g from the entries of another snapshot, or returns a reason to skip it.
func rebind(v *evaluator, g Group) (Group, string, error) {
	files := make([]snapshot.File, 0, len(g.Files))
	marks := make(map[string]mark, len(g.Files))
	for i, f := range g.Files {
		entry, live := v.snapshot.ByPath[f.Data.FilePath()]
		if !live || entry.Sequence != f.SequenceNumber || entry.Spec() != g.SpecID {
			return g, fmt.Sprintf("data file %s is no longer live", f.Data.FilePath()), nil
		}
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
		files = append(files, file)
		marks[entry.Path()] = m
	}

	g.Files = files
	g.marks = marks
	return g, v.options.memorySkipReason(g), nil
}
