package sortorder

import (
	"cmp"
	"fmt"
	"slices"
	"sort"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/property"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/textfmt"
)

// Depth measures how much data files overlap in a sort order. The depth at a value is the number of
// files in a partition whose bounds include it, all of which a point lookup must open. A file
// without bounds includes every value.
type Depth struct {
	// By is the sort order. Each clustering column has its own Depth.
	By string `json:"by"`
	// Mean is the average depth at the lower and upper bounds of all files. It is 1 if no files
	// overlap. The depth at a bound shared by two adjacent files is 2.
	Mean    float64 `json:"mean"`
	Max     int     `json:"max"`
	Unknown int     `json:"files_without_bounds"`
	// Deepest lists the partitions with the highest mean depth.
	Deepest []PartitionDepth `json:"deepest,omitempty"`
}

// String returns a one-line summary.
func (d Depth) String() string {
	msg := fmt.Sprintf("a lookup by %s reads %.1f files on average, and %d at most", d.By, d.Mean, d.Max)
	if d.Unknown > 0 {
		msg += fmt.Sprintf("; %s no bounds", textfmt.CountIrregular(d.Unknown, "file has", "files have"))
	}
	return msg
}

// PartitionDepth is the depth in one partition.
type PartitionDepth struct {
	Name  string  `json:"name"`
	Files int     `json:"files"`
	Mean  float64 `json:"mean"`
	Max   int     `json:"max"`
}

// maxDeepestPartitions is the maximum length of Depth.Deepest.
const maxDeepestPartitions = 5

// Overlap collects the bounds of data files to compute their Depth. It is not safe for concurrent use.
type Overlap struct {
	meta    table.Metadata
	sorting Sorting
	orders  []rowsort.Order
	files   map[string]fileRanges // by path
	names   map[string]string     // display names of partitions
}

// fileRanges holds a file's partition and its range in each order.
type fileRanges struct {
	partition string // spec ID and partition key
	ranges    []rowsort.Range
}

// NewOverlap returns an empty Overlap for a sort order of a table, or nil if sorting has no keys.
func NewOverlap(meta table.Metadata, sorting Sorting) *Overlap {
	if len(sorting.Keys) == 0 {
		return nil
	}
	return &Overlap{meta: meta, sorting: sorting, orders: sorting.overlapOrders(), files: make(map[string]fileRanges), names: make(map[string]string)}
}

// Add adds a data file, which must have been read with its bounds.
func (o *Overlap) Add(df iceberg.DataFile) {
	o.AddRanges(df, partition.KeyOf(o.meta, df), o.sorting.Ranges(o.meta, df))
}

// AddRanges adds a data file, given its partition key and the result of Sorting.Ranges. It ignores a file
// whose ranges are missing.
func (o *Overlap) AddRanges(df iceberg.DataFile, key string, ranges []rowsort.Range) {
	if len(ranges) != len(o.orders) {
		return
	}

	scope := fmt.Sprintf("%d/%s", df.SpecID(), key)
	o.files[df.FilePath()] = fileRanges{partition: scope, ranges: ranges}
	if _, known := o.names[scope]; !known {
		o.names[scope] = partition.Name(*o.meta.PartitionSpecByID(int(df.SpecID())), o.meta.CurrentSchema(), df)
	}
}

// Remove removes a data file.
func (o *Overlap) Remove(path string) { delete(o.files, path) }

// Depths returns the depth of the added files in each order.
func (o *Overlap) Depths() []Depth {
	if o == nil || len(o.files) == 0 {
		return nil
	}

	partitions := make(map[string][]fileRanges)
	for _, f := range o.files {
		partitions[f.partition] = append(partitions[f.partition], f)
	}

	out := make([]Depth, 0, len(o.orders))
	for i, order := range o.orders {
		d := Depth{By: order.String()}
		var sum, points float64
		for scope, files := range partitions {
			pd := PartitionDepth{Name: o.names[scope], Files: len(files)}
			ranges := make([]rowsort.Range, 0, len(files))
			for _, f := range files {
				ranges = append(ranges, f.ranges[i])
			}
			var unknown int
			pd.Mean, pd.Max, unknown = measureDepth(ranges)
			d.Max = max(d.Max, pd.Max)
			d.Unknown += unknown
			sum += pd.Mean * float64(len(files))
			points += float64(len(files))
			if pd.Name != "" {
				d.Deepest = append(d.Deepest, pd)
			}
		}

		d.Mean = sum / points
		slices.SortFunc(d.Deepest, func(a, b PartitionDepth) int {
			return cmp.Or(cmp.Compare(b.Mean, a.Mean), cmp.Compare(b.Max, a.Max), cmp.Compare(a.Name, b.Name))
		})
		d.Deepest = slices.Clone(d.Deepest[:min(len(d.Deepest), maxDeepestPartitions)])
		out = append(out, d)
	}
	return out
}

// measureDepth measures the depth at the bounds of the known ranges. An unknown range overlaps all
// others. Files that hold the same single value count as one, because sorting cannot separate them.
func measureDepth(ranges []rowsort.Range) (mean float64, maxDepth, unknown int) {
	var lows, highs []string
	single := make(map[string]bool)
	for _, r := range ranges {
		switch {
		case !r.Known:
			unknown++
		case r.Low != r.High || !single[r.Low]:
			single[r.Low] = r.Low == r.High || single[r.Low]
			lows, highs = append(lows, r.Low), append(highs, r.High)
		}
	}
	if len(lows) == 0 {
		return float64(unknown), unknown, unknown
	}

	slices.Sort(lows)
	slices.Sort(highs)
	sum := 0
	for _, value := range slices.Concat(lows, highs) {
		started := sort.Search(len(lows), func(i int) bool { return lows[i] > value })
		n := unknown + started - sort.SearchStrings(highs, value)
		sum += n
		maxDepth = max(maxDepth, n)
	}
	return float64(sum) / float64(2*len(lows)), maxDepth, unknown
}

// TruncationNotes returns advice for each leading sort column or clustering column whose bounds are
// too short to tell the outputs of a group apart.
func (o *Overlap) TruncationNotes(outputs []iceberg.DataFile) (notes []string) {
	for _, order := range o.orders {
		key := order.Keys[0]
		length := property.BoundsLength(o.meta.Properties(), key.Name)
		files := make(map[string]int)
		shared := false
		for _, df := range outputs {
			if prefix, ok := key.TruncatedPrefix(df, length); ok {
				files[prefix]++
				shared = shared || files[prefix] > 1
			}
		}

		if shared {
			notes = append(notes, fmt.Sprintf("values of %s share a prefix that fills their truncate(%d) bounds, so queries cannot skip files by it: "+
				"set the table property %s to truncate(%d) or full, then sort with compact --rewrite-all", key.Name, length, property.MetricsColumnPrefix+key.Name, 4*length))
		}
	}
	return notes
}
