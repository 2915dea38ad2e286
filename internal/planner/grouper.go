package planner

import (
	"cmp"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/textfmt"
)

// grouper forms the groups of a plan: it collects the files to rewrite by partition, packs them into groups of limited
// size, and orders the groups.
type grouper struct {
	tbl      *table.Table
	plan     *Plan
	options  Options
	overlaps overlapSelector
	// coarseSpecs is true for the ID of each previous partition spec whose partitions the current spec would split,
	// such as day(ts) before hour(ts). The files of such a spec are compacted within it.
	coarseSpecs map[int]bool
}

func newGrouper(tbl *table.Table, p *Plan) *grouper {
	r := p.Request
	out := &grouper{tbl: tbl, plan: p, options: r.Options, overlaps: overlapSelector{options: r.Options, sorting: r.Sorting}}

	// In Iceberg, a new spec applies only to new writes. Old partitions are split only if the user asks for that.
	if !r.Options.RewriteAll {
		out.coarseSpecs = make(map[int]bool)
		for _, spec := range tbl.Metadata().PartitionSpecs() {
			out.coarseSpecs[spec.ID()] = spec.ID() != p.specID && partition.Divides(spec, tbl.Spec(), tbl.Schema())
		}
	}
	return out
}

// run fills in g.plan from its snapshot: the groups, the skipped files, the notes and, if there are no groups, the
// reason.
func (g *grouper) run() error {
	p := g.plan
	var skipped Skips
	partitions, err := g.collectCandidates(&skipped)
	if err != nil {
		return err
	}

	for _, group := range partitions {
		if p.Snapshot.UpsertsUse(group.SpecID) {
			g.noteUpsertSpec(group.SpecID)
		}
	}

	// Leave out the partitions that writers are still writing to. A sweep cannot wait for them, because the writes may
	// never end.
	active := 0
	partitions = slices.DeleteFunc(partitions, func(group *Group) bool {
		skip := g.isActive(group)
		active += boolToInt(skip)
		if small := group.countSmall(); skip && small >= max(2, g.options.MinInputFiles) {
			p.ActiveFiles += small
		}
		return skip && !group.keepOnlySwept()
	})

	// Pack each partition's candidates into groups. Each group must justify a rewrite by itself, and fit in memory.
	mostCandidates := 0
	for _, all := range partitions {
		mostCandidates = max(mostCandidates, len(all.Files)+all.heldBack.Files)
		runs, memoryBound := all.packPartition()
		before := len(p.Groups)
		for _, files := range runs {
			group, worthwhile := all.subgroup(files)
			if !worthwhile {
				continue
			}
			if reason := cmp.Or(g.droppedColumnReason(group), g.options.memorySkipReason(group)); reason != "" {
				skipped.addGroup(group, reason)
				continue
			}
			p.Groups = append(p.Groups, group.withinTempSpace()...)
		}

		if groups := len(p.Groups) - before; groups > 1 && len(p.Request.Sorting.Keys) > 0 {
			p.SplitSort.add(groups, memoryBound)
		}
	}

	// Order the groups, and explain the result. Options.MaxFiles may remove groups, even all of them.
	found := len(p.Groups)
	g.orderGroups()
	p.Skipped = skipped
	if !g.options.RewriteAll && slices.ContainsFunc(p.Groups, Group.hasAgedDeletes) {
		p.Notes = append(p.Notes, agedDeletesNote)
	}
	if len(p.Groups) == 0 {
		p.Reason = g.emptyReason(mostCandidates, active)
		if found > 0 {
			p.Reason = fmt.Sprintf("no group is worth rewriting within the limit of %s (compact --max-files-to-rewrite)", textfmt.Count(g.options.MaxFiles, "data file"))
		}
	}
	return nil
}

