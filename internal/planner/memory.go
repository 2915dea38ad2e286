package planner

import (
	"math"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
)

// Parameters of the memory model, with sizes in bytes. They are upper estimates: a skipped group
// might have fit, but an accepted group does fit.
const (
	// decodeExpansionFactor is how much larger decoded data is than its Parquet file.
	decodeExpansionFactor = 4
	// PageBytes is the size of the decompressed pages held per column while reading.
	PageBytes = 1 << 20
	// columnWriteBytes is the minimum buffer per column of an open row group.
	columnWriteBytes = 64 << 10
	// DictionaryBytes is the memory that a column's dictionary uses before the writer abandons it.
	DictionaryBytes = 3 << 20
	minWriteBytes   = 4 << 20
	maxWriteBytes   = 256 << 20
	minBatchBytes   = 256 << 10
	maxBatchBytes   = 8 << 20
	MinBatchRows    = 64
	MaxBatchRows    = 64 << 10
	// batchesInFlight counts decoded batches between reader and writer: the one being decoded, its
	// projected copy, the queue of two, the one being encoded.
	batchesInFlight = 6
	// The sort buffer holds at least minSortBytes and minSortRows, and normally at most maxSortBytes.
	minSortBytes = 16 << 20
	maxSortBytes = 1 << 30
	minSortRows  = 16
	// sortDivisor limits the sort buffer to a fraction of the free memory.
	sortDivisor = 2
	keyDivisor  = 2 // the same for the keys of equality deletes
	// rowCopies counts the writer's copies of a row: as a value, in a page, and in a compressed
	// page that may have grown by doubling.
	rowCopies     = 4
	positionBytes = 24
	equalityBytes = 128
	// minKeyBytes is the minimum memory for one pass over equality delete keys.
	minKeyBytes     = 16 << 20
	vectorExpansion = 4
	// LivePercent is the percentage of memory available for live data. The rest is headroom for the
	// garbage collector and the allocator.
	LivePercent = 70
)

// Memory describes the memory requirements of a group.
type Memory struct {
	columns  int64
	rowWidth int64 // decoded bytes of a row
	chunk    int64 // compressed bytes of the largest row group, read as a whole
	deletes  int64 // bytes of the delete files once they are in memory
	keys     int64 // bytes of equality delete keys, which can be loaded in several passes
	pages    int64 // decompressed pages held at once
	sorts    bool  // rows are held to be sorted
}

// fixedBytes returns the memory that does not depend on the batch size.
func (m Memory) fixedBytes() int64 { return m.chunk + m.pages + m.deletes }

func (m Memory) minBatch() int64 { return max(minBatchBytes, m.rowWidth) }

func (m Memory) minWrite() int64 {
	return max(minWriteBytes, m.columns*columnWriteBytes, rowCopies*m.rowWidth)
}

func (m Memory) minKeys() int64 { return min(m.keys, minKeyBytes) }

// WithoutKeys returns the requirements after equality deletes have been resolved to positions.
func (m Memory) WithoutKeys() Memory {
	m.keys = 0
	return m
}

func (m Memory) minSort() int64 {
	if !m.sorts {
		return 0
	}
	return max(minSortBytes, minSortRows*m.rowWidth)
}

// Minimum returns the smallest budget, in bytes, in which the group can be rewritten.
func (m Memory) Minimum() int64 {
	return WithGCHeadroom(m.fixedBytes() + m.minKeys() + batchesInFlight*m.minBatch() + m.minWrite() + m.minSort())
}

// Allocate divides a budget in bytes among the group's buffers. A budget of 0 is unlimited. The total
// may exceed the budget if Minimum does.
func (m Memory) Allocate(budget int64) Budget {
	b := Budget{BatchBytes: max(maxBatchBytes, m.minBatch()), WriteBytes: max(maxWriteBytes, m.minWrite()), KeyBytes: m.keys}
	if m.sorts {
		b.SortBytes = max(maxSortBytes, m.minSort())
	}

	if budget > 0 {
		free := max(0, budget*LivePercent/100-m.fixedBytes())
		b.KeyBytes = max(m.minKeys(), min(m.keys, free/keyDivisor))
		free = max(0, free-b.KeyBytes)
		if m.sorts {
			b.SortBytes = max(m.minSort(), min(b.SortBytes, free/sortDivisor))
			free = max(0, free-b.SortBytes)
		}
		b.BatchBytes = max(m.minBatch(), min(b.BatchBytes, free/(3*batchesInFlight)))
		b.WriteBytes = max(m.minWrite(), min(b.WriteBytes, free-batchesInFlight*b.BatchBytes))
	}

	b.Total = WithGCHeadroom(m.fixedBytes() + b.KeyBytes + batchesInFlight*b.BatchBytes + b.WriteBytes + b.SortBytes)
	return b
}

