// Package inspect describes the health of an Iceberg table from its metadata: file sizes,
// partitions, deletes, snapshots and manifests. It reads no data files, acquires no claim and
// writes nothing.
//
// Manifests are streamed, so memory use grows with the number of partitions (see maxPartitions) and of
// replaced files, rather than live files. Only a table with delete files needs a hash of each live file.
// Measuring overlap keeps two bounds per file, so it samples very large tables.
package inspect

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/iceberg/writer"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
	"compactor/internal/textfmt"
)

// Options configures an inspection. Sizes are in bytes.
type Options struct {
	TargetFileSize int64
	MinFileSize    int64 // smaller data files count as small; default 75% of the target
	MaxFileSize    int64 // larger data files count as large; default 180% of the target
	MinInputFiles  int   // small files that a partition needs to be compacted
	RequireGain    bool  // see planner.Options
	ManifestSize   int64 // target manifest size
	// Where limits the counts to data files that may contain matching rows; see plan.Where.
	// Deletes and manifests are always counted for the whole table.
	Where string
	Now   time.Time
	// Order selects the sort order or clustering in which overlap is measured. The default is the
	// table's sort order.
	Order sortorder.Request
	// Memory is the memory budget, which limits the files whose overlap or storage is measured. 0 means 1 GiB.
	Memory int64
	// Expiring has the IDs of the snapshots that can expire, and ForStreams those that only streaming writers keep.
	Expiring, ForStreams map[int64]bool
	BlockedBy            string // the setting that keeps expiration from deleting files, if any
	HasTTL               bool   // see planner.Partitioning
}

const (
	smallPercent = 75
	largePercent = 180
)

// Table reads the manifests of all snapshots and describes the table. It returns an error
// if a manifest of the current snapshot cannot be read or ctx is canceled. It is safe for concurrent use.
func Table(ctx context.Context, tbl *table.Table, o Options) (Health, error) {
	o.MinFileSize = planner.SmallFileSize(o.MinFileSize, o.TargetFileSize)
	o.MaxFileSize = cmp.Or(o.MaxFileSize, o.TargetFileSize*largePercent/100)
	o.MinInputFiles = max(2, o.MinInputFiles)
	o.Memory = cmp.Or(o.Memory, 1<<30)

	md := tbl.Metadata()
	h := Health{
		Location: tbl.Location(), FormatVersion: md.Version(), TargetFileSize: o.TargetFileSize, MinFileSize: o.MinFileSize,
		Branch: branchview.Label(tbl), Metadata: MetadataFile{Location: tbl.MetadataLocation(), Previous: len(history.MetadataLog(md))},
	}

	fio, err := tbl.FS(ctx)
	if err != nil {
		return h, fmt.Errorf("open storage: %w", err)
	}
	if st, ok := fio.(iceio.StatIO); ok {
		if info, err := st.Stat(tbl.MetadataLocation()); err == nil {
			h.Metadata.Bytes = info.Size()
		}
	}

	sorting, _ := sortorder.Resolve(tbl, o.Order) // An invalid order has no overlap.
	t := &healthCollector{Health: &h, meta: md, schema: md.CurrentSchema(), opts: o, partitions: map[string]*partitionTally{}, overlap: sortorder.NewOverlap(md, sorting)}
	t.sorting = sorting
	t.olderSpecs = map[int]int{}
	t.costs = map[string]planner.ReadCost{}
	from := int64(0)
	for _, to := range []int64{1 << 20, 8 << 20, 32 << 20, 64 << 20, 128 << 20, 256 << 20, 512 << 20, 1 << 30, 0} {
		h.Sizes = append(h.Sizes, SizeBucket{From: from, To: to})
		from = to
	}

	if snap := md.CurrentSnapshot(); snap != nil {
		h.SnapshotID = &snap.SnapshotID
		if err := t.addSnapshot(ctx, tbl); err != nil {
			return h, fmt.Errorf("read the current snapshot: %w", err)
		}
	} else {
		t.storage.addOlderSnapshots(ctx, tbl, nil, o)
	}
	t.finish()

	h.Snapshots = summarizeSnapshots(md, o.Now, t.storage.written)
	h.Storage = t.storage.finish(ctx, tbl)
	partitioning := planner.Partitioning{Partitions: h.Partitions.Count, Files: h.Data.Files, Bytes: h.Data.Bytes, OlderSpecFiles: h.Data.OlderSpecFiles, HasTTL: o.HasTTL}
	notes := []string{partitioning.Advice(o.TargetFileSize), writer.OtherOptimizer(md, time.Time{}, o.Now), t.positionsNote(), t.specNote()}
	h.Notes = slices.DeleteFunc(notes, func(note string) bool { return note == "" })
	return h, nil
}