// collectCandidates returns the files to rewrite as preliminary groups of unlimited size, usually one per partition, in
// a deterministic order. The caller packs them into the final groups. Files that should be rewritten but cannot are
// added to skipped.
//
// A preliminary group has no files if the tiers hold back all of them.
func (g *grouper) collectCandidates(skipped *Skips) ([]*Group, error) {
	p, options := g.plan, g.options // A pointer into the grouper would keep the plan in memory.
	schema := g.tbl.Schema()
	specs := p.files.specs
	type groupKey struct {
		spec       int
		key        string
		lineage    bool
		generation generationClass
	}
	groups := make(map[groupKey]*Group)
	others := make(map[*Group][]snapshot.File) // candidates only if they overlap
	var out []*Group

	// Evaluate each file, and assign it to the files that it may be merged with. A borrowed file is loaded only for
	// reference, and this plan must not rewrite it.
	for _, e := range p.Snapshot.Data {
		if e.Borrowed {
			continue
		}
		f, m, err := p.files.evaluate(e)
		if err != nil {
			return nil, err
		}
		selected := p.files.isCandidate(e, m)
		keepsSpec := p.Snapshot.UpsertsUse(e.Spec()) || g.coarseSpecs[e.Spec()]
		oldSpec := e.Spec() != p.specID && !keepsSpec
		hasOrder := len(p.Request.Sorting.Keys) > 0 || (isOutput(e) && p.Request.Observed[e.Scope()] != nil)
		overlaps := !selected && g.options.MaxOverlap > 0 && hasOrder && !oldSpec
		if (!selected && !overlaps) || !p.Snapshot.Matches(e) {
			continue
		}
		limitation, reason := p.files.skipReason(f)
		if reason == "" && selected {
			reason = g.options.fileMemorySkipReason(f)
		}
		if reason != "" {
			if selected {
				skipped.addFile(f.Data, limitation, reason)
			}
			continue
		}

		// Files that move to the current spec are repartitioned, so they share a group across their old partitions.
		id := groupKey{spec: e.Spec(), lineage: f.FirstRowID != nil, generation: generationClassOf(e, p.Live)}
		if !oldSpec {
			id.key = e.PartitionKey
		}
		group := groups[id]
		if group == nil {
			group = &Group{
				SpecID: id.spec, Lineage: id.lineage, Sorting: p.Request.Sorting, key: id.key, oldSpec: oldSpec, keepsSpec: keepsSpec,
				options: &options, marks: make(map[string]mark),
			}
			if !oldSpec {
				group.Partition = partition.Name(specs[e.Spec()].PartitionSpec, schema, e.File)
			}
			groups[id] = group
			out = append(out, group)
		}
		if len(e.Ranges) > 0 {
			m.span = e.Ranges[0]
		}
		group.marks[e.Path()] = m
		if overlaps {
			others[group] = append(others[group], f)
		} else {
			group.Files = append(group.Files, f)
		}
	}

	// Hold back the candidates that are too large for their tier. Then add the files that overlap too many others,
	// which depends on the candidates that remain.
	partitions := sync.OnceValue(p.Snapshot.ByPartition)
	for _, group := range slices.Clone(out) {
		p.HeldBack.Add(group.holdBackLargeFiles(p.files.addedAt))

		var separate *Group
		if len(group.Sorting.Keys) > 0 {
			separate = g.overlaps.addTo(group, others[group])
		} else if len(group.Files) > 0 && !group.oldSpec {
			scope := group.Files[0].Entry.Scope()
			if id := p.Request.Observed[scope]; id != nil {
				group.Sorting = sortorder.ByColumn(schema, *id)
			}
			if len(group.Sorting.Keys) > 0 {
				separate = g.followObservedOrder(group, partitions()[scope], others[group])
			}
		}
		if separate != nil {
			out = append(out, separate)
		}
	}

	for _, group := range out {
		group.sortFiles(p.files.compareCommits)
	}
	return slices.DeleteFunc(out, func(group *Group) bool { return len(group.Files)+group.heldBack.Files == 0 }), nil
}

