package planner

import (
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"
)

// sizeLimit returns the maximum input size of g if sorted groups may grow to sortBytes.
func (g Group) sizeLimit(sortBytes int64) int64 {
	limit := g.options.MaxGroupBytes
	if g.mergesOverlap() {
		limit = max(limit, g.options.MaxOverlapBytes)
	}
	if len(g.Sorting.Keys) > 0 {
		limit = max(limit, sortBytes)
	}
	return limit
}

// packPartition divides a partition's candidates into runs. The memory for deletes grows with a
// group, so MaxSortBytes is lowered until every run fits. It never causes files to be skipped.
func (p *Plan) packPartition(tbl *table.Table, partition Group) (runs [][]File, memoryBound bool) {
	smallest := partition.sizeLimit(0)
	limit := partition.sizeLimit(p.options.MaxSortBytes)
	for {
		runs = partition.pack(limit)
		if limit == smallest || p.fitInMemory(tbl, partition, runs) {
			return runs, memoryBound
		}
		limit, memoryBound = max(smallest, min(limit, dataBytes(partition.Files))/2), true
	}
}

func (p *Plan) fitInMemory(tbl *table.Table, g Group, runs [][]File) bool {
	for _, files := range runs {
		g.Files = files
		if p.options.memorySkipReason(tbl, g) != "" {
			return false
		}
	}
	return true
}

// SplitSort describes the partitions that are sorted in several groups, whose outputs may overlap.
type SplitSort struct {
	Partitions  int
	MaxGroups   int  // the most groups in one partition
	MemoryBound bool // Options.Memory made some groups smaller than Options.MaxSortBytes
}

func (s *SplitSort) add(groups int, memoryBound bool) {
	s.Partitions++
	s.MaxGroups = max(s.MaxGroups, groups)
	s.MemoryBound = s.MemoryBound || memoryBound
}

// SplitGroups divides each group of more than threshold bytes as if Options.MaxSortBytes were
// sortBytes, and reports whether the plan changed. Parts that do not justify a rewrite are left out.
func (p *Plan) SplitGroups(threshold, sortBytes int64) (changed bool) {
	var groups []Group
	for _, g := range p.Groups {
		var parts []Group
		if g.Bytes > threshold {
			parts = p.split(g, sortBytes)
		}

		if len(parts) == 0 {
			groups = append(groups, g)
			continue
		}
		groups, changed = append(groups, parts...), true
	}

	p.Groups = groups
	return changed
}

// split returns the parts of g that justify a rewrite, or nil if g is small enough.
func (p *Plan) split(g Group, sortBytes int64) (parts []Group) {
	runs := g.pack(g.sizeLimit(sortBytes))
	if len(g.Sorting.Keys) == 0 || len(runs) == 1 {
		return nil
	}

	for _, files := range runs {
		if part, worthwhile := p.subgroup(&g, slices.Clone(files)); worthwhile {
			part.ID = fmt.Sprintf("%s-%d", g.ID, len(parts)+1)
			parts = append(parts, part)
		}
	}
	return parts
}
