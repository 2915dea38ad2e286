package planner

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sort"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/parquet/rowsort"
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
	msg := fmt.Sprintf("overlap depth %.1f on average, %d at most, by %s", d.Mean, d.Max, d.By)
	if d.Unknown > 0 {
		msg += fmt.Sprintf("; %s no bounds", english.Plural(d.Unknown, "file has", "files have"))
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
	meta   table.Metadata
	orders []rowsort.Order
	files  map[string]fileRanges // by path
	names  map[string]string     // display names of partitions
}

// fileRanges holds a file's partition and its range in each order.
type fileRanges struct {
	partition string // spec ID and partition key
	ranges    []rowsort.Range
}

// NewOverlap returns an empty Overlap for the sort order of o or the table, or nil if there is none.
func NewOverlap(tbl *table.Table, o Options) *Overlap {
	sorting, reason := resolveSorting(tbl, o)
	if reason != "" || len(sorting.Keys) == 0 {
		return nil
	}
	return &Overlap{meta: tbl.Metadata(), orders: sorting.overlapOrders(), files: make(map[string]fileRanges), names: make(map[string]string)}
}

// overlapOrders returns the orders to measure: the sort order, or one per clustering column.
func (s Sorting) overlapOrders() []rowsort.Order {
	if len(s.Keys) == 0 || s.Keys[0].Curve == nil {
		return []rowsort.Order{s.Order}
	}
	var out []rowsort.Order
	for _, k := range s.Keys[0].Curve.Keys {
		out = append(out, rowsort.Order{Keys: []rowsort.Key{k}})
	}
	return out
}

// Add adds a data file, which must have been read with its bounds.
func (o *Overlap) Add(df iceberg.DataFile) {
	o.add(df, PartitionKey(*o.meta.PartitionSpecByID(int(df.SpecID())), df.Partition()), computeRanges(o.meta, o.orders, df))
}

func (o *Overlap) add(df iceberg.DataFile, key string, ranges []rowsort.Range) {
	partition := fmt.Sprintf("%d/%s", df.SpecID(), key)
	o.files[df.FilePath()] = fileRanges{partition: partition, ranges: ranges}
	if _, known := o.names[partition]; !known {
		o.names[partition] = PartitionName(*o.meta.PartitionSpecByID(int(df.SpecID())), o.meta.CurrentSchema(), df)
	}
}

// Remove removes a data file.
func (o *Overlap) Remove(path string) { delete(o.files, path) }

func computeRanges(meta table.Metadata, orders []rowsort.Order, df iceberg.DataFile) []rowsort.Range {
	out := make([]rowsort.Range, len(orders))
	for i, order := range orders {
		out[i] = order.Range(df, func(k rowsort.Key) int { return boundsLength(meta.Properties(), k.Name) })
	}
	return out
}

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
		for partition, files := range partitions {
			pd := PartitionDepth{Name: o.names[partition], Files: len(files)}
			ranges := make([]rowsort.Range, 0, len(files))
			for _, f := range files {
				ranges = append(ranges, f.ranges[i])
			}
			var unknown int
			pd.Mean, pd.Max, unknown = measureDepth(ranges)
			d.Max, d.Unknown = max(d.Max, pd.Max), d.Unknown+unknown
			sum, points = sum+pd.Mean*float64(len(files)), points+float64(len(files))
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
		sum, maxDepth = sum+n, max(maxDepth, n)
	}
	return float64(sum) / float64(2*len(lows)), maxDepth, unknown
}

// rangesKey identifies the order for which an entry's ranges were computed.
func (s Sorting) rangesKey(tbl *table.Table) string {
	return fmt.Sprintf("%s in schema %d", s, tbl.Schema().ID)
}

// readRanges reads the bounds of the sort columns for all data files. Decoding bounds makes reading a
// manifest several times slower, so unsorted tables skip it.
func (p *Plan) readRanges(ctx context.Context, tbl *table.Table) error {
	if len(p.sorting.Keys) == 0 {
		return nil
	}

	orders, key := p.sorting.overlapOrders(), p.sorting.rangesKey(tbl)
	var manifests []iceberg.ManifestFile
	seen := make(map[string]bool)
	for _, e := range p.Snapshot.Data {
		if path := e.manifest.FilePath(); e.rangesKey != key && !seen[path] && !p.Snapshot.IsDuplicate(e.Path()) {
			seen[path] = true
			manifests = append(manifests, e.manifest)
		}
	}
	if len(manifests) == 0 {
		return nil
	}

	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}
	reader.Bounds = true
	return reader.All(ctx, manifests, func(_ int, me iceberg.ManifestEntry) {
		// Manifests are read concurrently, so the entries of a duplicate would race. It is never rewritten.
		if e := p.Snapshot.ByPath[me.DataFile().FilePath()]; e != nil && !p.Snapshot.IsDuplicate(e.Path()) {
			e.ranges, e.rangesKey = computeRanges(tbl.Metadata(), orders, me.DataFile()), key
		}
	})
}

// overlapReason returns a suffix for Reason that explains why overlapping files are not merged.
// It returns "" for unsorted tables.
func (p *Plan) overlapReason(tbl *table.Table) string {
	depths := p.Overlap(tbl).Depths()
	if len(depths) == 0 {
		return ""
	}

	maxDepth, allowed := 0, max(p.options.MaxOverlap, 2*len(p.sorting.Keys))
	var msg strings.Builder
	for _, d := range depths {
		fmt.Fprintf(&msg, "; %s", d)
		maxDepth = max(maxDepth, d.Max)
	}

	switch {
	case p.options.MaxOverlap == 0:
		msg.WriteString("; overlap is ignored because max_overlap is 0")
	case p.unmergedFiles > 0:
		fmt.Fprintf(&msg, "; merging %s to reach depth %d needs more memory (--memory)", english.Plural(p.unmergedFiles, "file", ""), allowed)
	case p.unmergedCommits > 0:
		fmt.Fprintf(&msg, "; files from %d commits overlap, and merging them needs groups of more than %d bytes: set compact.claim_scope to commit to allow groups up to compact.max_file_group_size",
			p.unmergedCommits, p.options.overlapBytes())
	case p.sorting.Keys[0].Curve != nil:
		fmt.Fprintf(&msg, "; a clustered table is merged when it has files from more than %s", english.Plural(p.options.MaxOverlap, "commit", ""))
	case maxDepth <= allowed:
		fmt.Fprintf(&msg, "; the limit is %d", allowed)
	case depths[0].Unknown > 0 && p.sorting.ID == table.UnsortedSortOrderID:
		fmt.Fprintf(&msg, "; the limit is %d, but files without bounds may already be sorted: use --rewrite-all if they are not", allowed)
	default:
		fmt.Fprintf(&msg, "; the limit is %d, but sorting again would not reduce the overlap", allowed)
	}
	return msg.String()
}

// Overlap returns the overlap of the snapshot's files in the output order. It returns nil if there is
// no order, and for a batch, which does not describe the table.
func (p *Plan) Overlap(tbl *table.Table) *Overlap {
	if p.Snapshot == nil || p.batch != nil || len(p.sorting.Keys) == 0 {
		return nil
	}
	out := &Overlap{meta: tbl.Metadata(), orders: p.sorting.overlapOrders(), files: make(map[string]fileRanges, len(p.Snapshot.Data)), names: make(map[string]string)}
	for _, e := range p.Snapshot.Data {
		if len(e.ranges) == len(out.orders) {
			out.add(e.File, e.key, e.ranges)
		}
	}
	return out
}
