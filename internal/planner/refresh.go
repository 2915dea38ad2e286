package planner

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"
)

// RemoveGroups removes finished groups by ID, so that Refresh does not look for their inputs.
func (p *Plan) RemoveGroups(done []Group) {
	finished := make(map[string]bool, len(done))
	for _, g := range done {
		finished[g.ID] = true
	}
	p.Groups = slices.DeleteFunc(slices.Clone(p.Groups), func(g Group) bool { return finished[g.ID] })
	if len(p.Groups) == 0 && p.Reason == "" {
		p.Reason = "every planned group is done"
	}
}

// Refresh returns a plan for the current snapshot of a reloaded table. Groups keep their order and
// IDs, and their deletes are recomputed. New files are ignored.
//
// A group moves to Skipped if one of its files was removed or can no longer be rewritten, or if the
// partition spec or sort order changed. Refresh reuses cached manifests and does not modify p. It
// returns an error if a manifest cannot be read, and can be retried.
func (p *Plan) Refresh(ctx context.Context, tbl *table.Table) (*Plan, error) {
	next := &Plan{requested: p.requested, options: p.options, cache: p.cache, batch: p.batch}
	if usable, err := next.load(ctx, tbl); err != nil || !usable {
		return next, err
	}

	var skipped Skips
	for _, g := range p.Groups {
		if !next.sorting.equal(p.sorting) {
			skipped.addGroup(g, "the table's sort order has changed")
			continue
		}
		if next.specID != p.specID {
			skipped.addGroup(g, "the table's partition spec has changed")
			continue
		}
		if g.oldSpec && next.UpsertsUse(g.SpecID) {
			skipped.addGroup(g, fmt.Sprintf("an upsert job has started to use partition spec %d; the next run rewrites the files within that spec", g.SpecID))
			continue
		}
		bound, reason, err := next.rebind(tbl, g)
		if err != nil {
			return nil, fmt.Errorf("refresh %s: %w", g.Name(), err)
		}
		if reason != "" {
			skipped.addGroup(g, reason)
			continue
		}
		next.Groups = append(next.Groups, bound)
	}

	if err := next.readMetrics(ctx, tbl); err != nil {
		return nil, fmt.Errorf("refresh plan: %w", err)
	}
	next.Skipped = append(append([]Skip(nil), p.Skipped...), skipped...)
	if len(next.Groups) == 0 {
		next.Reason = "no planned group is left"
	}
	return next, nil
}

// rebind rebuilds g from the entries of p's snapshot, or returns a reason to skip it.
func (p *Plan) rebind(tbl *table.Table, g Group) (Group, string, error) {
	files := make([]File, 0, len(g.Files))
	for i, f := range g.Files {
		entry, live := p.Snapshot.ByPath[f.Data.FilePath()]
		if !live || entry.Sequence != f.SequenceNumber || entry.Spec() != g.SpecID {
			return g, fmt.Sprintf("data file %s is no longer live", f.Data.FilePath()), nil
		}
		switch hasRowIDs := entry.File.FirstRowID() != nil; {
		case i == 0:
			g.Lineage = hasRowIDs // Row IDs may have been assigned since planning.
		case hasRowIDs != g.Lineage:
			return g, fmt.Sprintf("data file %s: only some files of its group were assigned row IDs", f.Data.FilePath()), nil
		}

		file, _, err := p.evaluateFile(entry)
		if err != nil {
			return g, "", err
		}
		if _, reason := p.fileSkipReason(tbl, file); reason != "" {
			return g, reason, nil
		}
		file.overlaps = f.overlaps
		files = append(files, file)
	}

	g.Files = files
	return g, p.options.memorySkipReason(tbl, g), nil
}