// specNote describes the data files that have an older partition spec, or returns "".
func (c *healthCollector) specNote() string {
	var moving, staying int
	for id, files := range c.olderSpecs {
		if partition.Divides(*c.meta.PartitionSpecByID(id), c.meta.PartitionSpec(), c.schema) {
			staying += files
		} else {
			moving += files
		}
	}

	var notes []string
	if moving > 0 {
		notes = append(notes, textfmt.CountIrregular(moving, "file has", "files have")+" the old partitioning; compaction repartitions the files that it rewrites")
	}
	if staying > 0 {
		notes = append(notes, planner.OldPartitioningAdvice(int64(staying)))
	}
	return strings.Join(notes, "; ")
}

// positionsNote returns advice on position delete files that slow queries, or "".
func (c *healthCollector) positionsNote() string {
	const problem = "position delete files slow queries, and can make scans in DuckDB 5 to 10 times slower; "
	switch {
	case c.opts.Where != "" || !c.cost.HasSlowPositions(): // A condition limits the rows, but not the deletes.
		return ""
	case c.meta.Version() >= 3:
		return problem + "turn them into deletion vectors with compact --rewrite-deletes"
	default:
		return problem + "upgrade to format version 3 if all readers support deletion vectors, or lower compact.delete_ratio_threshold"
	}
}

// addSnapshot counts every live entry of the current snapshot.
func (c *healthCollector) addSnapshot(ctx context.Context, tbl *table.Table) error {
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return err
	}
	corrupt, err := manifest.FindMalformed(ctx, tbl, manifests)
	if err != nil {
		return err
	}
	c.Manifests.Corrupt = len(corrupt)
	for _, path := range slices.Sorted(maps.Keys(corrupt))[:min(len(corrupt), maxListed)] {
		c.Manifests.Worst = append(c.Manifests.Worst, CorruptManifest{Manifest: path, Reason: corrupt[path]})
	}

	if c.opts.Where != "" {
		condition, err := filter.Parse(c.opts.Where, tbl.Schema(), c.opts.Now)
		if err != nil {
			return fmt.Errorf("where %q: %w", c.opts.Where, err)
		}
		if c.matching, err = filter.MatchingFiles(ctx, tbl, condition, manifests); err != nil {
			return err
		}
	}

	c.storage.addOlderSnapshots(ctx, tbl, manifests, c.opts)
	reader.Bounds = c.overlap != nil
	c.sample = newOverlapSample(manifests, c.opts.Memory)
	specs := manifest.NewSpecs(c.meta)
	var data, deletes []iceberg.ManifestFile
	for _, m := range manifests {
		c.Manifests.Count++
		c.Manifests.Bytes += m.Length()
		if manifest.HasDeletes(m) {
			deletes = append(deletes, m)
		} else {
			data = append(data, m)
		}
		if m.Length() < c.opts.ManifestSize*smallPercent/100 {
			c.Manifests.Small++
		}

		if _, found := specs[int(m.PartitionSpecID())]; !found {
			return fmt.Errorf("manifest %s: the table has no partition spec %d", m.FilePath(), m.PartitionSpecID())
		}
	}
	c.Manifests.DeleteCount = len(deletes)

	// The data files come first, because they decide which delete files are dangling.
	var live *liveData
	if len(deletes) > 0 {
		live = newLiveData()
	}
	keys := partition.KeysByManifest(specs, data)
	err = reader.All(ctx, data, func(i int, e iceberg.ManifestEntry) {
		c.storage.addWritten(data[i], e)
		live.add(&keys[i], e)
		c.addEntry(&keys[i], e.DataFile(), false)
	})
	if err != nil {
		return err
	}

	reader.Bounds = true
	keys = partition.KeysByManifest(specs, deletes)
	return reader.All(ctx, deletes, func(i int, e iceberg.ManifestEntry) {
		c.storage.addWritten(deletes[i], e)
		c.addEntry(&keys[i], e.DataFile(), live.isDangling(&keys[i], e))
	})
}

const (
	// maxPartitions limits the partitions tracked individually. Other files are counted together.
	maxPartitions = 100_000
	// maxListed limits the partitions and corrupt manifests listed by name.
	maxListed = 10
)