// Budget is the allocation of memory to a group's buffers.
type Budget struct {
	BatchBytes, WriteBytes, SortBytes int64
	KeyBytes                          int64 // for keys of equality deletes, whether all of them fit or not
	Total                             int64 // bytes to reserve
}

// FileMemory holds upper estimates, in bytes, of the memory needed to read a typical data file. File
// size is a poor guide, because dictionary-encoded data can expand without limit.
type FileMemory struct {
	Decoded          int64 // all rows
	RowBytes         int64 // an average row of the widest row group
	DistinctRowBytes int64 // the same with equal values counted once; 0 when it is not known
	Chunk            int64 // the largest row group as stored
	Pages            int64 // the pages held at once, decompressed
	Encoded          int64 // the largest row group, decompressed
}

// EstimateFile estimates a file's memory requirements from its manifest entry. columns is the result
// of CountColumns.
func EstimateFile(columns int64, f snapshot.File) FileMemory {
	bytes, chunk := f.Data.FileSizeBytes(), LargestRowGroup(f.Data)
	return FileMemory{
		Decoded: decodeExpansionFactor * bytes, RowBytes: max(columns*ValueBytes, decodeExpansionFactor*bytes/max(f.Data.Count(), 100)),
		Chunk: chunk, Pages: min(columns*PageBytes, decodeExpansionFactor*chunk),
	}
}

// Estimate returns the memory requirements of g. If sizeOf is nil, it uses EstimateFile.
func Estimate(tbl *table.Table, g Group, sizeOf func(snapshot.File) FileMemory) Memory {
	schema := tbl.Schema()
	f := Memory{columns: CountColumns(schema), sorts: len(g.Sorting.Keys) > 0 || NeedsFanout(tbl, g)}
	f.rowWidth = f.columns * ValueBytes
	if sizeOf == nil {
		sizeOf = func(file snapshot.File) FileMemory { return EstimateFile(f.columns, file) }
	}

	seen := make(map[string]bool)
	for _, file := range g.Files {
		size := sizeOf(file)
		f.chunk, f.rowWidth, f.pages = max(f.chunk, size.Chunk), max(f.rowWidth, size.RowBytes), max(f.pages, size.Pages)
		for _, d := range snapshot.Files(file.Applied.PositionBased()) {
			name := d.FilePath()
			if ref := d.ReferencedDataFile(); ref != nil {
				name += "#" + *ref
			}
			if !seen[name] {
				seen[name] = true
				f.deletes += deleteBytes(d)
			}
		}
	}

	f.keys = KeyMemory(snapshot.EqualityDeletes(g.Files))
	return f
}

// NeedsFanout reports whether g's rows may belong to several partitions because of partition evolution.
func NeedsFanout(tbl *table.Table, g Group) bool {
	spec := tbl.Spec()
	return g.SpecID != spec.ID() && !g.keepsSpec && !spec.IsUnpartitioned()
}

// LargestRowGroup returns the size of a file's largest row group, according to its split offsets.
// A file without offsets counts as one row group.
func LargestRowGroup(df iceberg.DataFile) int64 {
	offsets := append(df.SplitOffsets(), df.FileSizeBytes())
	largest := int64(0)
	for i := 1; i < len(offsets); i++ {
		largest = max(largest, offsets[i]-offsets[i-1])
	}
	if len(offsets) == 1 || largest <= 0 {
		return df.FileSizeBytes()
	}
	return largest
}

// KeyMemory returns the bytes that iceberg-go needs to hold the keys of equality deletes.
func KeyMemory(deletes []*snapshot.Entry) (bytes int64) {
	for _, d := range deletes {
		bytes += equalityBytes * d.File.Count()
	}
	return bytes
}

func deleteBytes(d iceberg.DataFile) int64 {
	switch {
	case table.IsDeletionVector(d):
		size := d.FileSizeBytes()
		if part := d.ContentSizeInBytes(); part != nil {
			size = *part
		}
		return vectorExpansion * size
	default:
		return positionBytes * d.Count()
	}
}

// WithGCHeadroom returns the memory needed to hold live bytes, including garbage collector headroom.
func WithGCHeadroom(live int64) int64 { return live * 100 / LivePercent }

// CountColumns counts the primitive columns of a schema.
func CountColumns(sc *iceberg.Schema) int64 { return countPrimitives(sc.Fields()) }

func countPrimitives(fields []iceberg.NestedField) (n int64) {
	for _, f := range fields {
		if nested, is := f.Type.(iceberg.NestedType); is {
			n += countPrimitives(nested.Fields())
		} else {
			n++
		}
	}
	return n
}

// ValueBytes is the assumed decoded size of a primitive value. Long strings are accounted for
// through file sizes.
const ValueBytes = 12

// Ratio returns part/whole, capped at 1. It returns 0 if whole is not positive.
func Ratio(part, whole int64) float64 {
	if whole <= 0 {
		return 0
	}
	return math.Min(1, float64(part)/float64(whole))
}
