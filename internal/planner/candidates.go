package planner

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/manifest"
)

// buildGroups sets Groups, Skipped and Reason from the loaded snapshot.
func (p *Plan) buildGroups(tbl *table.Table) error {
	var skipped Skips
	partitions, err := p.collectCandidates(tbl, &skipped)
	if err != nil {
		return err
	}

	for _, g := range partitions {
		if g.keepsSpec {
			p.noteUpsertSpec(g.SpecID)
		}
	}

	active := 0
	partitions = slices.DeleteFunc(partitions, func(g *Group) bool {
		skip := p.isActive(tbl, g)
		active += boolToInt(skip)
		return skip
	})

	candidates := 0
	for _, partition := range partitions {
		candidates += len(partition.Files)
		runs, memoryBound := p.packPartition(tbl, *partition)
		before := len(p.Groups)
		for _, files := range runs {
			g, worthwhile := p.subgroup(partition, files)
			if !worthwhile {
				continue
			}
			if reason := p.options.memorySkipReason(tbl, g); reason != "" {
				skipped.addGroup(g, reason)
				continue
			}
			p.Groups = append(p.Groups, g)
		}

		if groups := len(p.Groups) - before; groups > 1 && len(p.sorting.Keys) > 0 {
			p.SplitSort.add(groups, memoryBound)
		}
	}

	found := len(p.Groups)
	p.orderGroups()
	p.Skipped = skipped
	if len(p.Groups) == 0 {
		p.Reason = p.emptyReason(tbl, candidates, active)
		if found > 0 {
			p.Reason = fmt.Sprintf("no group is worth rewriting within the limit of %s (--max-files-to-rewrite)", english.Plural(p.options.MaxFiles, "data file", ""))
		}
	}
	return nil
}

func boolToInt(b bool) int {
	if b {
		return 1
	}
	return 0
}

// collectCandidates returns the candidate files in a deterministic order, with one group for each
// set of files that may be rewritten together.
func (p *Plan) collectCandidates(tbl *table.Table, skipped *Skips) ([]*Group, error) {
	options := p.options // A pointer into the plan would keep all of it in memory.
	schema, specs := tbl.Schema(), manifest.NewSpecs(tbl.Metadata())
	type groupKey struct {
		partitionID
		lineage bool
	}
	groups := make(map[groupKey]*Group)
	others := make(map[*Group][]File) // candidates only if they overlap
	var out []*Group
	for _, e := range p.Snapshot.Data {
		if e.borrowed {
			continue
		}
		f, selected, err := p.evaluateFile(e)
		if err != nil {
			return nil, err
		}
		keepsSpec := p.UpsertsUse(e.Spec())
		oldSpec := e.Spec() != p.specID && !keepsSpec
		overlaps := !selected && p.options.MaxOverlap > 0 && len(p.sorting.Keys) > 0 && !oldSpec
		if !selected && !overlaps || p.matching != nil && !p.matching[e.Path()] {
			continue
		}
		limitation, reason := p.fileSkipReason(tbl, f)
		if reason == "" && keepsSpec && lacksSourceColumn(specs[e.Spec()].PartitionSpec, schema) {
			reason = fmt.Sprintf("an upsert job still uses partition spec %d, whose source column was dropped; if the job has stopped, run compact with --stream-max-age 0s", e.Spec())
		}
		if reason != "" {
			if selected {
				skipped.addFile(f.Data, limitation, reason)
			}
			continue
		}

		id := groupKey{partitionID{spec: e.Spec()}, f.FirstRowID != nil}
		if !oldSpec {
			id.key = e.key
		}
		g := groups[id]
		if g == nil {
			g = &Group{SpecID: id.spec, Lineage: id.lineage, Sorting: p.sorting, key: id.key, oldSpec: oldSpec, keepsSpec: keepsSpec, options: &options}
			if !oldSpec {
				g.Partition = PartitionName(specs[e.Spec()].PartitionSpec, schema, e.File)
			}
			groups[id] = g
			out = append(out, g)
		}
		if overlaps {
			others[g] = append(others[g], f)
		} else {
			g.Files = append(g.Files, f)
		}
	}

	for _, g := range slices.Clone(out) {
		if separate := p.addOverlapping(tbl, g, others[g]); separate != nil {
			out = append(out, separate)
		}
	}

	for _, g := range out {
		byValue := g.mergesOverlap()
		slices.SortFunc(g.Files, func(x, y File) int {
			byKey := cmp.Compare(x.Entry.key, y.Entry.key) // Keep each partition of a previous spec together.
			if byValue {                                   // Order by value, so that splitting the group by size gives distinct ranges.
				byKey = cmp.Compare(x.Entry.ranges[0].Low, y.Entry.ranges[0].Low)
			}
			return cmp.Or(byKey, cmp.Compare(x.SequenceNumber, y.SequenceNumber), cmp.Compare(x.Data.FilePath(), y.Data.FilePath()))
		})
	}
	return slices.DeleteFunc(out, func(g *Group) bool { return len(g.Files) == 0 }), nil
}