// healthCollector accumulates manifests and entries into a Health. Only addEntry is safe for concurrent use.
type healthCollector struct {
	*Health

	sorting    sortorder.Sorting
	meta       table.Metadata
	schema     *iceberg.Schema
	opts       Options
	matching   *filter.PathSet // data files that match Where; nil means all
	mu         sync.Mutex
	partitions map[string]*partitionTally
	costs      map[string]planner.ReadCost // like partitions, but also has those with only delete files
	cost       planner.ReadCost            // of the table
	overlap    *sortorder.Overlap          // nil without an order
	sample     *overlapSample
	olderSpecs map[int]int // the data files of each older partition spec
	storage    storageTally
}

// partitionTally accumulates the data files of one partition.
type partitionTally struct {
	Partition

	tiers planner.TierEstimate
}

// addEntry counts one live file. A dangling delete file deletes no rows, and adds nothing to the cost of a scan.
func (c *healthCollector) addEntry(keys *partition.Keys, df iceberg.DataFile, isDangling bool) {
	c.storage.addLive(df)
	if manifest.IsAnchor(df) { // It has no rows, and is no work for a compaction.
		return
	}
	if c.matching != nil && df.ContentType() == iceberg.EntryContentData && !c.matching.Contains(df.FilePath()) {
		return
	}
	key := strconv.Itoa(keys.Spec.ID()) + "/" + keys.Of(df)

	c.mu.Lock()
	defer c.mu.Unlock()
	records := df.Count()
	if isDangling {
		c.Deletes.DanglingFiles++
		c.Deletes.DanglingRecords += records
		records = 0
	} else {
		c.addCost(key, df)
	}

	switch df.ContentType() {
	case iceberg.EntryContentData:
		c.addDataFile(key, keys.Spec, df)
		if c.overlap != nil && c.sample.admit(key) {
			c.overlap.Add(df)
		}
	case iceberg.EntryContentEqDeletes:
		c.Deletes.EqualityFiles++
		c.Deletes.EqualityRecords += records
	default:
		c.Deletes.Rows += records
		if table.IsDeletionVector(manifest.Canonical(df)) {
			c.Deletes.Vectors++
		} else {
			c.Deletes.PositionFiles++
		}
	}
}

func (c *healthCollector) addCost(key string, df iceberg.DataFile) {
	c.cost.Add(df)
	if cost, isTracked := c.costs[key]; isTracked || len(c.costs) < maxPartitions {
		cost.Add(df)
		c.costs[key] = cost
	}
}

func (c *healthCollector) addDataFile(key string, spec iceberg.PartitionSpec, df iceberg.DataFile) {
	size := df.FileSizeBytes()
	small := size < c.opts.MinFileSize
	sizes := planner.Options{TargetFileSize: c.opts.TargetFileSize, MinFileSize: c.opts.MinFileSize, RequireGain: c.opts.RequireGain}
	c.Data.Files++
	c.Data.Bytes += size
	c.Data.Rows += df.Count()
	if small {
		c.Data.SmallFiles++
		c.Data.SmallBytes += size
	}
	if sizes.IsMedium(df, c.sorting) {
		c.Data.MediumFiles++
	}
	if spec.ID() != c.meta.DefaultPartitionSpec() {
		c.Data.OlderSpecFiles++
		c.olderSpecs[spec.ID()]++
	}
	if size > c.opts.MaxFileSize {
		c.Data.LargeFiles++
	}
	if id := df.SortOrderID(); id != nil && *id != 0 && *id == c.meta.DefaultSortOrder() {
		c.Sort.SortedFiles++
	}

	for i := range c.Sizes {
		if b := &c.Sizes[i]; b.To == 0 || size < b.To {
			b.Files++
			b.Bytes += size
			break
		}
	}

	p := c.partitions[key]
	if p == nil && len(c.partitions) == maxPartitions {
		c.Partitions.UnattributedFiles++
		return
	}
	if p == nil {
		p = &partitionTally{Partition: Partition{Name: partition.Name(spec, c.schema, df)}}
		c.partitions[key] = p
	}
	p.Files++
	p.Bytes += size
	if small {
		p.SmallFiles++
		p.SmallBytes += size
	}
	if small && !sizes.IsMedium(df, sortorder.Sorting{}) { // Only a plan knows which files lack an order.
		p.tiers.Add(size)
	}
}