// isActive reports whether group must be left alone because its partition was written to within
// Options.MinPartitionIdle. It is false if the partition has reached Options.ActivePartitionThreshold small files.
func (g *grouper) isActive(group *Group) bool {
	var entries []*snapshot.Entry
	for _, f := range group.Files {
		entries = append(entries, f.Entry)
	}
	threshold := g.options.ActivePartitionThreshold
	return g.plan.files.wasWrittenRecently(g.tbl, entries) && (threshold == 0 || group.countSmall()+group.heldBack.Files < threshold)
}

// orderGroups sorts the plan's groups into execution order, and assigns their IDs. It shortens or removes groups so
// that together they have at most Options.MaxFiles files.
func (g *grouper) orderGroups() {
	p := g.plan
	slices.SortStableFunc(p.Groups, func(a, b Group) int {
		var primary int
		switch g.options.JobOrder {
		case OrderBytesAsc:
			primary = cmp.Compare(a.Bytes, b.Bytes)
		case OrderBytesDesc:
			primary = cmp.Compare(b.Bytes, a.Bytes)
		case OrderFilesAsc:
			primary = cmp.Compare(len(a.Files), len(b.Files))
		case OrderFilesDesc:
			primary = cmp.Compare(len(b.Files), len(a.Files))
		}
		return cmp.Or(primary,
			cmp.Compare(b.SmallFiles, a.SmallFiles), cmp.Compare(b.Bytes, a.Bytes),
			cmp.Compare(a.SpecID, b.SpecID), cmp.Compare(a.Partition, b.Partition),
			cmp.Compare(a.key, b.key), cmp.Compare(a.Files[0].Data.FilePath(), b.Files[0].Data.FilePath()))
	})

	// Of a group that exceeds the remaining limit, keep the first part that fits and is still worth rewriting.
	if remaining := g.options.MaxFiles; remaining > 0 {
		var kept []Group
		for _, group := range p.Groups {
			if remaining == 0 {
				break
			}
			for files := range slices.Chunk(group.Files, remaining) {
				if group, worthwhile := group.subgroup(files); worthwhile {
					kept = append(kept, group)
					remaining -= len(group.Files)
					break
				}
			}
		}
		p.Groups = kept
	}

	for i := range p.Groups {
		p.Groups[i].ID = fmt.Sprintf("group-%04d", p.Request.EarlierGroups+1+i)
	}
}

// noteUpsertSpec adds a note to the plan, which explains that files stay in a previous partition spec because an upsert
// job still writes with it. Each spec gets only one note.
func (g *grouper) noteUpsertSpec(specID int) {
	p := g.plan
	last := p.Snapshot.LastUpsert(specID)
	note := fmt.Sprintf("files stay in partition spec %d, because the equality deletes of a running upsert job would miss them in spec %d; "+
		"this ends when the job uses the new spec, or by %s if it commits nothing more; if the job has stopped, run compact with --stream-max-age 0s",
		specID, p.specID, textfmt.Time(last.Add(g.options.StreamMaxAge)))
	if !slices.Contains(p.Notes, note) {
		p.Notes = append(p.Notes, note)
	}
}

// droppedColumnReason returns a reason to skip group if its rows must stay in a previous partition spec, but a source
// column of that spec has been dropped. Otherwise it returns "".
func (g *grouper) droppedColumnReason(group Group) string {
	switch {
	case !group.keepsSpec || !lacksSourceColumn(g.plan.files.specs[group.SpecID].PartitionSpec, g.tbl.Schema()):
		return ""
	case g.plan.Snapshot.UpsertsUse(group.SpecID):
		return fmt.Sprintf("an upsert job still uses partition spec %d, whose source column was dropped; if the job has stopped, run compact with --stream-max-age 0s", group.SpecID)
	default:
		return fmt.Sprintf("a source column of partition spec %d was dropped, and the current spec would divide its partitions; "+
			"to move the files anyway, run compact with --rewrite-all", group.SpecID)
	}
}

// lacksSourceColumn reports whether a column that spec partitions by has been dropped.
func lacksSourceColumn(spec iceberg.PartitionSpec, schema *iceberg.Schema) bool {
	for _, field := range spec.Fields() {
		if _, found := schema.FindFieldByID(field.SourceID()); !found {
			return true
		}
	}
	return false
}