// evaluateFile classifies a data file and reports whether it is a candidate.
func (p *Plan) evaluateFile(e *Entry) (f File, selected bool, err error) {
	applied, err := p.Snapshot.Deletes.ForFile(e)
	if err != nil {
		return f, false, err
	}

	o, size := p.options, e.File.FileSizeBytes()
	deleted := applied.deletedRows(p.Snapshot.ByPath)
	deleteRatio := Ratio(deleted, e.File.Count())
	f = File{
		Data: e.File, SequenceNumber: e.Sequence, FirstRowID: e.File.FirstRowID(), Entry: e, Applied: applied,
		liveBytes: size - int64(float64(size)*deleteRatio), small: size < o.MinFileSize, large: o.isOversized(e.File),
	}

	tooMany := o.DeleteFileThreshold > 0 && applied.fileCount() >= o.DeleteFileThreshold
	backlog := o.exceedsDefaultLimit(len(applied.Positional), size) || len(applied.Equality) > 0 && p.hasEqualityBacklog(e)
	f.tooManyDeletes = tooMany || backlog || deleted > 0 && deleteRatio >= o.DeleteRatioThreshold
	return f, o.RewriteAll || f.small || f.large || f.tooManyDeletes, nil
}

// isOversized reports whether a file is above the maximum size and can be split. A single row cannot.
func (o Options) isOversized(df iceberg.DataFile) bool {
	return df.FileSizeBytes() > o.MaxFileSize && df.Count() > 1
}

// pack splits the files, in order, into runs of at most limit bytes. The runs are balanced to avoid
// a small remainder: 1.4 times the limit gives two runs of 0.7. A larger file gets its own run.
func (g Group) pack(limit int64) (runs [][]File) {
	total := dataBytes(g.Files)
	bins := max(1, (total+limit-1)/limit)
	even := (total + bins - 1) / bins
	from, size := 0, int64(0)
	for i, f := range g.Files {
		bytes := f.Data.FileSizeBytes()
		if i > from && (size+bytes > limit || size+bytes/2 >= even && size > 0) {
			runs, from, size = append(runs, g.Files[from:i:i]), i, 0
		}
		size += bytes
	}
	return append(runs, g.Files[from:])
}

// mergesOverlap reports whether the group is rewritten because its files overlap.
func (g Group) mergesOverlap() bool {
	return g.options.RewriteAll && len(g.Sorting.Keys) > 0 || slices.ContainsFunc(g.Files, func(f File) bool { return f.overlaps })
}

// WithFiles returns a copy of g with the given files, and reports whether they justify a rewrite.
func (g Group) WithFiles(files []File) (Group, bool) {
	g.Files = files
	reason := g.evaluate()
	if reason != "" {
		g.Reason = reason
	}
	return g, reason != ""
}