// finish computes the values that derive from the totals.
func (c *healthCollector) finish() {
	if c.Data.Rows > 0 {
		c.Deletes.Ratio = float64(c.Deletes.Rows) / float64(c.Data.Rows)
		c.Deletes.EstimatedRatio = min(1, float64(c.Deletes.Rows+c.Deletes.EqualityRecords)/float64(c.Data.Rows))
	}
	c.Manifests.Target = c.opts.ManifestSize

	c.Sort.OrderID = c.meta.DefaultSortOrder()
	if order, err := rowsort.FromTable(c.meta.SortOrder(), c.meta.CurrentSchema()); err != nil {
		c.Sort.Order = err.Error()
	} else {
		c.Sort.Order = order.String()
	}
	c.Sort.Overlap = c.overlap.Depths()
	if len(c.Sort.Overlap) > 0 && c.sample.files < c.Data.Files {
		c.Sort.SampledFiles = c.sample.files
	}

	// A rewrite leaves at least one file in each partition, and deletes without a partition slow them all.
	current, _ := c.cost.Scan(c.opts.TargetFileSize)
	fresh := 0.0
	for key, p := range c.partitions {
		before, after := c.costs[key].Scan(c.opts.TargetFileSize)
		p.ScanCost = costRatio(before, after)
		fresh += after
	}
	if c.opts.Where == "" && c.Partitions.UnattributedFiles == 0 && fresh > 0 {
		c.ScanCost = costRatio(current, fresh)
	}

	c.Partitions.Count, c.Partitions.Worst = len(c.partitions), c.worstPartitions()
	var saved, rewritten int64
	for _, p := range c.partitions {
		files, bytes := p.tiers.Mergeable()
		if after := (bytes + c.opts.TargetFileSize - 1) / c.opts.TargetFileSize; files >= int64(c.opts.MinInputFiles) && after < files {
			saved = saved + files - max(1, after)
			rewritten += bytes
		}
	}
	deletes := c.Deletes.PositionFiles + c.Deletes.Vectors + c.Deletes.EqualityFiles
	requests := c.Data.Files + deletes + int64(c.Manifests.Count)
	c.Compaction = CompactionEstimate{
		FilesBefore: c.Data.Files, FilesAfter: c.Data.Files - saved, RequestsBefore: requests, RequestsAfter: requests - saved, Bytes: rewritten,
	}
}

// costRatio rounds to one decimal, which is all the precision that an estimated scan cost has.
func costRatio(current, fresh float64) float64 {
	return max(1, math.Round(10*current/max(1, fresh))/10)
}

// worstPartitions returns the partitions with the highest scan cost, breaking ties by their small files.
func (c *healthCollector) worstPartitions() []Partition {
	out := make([]Partition, 0, len(c.partitions))
	for _, p := range c.partitions {
		out = append(out, p.Partition)
	}
	slices.SortFunc(out, func(a, b Partition) int {
		return cmp.Or(cmp.Compare(b.ScanCost, a.ScanCost), cmp.Compare(b.SmallFiles, a.SmallFiles),
			cmp.Compare(b.Files, a.Files), cmp.Compare(a.Name, b.Name))
	})
	return slices.Clone(out[:min(len(out), maxListed)])
}

// summarizeSnapshots counts snapshots by age and lists the refs by name. written has the bytes that each
// snapshot has added, for the summaries that lack them.
func summarizeSnapshots(md table.Metadata, now time.Time, written map[int64]int64) Snapshots {
	limits := []struct {
		name string
		d    time.Duration
	}{{"1h", time.Hour}, {"1d", 24 * time.Hour}, {"7d", 7 * 24 * time.Hour}, {"30d", 30 * 24 * time.Hour}, {"", 0}}
	out := Snapshots{Refs: []Ref{}}
	for _, l := range limits {
		out.Ages = append(out.Ages, AgeBucket{Under: l.name})
	}

	times := map[int64]*time.Time{}
	for _, s := range md.Snapshots() {
		at := time.UnixMilli(s.TimestampMs).UTC()
		times[s.SnapshotID] = &at
		if out.Oldest == nil || at.Before(*out.Oldest) {
			out.Oldest = &at
		}
		if out.Newest == nil || at.After(*out.Newest) {
			out.Newest = &at
		}
		out.Count++
		if s.Summary != nil {
			added := cmp.Or(history.Count(&s, "added-files-size"), written[s.SnapshotID])
			if history.PreservesRows(s.Summary) {
				out.RewrittenBytes += added
			} else {
				out.WrittenBytes += added
			}
		}
		for i, l := range limits {
			if l.d == 0 || now.Sub(at) < l.d {
				out.Ages[i].Snapshots++
				break
			}
		}
	}

	for name, ref := range md.Refs() {
		out.Refs = append(out.Refs, Ref{Name: name, Type: string(ref.SnapshotRefType), SnapshotID: ref.SnapshotID, At: times[ref.SnapshotID]})
	}
	slices.SortFunc(out.Refs, func(a, b Ref) int { return cmp.Compare(a.Name, b.Name) })
	return out
}
