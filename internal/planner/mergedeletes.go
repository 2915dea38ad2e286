package planner

import (
	"cmp"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parallel"
)

// CountMergeableDeletes returns the number of position delete files that rewrite.RewriteDeletes would replace,
// and the partitions that are skipped for lack of memory.
func (p *Plan) CountMergeableDeletes(tbl *table.Table) (files int, tooLarge []Skip) {
	if p.Snapshot == nil {
		return 0, nil
	}
	scopes, tooLarge := p.MergeablePartitions(tbl)
	for _, s := range scopes {
		files += len(s.Deletes)
	}
	return files, tooLarge
}

// MergeablePartitions returns the partitions whose position deletes can be merged, and the
// partitions that are skipped for lack of memory.
func (p *Plan) MergeablePartitions(tbl *table.Table) (scopes []*PartitionDeletes, tooLarge []Skip) {
	for _, s := range p.partitionDeletes(tbl) {
		need := p.mergeMemory(s)
		if p.options.Memory == 0 || need <= p.options.Memory {
			scopes = append(scopes, s)
			continue
		}
		tooLarge = append(tooLarge, Skip{
			Subject: cmp.Or(PartitionName(s.Spec, tbl.Schema(), s.Deletes[0].File), "position deletes"),
			Reason:  fmt.Sprintf("merging its position deletes needs %d bytes of memory, but the limit is %d; raise --memory", need, p.options.Memory),
			Files:   len(s.Deletes), Bytes: s.Bytes,
		})
	}
	return scopes, tooLarge
}

// mergeMemory returns the bytes needed to hold the deleted rows of a partition.
func (p *Plan) mergeMemory(s *PartitionDeletes) int64 {
	var rows int64
	for _, e := range s.Deletes {
		rows += e.File.Count()
	}
	var dataRows int64 // every row of the partition has a bit in the old and in the new deletes
	for _, data := range s.Data {
		dataRows += data.File.Count()
	}
	return p.options.Reserved + rows*positionMemory + dataRows/4
}

// MergeConcurrency returns how many of the partitions can be merged at a time. Together they use at
// most half of the memory, because the plan and the garbage collector need the rest.
func (p *Plan) MergeConcurrency(scopes []*PartitionDeletes) int {
	if p.options.Memory == 0 {
		return parallel.Requests
	}

	const readerMemory = 16 << 20 // decoding buffers of one partition
	var largest int64
	for _, s := range scopes {
		largest = max(largest, p.mergeMemory(s)-p.options.Reserved+s.Bytes)
	}
	available := (p.options.Memory - p.options.Reserved) / 2
	return int(max(1, min(parallel.Requests, available/(largest+readerMemory))))
}

// positionMemory is the memory in bytes per deleted row during a merge.
const positionMemory = 32

// PartitionDeletes holds the position delete files and the data files of one partition.
type PartitionDeletes struct {
	name    string
	Spec    iceberg.PartitionSpec
	Deletes []*Entry
	Data    []*Entry
	Bytes   int64
}

// partitionDeletes returns the mergeable partitions, in the order of their first delete file.
// Deletion vectors never need merging.
func (p *Plan) partitionDeletes(tbl *table.Table) []*PartitionDeletes {
	byName := make(map[string]*PartitionDeletes)
	var order []*PartitionDeletes
	for _, e := range p.Snapshot.Deletes.All {
		if e.File.ContentType() != iceberg.EntryContentPosDeletes || table.IsDeletionVector(e.File) {
			continue
		}
		name := e.Scope()
		s := byName[name]
		if s == nil {
			s = &PartitionDeletes{name: name}
			byName[name] = s
			order = append(order, s)
		}
		s.Deletes = append(s.Deletes, e)
		s.Bytes += e.File.FileSizeBytes()
	}

	for _, data := range p.Snapshot.Data {
		if s := byName[data.Scope()]; s != nil {
			s.Data = append(s.Data, data)
		}
	}

	var out []*PartitionDeletes
	for _, s := range order {
		if spec := tbl.Metadata().PartitionSpecByID(s.Deletes[0].Spec()); spec != nil && p.shouldMerge(tbl, s, *spec) {
			s.Spec = *spec
			out = append(out, s)
		}
	}
	return out
}

// shouldMerge reports whether merging a partition's deletes is safe and useful. It is unsafe if the
// deletes are unreadable or cross partitions or batches, or if no manifest can be written for the spec.
func (p *Plan) shouldMerge(tbl *table.Table, s *PartitionDeletes, spec iceberg.PartitionSpec) bool {
	if manifest.UnwritableReason(tbl.Metadata(), spec) != "" {
		return false
	}
	owned := slices.ContainsFunc(s.Deletes, func(e *Entry) bool { return !e.borrowed })
	shared := slices.ContainsFunc(s.Deletes, func(e *Entry) bool { return p.Snapshot.shared[e] })
	if !owned || shared {
		return false
	}
	for _, data := range s.Data {
		// Merged deletes get the highest sequence number, which could extend them to the newer entry of a duplicate.
		if p.Snapshot.crossPartitionRefs[data.Path()] != "" || p.Snapshot.IsDuplicate(data.Path()) {
			return false
		}
	}

	perFile, wide := make(map[string]int), 0
	for _, e := range s.Deletes {
		if !isParquet(e.File) || len(e.File.KeyMetadata()) > 0 || p.Snapshot.crossPartitionDeletes[e.Path()] {
			return false
		}
		switch ref := e.referencedFile(p.Snapshot.ByPath); {
		case ref == "":
			wide++
		case p.Snapshot.ByPath[ref] != nil && p.Snapshot.ByPath[ref].Scope() != s.name:
			return false
		default:
			perFile[ref]++
		}
	}

	switch {
	case tbl.Metadata().Version() >= 3:
		return true
	case HasFileGranularity(tbl):
		return wide > 0 || len(perFile) < len(s.Deletes)
	default:
		return len(s.Deletes) > 1
	}
}

// HasFileGranularity reports whether the table requests one position delete file per data file.
func HasFileGranularity(tbl *table.Table) bool {
	return strings.EqualFold(tbl.Properties()[granularityKey], "file")
}