// evaluate computes the group's totals. It returns the reason to rewrite it, or "" if there is none.
func (g *Group) evaluate() string {
	var live int64
	small, large, tooManyDeletes, overlaps := 0, 0, 0, 0
	g.Bytes, g.Rows = 0, 0
	for _, f := range g.Files {
		g.Bytes += f.Data.FileSizeBytes()
		g.Rows += f.Data.Count()
		live += f.liveBytes
		small += boolToInt(f.small)
		large += boolToInt(f.large)
		tooManyDeletes += boolToInt(f.tooManyDeletes)
		overlaps += boolToInt(f.overlaps)
	}

	files := len(g.Files)
	g.SmallFiles, g.Outputs = small, g.Target().OutputCount(live)
	progress := g.Outputs < files || (large > 0 && g.Outputs > files) || tooManyDeletes > 0 || overlaps > 0 || g.oldSpec
	switch {
	case files == 0:
		return ""
	case g.options.RewriteAll:
		return "all files were requested"
	case !progress:
		return ""
	case tooManyDeletes > 0:
		return fmt.Sprintf("too many deletes in %d of %s", tooManyDeletes, english.Plural(files, "file", ""))
	case overlaps > 0 && files > 1:
		return fmt.Sprintf("overlap depth above %d in %d of %d files", g.options.MaxOverlap, overlaps, files)
	case files >= max(2, g.options.MinInputFiles):
		return fmt.Sprintf("%d files are outside the target size range", files)
	case files > 1 && g.Bytes > g.options.TargetFileSize:
		return fmt.Sprintf("%d files together exceed the target size", files)
	case g.Bytes > g.options.MaxFileSize:
		return fmt.Sprintf("a file of %s exceeds the maximum size", humanize.IBytes(uint64(g.Bytes)))
	default:
		return ""
	}
}

// orderGroups sorts the groups into execution order, applies MaxFiles, and assigns IDs.
func (p *Plan) orderGroups() {
	slices.SortStableFunc(p.Groups, func(a, b Group) int {
		var primary int
		switch p.options.JobOrder {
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

	if remaining := p.options.MaxFiles; remaining > 0 {
		var kept []Group
		for _, g := range p.Groups {
			if remaining == 0 {
				break
			}
			for files := range slices.Chunk(g.Files, remaining) {
				if g, worthwhile := p.subgroup(&g, files); worthwhile {
					kept = append(kept, g)
					remaining -= len(g.Files)
					break
				}
			}
		}
		p.Groups = kept
	}

	first := 1
	if p.batch != nil {
		first += p.batch.firstGroup
	}
	for i := range p.Groups {
		p.Groups[i].ID = fmt.Sprintf("group-%04d", first+i)
	}
}

// subgroup is like g.WithFiles for a subset of g's files. A file still counts as overlapping only if it
// overlaps another file in the subset.
func (p *Plan) subgroup(g *Group, files []File) (Group, bool) {
	if len(files) == len(g.Files) {
		return g.WithFiles(files)
	}
	for i, f := range files {
		files[i].overlaps = f.overlaps && slices.ContainsFunc(files, func(other File) bool {
			a, b := f.Entry.ranges[0], other.Entry.ranges[0]
			return f.Entry != other.Entry && a.Low <= b.High && b.Low <= a.High && (p.sorting.Keys[0].Curve == nil || f.SequenceNumber != other.SequenceNumber)
		})
	}
	return g.WithFiles(files)
}

func (p *Plan) emptyReason(tbl *table.Table, candidates, active int) string {
	o := p.options
	switch {
	case p.Live.Files+p.Live.PrunedFiles == 0:
		return "the table has no data files"
	case len(p.Skipped) > 0:
		return "all candidate files were skipped"
	case p.batch != nil: // The reasons below would describe only this batch.
		return fmt.Sprintf("no group is worth rewriting among %d data files", p.Live.Files)
	case active > 0:
		return fmt.Sprintf("skipped %s written to in the last %s", english.Plural(active, "active partition", ""), o.MinPartitionIdle)
	case candidates == 0 && o.Where != "":
		return fmt.Sprintf("no file to rewrite among the %d of %d that may match %q", len(p.matching), p.Live.Files, o.Where)
	case candidates == 0:
		return fmt.Sprintf("all data files are between %s and %s and have few deletes",
			humanize.IBytes(uint64(o.MinFileSize)), humanize.IBytes(uint64(o.MaxFileSize))) + p.overlapReason(tbl)
	default:
		return fmt.Sprintf("no partition has %d or more small files to merge", max(2, o.MinInputFiles)) + p.overlapReason(tbl)
	}
}

func isParquet(df iceberg.DataFile) bool {
	return df.FileFormat() == iceberg.ParquetFile || table.IsDeletionVector(df)
}
