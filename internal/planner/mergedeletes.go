package planner

import (
	"cmp"
	"fmt"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/property"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
)

// Merges is the work of merging position delete files.
type Merges struct {
	// Partitions can be merged. TooLarge are skipped for lack of memory.
	Partitions []*PartitionDeletes
	TooLarge   []Skip

	memory, reserved int64 // see Options
}

// NewMerges plans the merges of the position deletes in p's snapshot.
func NewMerges(tbl *table.Table, p *Plan) Merges {
	m := Merges{memory: p.Request.Options.Memory, reserved: p.Request.Options.Reserved}
	if p.Snapshot == nil {
		return m
	}

	for _, s := range partitionDeletes(tbl, p.Snapshot) {
		need := m.reserved + s.mergeMemory()
		if m.memory == 0 || need <= m.memory {
			m.Partitions = append(m.Partitions, s)
			continue
		}
		m.TooLarge = append(m.TooLarge, Skip{
			Subject: cmp.Or(partition.Name(s.Spec, tbl.Schema(), s.Deletes[0].File), "position deletes"),
			Reason:  fmt.Sprintf("merging its position deletes needs %d bytes of memory, but the limit is %d; raise --memory", need, m.memory),
			Files:   len(s.Deletes), Bytes: s.Bytes,
		})
	}
	return m
}

// Files returns the number of position delete files that the merges replace.
func (m Merges) Files() (n int) {
	for _, s := range m.Partitions {
		n += len(s.Deletes)
	}
	return n
}

// Concurrency returns how many of the partitions can be merged at a time. Together they use at
// most half of the memory, because the plan and the garbage collector need the rest.
func (m Merges) Concurrency() int {
	if m.memory == 0 {
		return parallel.Requests
	}

	const readerMemory = 16 << 20 // decoding buffers of one partition
	var largest int64
	for _, s := range m.Partitions {
		largest = max(largest, s.mergeMemory()+s.Bytes)
	}
	available := (m.memory - m.reserved) / 2
	return int(max(1, min(parallel.Requests, available/(largest+readerMemory))))
}

// positionMemory is the memory in bytes per deleted row during a merge.
const positionMemory = 32

// PartitionDeletes holds the position delete files and the data files of one partition.
type PartitionDeletes struct {
	Spec    iceberg.PartitionSpec
	Deletes []*snapshot.Entry
	Data    []*snapshot.Entry
	Bytes   int64
}

// mergeMemory returns the bytes needed to hold the deleted rows of a partition.
func (s *PartitionDeletes) mergeMemory() int64 {
	var rows int64
	for _, e := range s.Deletes {
		rows += e.File.Count()
	}
	var dataRows int64 // every row of the partition has a bit in the old and in the new deletes
	for _, data := range s.Data {
		dataRows += data.File.Count()
	}
	return rows*positionMemory + dataRows/4
}

// partitionDeletes returns the mergeable partitions, in the order of their first delete file.
// Deletion vectors never need merging.
func partitionDeletes(tbl *table.Table, live *snapshot.Snapshot) []*PartitionDeletes {
	byName := make(map[string]*PartitionDeletes)
	var order []*PartitionDeletes
	for _, e := range live.Deletes.All {
		if e.File.ContentType() != iceberg.EntryContentPosDeletes || table.IsDeletionVector(e.File) {
			continue
		}
		name := e.Scope()
		s := byName[name]
		if s == nil {
			s = &PartitionDeletes{}
			byName[name] = s
			order = append(order, s)
		}
		s.Deletes = append(s.Deletes, e)
		s.Bytes += e.File.FileSizeBytes()
	}

	for _, data := range live.Data {
		if s := byName[data.Scope()]; s != nil {
			s.Data = append(s.Data, data)
		}
	}

	var out []*PartitionDeletes
	for _, s := range order {
		if spec := tbl.Metadata().PartitionSpecByID(s.Deletes[0].Spec()); spec != nil && shouldMerge(tbl, live, s, *spec) {
			s.Spec = *spec
			out = append(out, s)
		}
	}
	return out
}

// shouldMerge reports whether merging a partition's deletes is possible, safe and useful.
func shouldMerge(tbl *table.Table, live *snapshot.Snapshot, s *PartitionDeletes, spec iceberg.PartitionSpec) bool {
	if manifest.UnwritableReason(tbl.Metadata(), spec) != "" || !live.CanMerge(s.Deletes, s.Data) {
		return false
	}

	perFile, wide := make(map[string]int), 0
	for _, e := range s.Deletes {
		if ref := e.ReferencedFile(live.ByPath); ref == "" {
			wide++
		} else {
			perFile[ref]++
		}
	}

	switch {
	case tbl.Metadata().Version() >= 3:
		return true
	case property.HasFileGranularity(tbl):
		return wide > 0 || len(perFile) < len(s.Deletes)
	default:
		return len(s.Deletes) > 1
	}
}
