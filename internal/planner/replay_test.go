package planner

import (
	"fmt"
	"maps"
	"math"
	"math/rand/v2"
	"slices"
	"sort"
	"strconv"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/rowsort"
)

// The replay's target file size, row size and number of distinct sort keys.
const (
	replayTarget = 512 * mib
	rowBytes     = 100
	keySpace     = 1 << 40
)

// replay is a table without storage. It applies plans to its manifest entries, on a virtual clock.
type replay struct {
	t       *testing.T
	meta    table.Metadata
	options Options
	random  *rand.Rand

	now      time.Time
	sequence int64
	times    map[int64]time.Time // of the commits, by sequence number
	entries  []*snapshot.Entry
	files    int // that were ever created

	ingested, rewritten int64 // bytes of data files
}

func newReplay(t *testing.T, sorted bool) *replay {
	t.Helper()
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{2}, FieldID: 1000, Name: "s", Transform: iceberg.IdentityTransform{}})
	r := &replay{
		t: t, meta: newTestTable(t, spec, nil).Metadata(), random: rand.New(rand.NewPCG(1, 1)), now: time.Unix(1e9, 0), times: map[int64]time.Time{},
		// These are the settings of the command line.
		options: Options{
			RequireGain: true, ConvertDeletes: true, MaxOverlap: 6,
			MaxGroupBytes: 2 * replayTarget, MaxOverlapBytes: 7 * replayTarget, MaxSortBytes: DefaultMaxGroupBytes,
		},
	}
	if sorted {
		r.options.SortBy = "id"
	}
	return r
}

type withSnapshots struct {
	table.Metadata

	snapshots []table.Snapshot
}

func (s withSnapshots) Snapshots() []table.Snapshot { return s.snapshots }

// table returns the table with the snapshots that added its live files.
func (r *replay) table() *table.Table {
	meta, seen := withSnapshots{Metadata: r.meta}, map[int64]bool{}
	for _, e := range r.entries {
		if !seen[e.Sequence] {
			seen[e.Sequence] = true
			meta.snapshots = append(meta.snapshots, table.Snapshot{SnapshotID: e.Sequence, SequenceNumber: e.Sequence, TimestampMs: r.times[e.Sequence].UnixMilli()})
		}
	}
	return table.New(table.Identifier{"db", "t"}, meta, "", nil, nil)
}

// commit starts a new snapshot after some time.
func (r *replay) commit(after time.Duration) {
	r.now, r.sequence = r.now.Add(after), r.sequence+1
	r.times[r.sequence] = r.now
}

// add adds a file to the latest snapshot. change completes its description.
func (r *replay) add(content iceberg.ManifestEntryContent, part any, suffix string, rows int64, change func(*iceberg.DataFileBuilder)) *snapshot.Entry {
	size := rows * rowBytes
	if content != iceberg.EntryContentData {
		size = 1000 + 4*rows
	}
	r.files++
	b, err := iceberg.NewDataFileBuilder(r.meta.PartitionSpec(), content, strconv.Itoa(r.files)+suffix, iceberg.ParquetFile, map[int]any{1000: part}, nil, nil, max(1, rows), max(1, size))
	require.NoError(r.t, err)
	change(b)

	e := snapshot.NewEntry(table.New(nil, r.meta, "", nil, nil), b.Build(), r.sequence)
	e.SnapshotID = r.sequence
	r.entries = append(r.entries, e)
	return e
}

// addData adds a data file with uniformly distributed keys.
func (r *replay) addData(part any, suffix string, bytes int64, low, high float64) {
	e := r.add(iceberg.EntryContentData, part, suffix, bytes/rowBytes, func(*iceberg.DataFileBuilder) {})
	e.Ranges = []rowsort.Range{{Low: fmt.Sprintf("%013.0f", low), High: fmt.Sprintf("%013.0f", high), Known: true}}
}

// ingest adds the given multiple of the target size to a partition, in files that span all keys.
func (r *replay) ingest(part, files int, targets float64) {
	for range files {
		bytes := int64(targets * replayTarget / float64(files))
		r.addData(strconv.Itoa(part), ".parquet", bytes, 0, keySpace)
		r.ingested += bytes
	}
}

// addLayer adds a sorted run of full-size files that does not count as ingested.
func (r *replay) addLayer(files int) {
	r.commit(0)
	for i := range files {
		r.addData("0", ".parquet", replayTarget, float64(i)*keySpace/float64(files)+1, float64(i+1)*keySpace/float64(files))
	}
}

func (r *replay) addEquality(part any, keys int64) *snapshot.Entry {
	return r.add(iceberg.EntryContentEqDeletes, part, ".parquet", keys, func(b *iceberg.DataFileBuilder) { b.EqualityFieldIDs([]int{1}) })
}

func (r *replay) addPositions(part any, dataPath string, rows int64) *snapshot.Entry {
	return r.add(iceberg.EntryContentPosDeletes, part, ".parquet", rows, func(b *iceberg.DataFileBuilder) {
		if dataPath != "" {
			b.ReferencedDataFile(dataPath)
		}
	})
}

func (r *replay) plan() (*table.Table, *Plan) {
	tbl := r.table()
	r.options.Now = r.now
	p := planEntries(r.t, tbl, r.entries, r.options)
	p.SequenceNumber = r.sequence
	return tbl, p
}

func (r *replay) remove(entries []*snapshot.Entry) {
	r.entries = slices.DeleteFunc(r.entries, func(e *snapshot.Entry) bool { return slices.Contains(entries, e) })
}

// run does what the compact step does, and returns the number of files that it replaced.
func (r *replay) run() (replaced int) {
	_, p := r.plan()
	for _, g := range p.Groups {
		r.rewrite(g)
		replaced += len(g.Files)
	}
	if len(p.Snapshot.Deletes.All) == 0 {
		return replaced
	}

	r.removeUnusedDeletes()
	replaced += r.convert()
	tbl, p := r.plan()
	for _, s := range NewMerges(tbl, p, nil).Partitions {
		r.merge(s)
		replaced += len(s.Deletes)
	}
	return replaced
}

// convert spreads the keys that are due evenly over their data files, and returns the number of delete files.
func (r *replay) convert() int {
	tbl, p := r.plan()
	c := NewConversion(tbl, p, new(snapshot.Coverage), nil)
	var all ReadCost
	for _, d := range c.Deletes {
		all.Add(d.File)
	}
	for _, f := range c.Files {
		all.Add(f.Data)
	}
	for _, f := range c.Files {
		r.addPositions(f.Data.Partition()[1000], f.Data.FilePath(), all.Keys*f.Data.Count()/all.Rows)
	}
	r.remove(c.Deletes)
	return len(c.Deletes)
}

func (r *replay) rewrite(g Group) {
	var inputs []*snapshot.Entry
	var live int64
	for _, f := range g.Files {
		inputs, live = append(inputs, f.Entry), live+g.markOf(f).liveBytes
	}
	r.remove(inputs)
	r.rewritten += live

	for i := range g.Outputs {
		low, high := 0.0, float64(keySpace)
		if len(g.Sorting.Keys) > 0 {
			low, high = quantile(inputs, float64(i)/float64(g.Outputs))+1, quantile(inputs, float64(i+1)/float64(g.Outputs))
		}
		r.addData(inputs[0].File.Partition()[1000], g.OutputSuffix(), live/int64(g.Outputs), low, high)
	}
}

// quantile returns the key below which the files have the given ratio of their bytes.
func quantile(files []*snapshot.Entry, ratio float64) float64 {
	type span struct{ low, high, bytes float64 }
	var spans []span
	var total float64
	for _, e := range files {
		low, _ := strconv.ParseFloat(e.Ranges[0].Low, 64)
		high, _ := strconv.ParseFloat(e.Ranges[0].High, 64)
		spans, total = append(spans, span{low, high, float64(entrySize(e))}), total+float64(entrySize(e))
	}

	return float64(sort.Search(keySpace, func(key int) bool {
		var below float64
		for _, s := range spans {
			below += s.bytes * min(1, max(0, (float64(key)-s.low)/(s.high-s.low)))
		}
		return below > 0 && below >= ratio*total
	}))
}

func (r *replay) removeUnusedDeletes() {
	s, err := snapshot.New(r.meta, r.entries)
	require.NoError(r.t, err)
	used := map[*snapshot.Entry]bool{}
	for _, e := range s.Data {
		applied, err := s.Deletes.ForFile(e)
		require.NoError(r.t, err)
		for _, d := range append(applied.Entries(), e) {
			used[d] = true
		}
	}
	r.entries = slices.DeleteFunc(r.entries, func(e *snapshot.Entry) bool { return !used[e] })
}

func (r *replay) merge(s *PartitionDeletes) {
	var newest int64
	records := map[string]int64{} // by data file
	for _, d := range s.Deletes {
		records[d.ReferencedFile(nil)] += d.File.Count()
		newest = max(newest, d.Sequence)
	}
	r.remove(s.Deletes)

	part := s.Deletes[0].File.Partition()[1000]
	for _, path := range slices.Sorted(maps.Keys(records)) {
		r.addPositions(part, path, records[path]).Sequence = newest
	}
}

func (r *replay) data() []*snapshot.Entry {
	return slices.DeleteFunc(slices.Clone(r.entries), func(e *snapshot.Entry) bool { return e.File.ContentType() != iceberg.EntryContentData })
}

// smallFiles returns the mean number of small data files per partition.
func (r *replay) smallFiles() float64 {
	small, partitions := 0, map[string]bool{}
	for _, e := range r.data() {
		small, partitions[e.PartitionKey] = small+boolToInt(entrySize(e) < replayTarget*minFileSizePercent/100), true
	}
	return float64(small) / float64(len(partitions))
}

// queryFiles returns the number of files that a query for a random key opens.
func (r *replay) queryFiles() float64 {
	s, err := snapshot.New(r.meta, r.entries)
	require.NoError(r.t, err)
	key, opened := fmt.Sprintf("%013d", r.random.Int64N(keySpace)), map[*snapshot.Entry]bool{}
	for _, e := range s.Data {
		if e.Ranges[0].Low <= key && key <= e.Ranges[0].High {
			applied, err := s.Deletes.ForFile(e)
			require.NoError(r.t, err)
			for _, d := range append(applied.Entries(), e) {
				opened[d] = true
			}
		}
	}
	return float64(len(opened))
}

const runsPerDay = 288

func appends(files int, targets float64) func(*replay, int) {
	return func(r *replay, _ int) { r.ingest(0, files, targets) }
}

func lateRows(r *replay, run int) {
	day := run / runsPerDay
	r.ingest(day, 5, 1.0/200)
	r.ingest(day-1-r.random.IntN(30), 1, 0.02/200)
}

// upserts returns a workload that has an equality delete file for each data file, as in Flink's upsert mode.
func upserts(files int, targets float64) func(*replay, int) {
	return func(r *replay, _ int) {
		r.ingest(0, files, targets)
		for range files {
			r.addEquality("0", int64(targets*replayTarget/rowBytes/float64(files)))
		}
	}
}

// updates returns a merge-on-read workload that updates random rows of a table of 20 full-size files.
func updates(fileScoped bool) func(*replay, int) {
	const targets = 1.0 / 100
	return func(r *replay, _ int) {
		if !fileScoped {
			r.addPositions("0", "", replayTarget/rowBytes/100)
		}
		for _, e := range r.data() {
			if rows := int64(float64(e.File.Count()) * targets / 20); fileScoped && rows > 0 {
				r.addPositions("0", e.Path(), rows)
			}
		}
		r.ingest(0, 5, targets)
	}
}

func TestReplay_BoundsCostAndFiles(t *testing.T) {
	for name, c := range map[string]struct {
		runs     int
		interval time.Duration // five minutes by default
		layers   []int         // the initial full-size files of each sorted run
		sorted   bool
		arrive   func(r *replay, run int)
		// The limits on write amplification, and on the mean of smallFiles and of queryFiles. 0 sets none.
		amplification, small, query float64
	}{
		"appends of a 200th":     {runs: 3000, arrive: appends(5, 1.0/200), amplification: 8, small: 4},
		"appends of a 20th":      {runs: 1000, arrive: appends(5, 1.0/20), amplification: 5, small: 3},
		"appends of a 5000th":    {runs: 6000, arrive: appends(5, 1.0/5000), amplification: 12, small: 5},
		"one file per run":       {runs: 3000, arrive: appends(1, 1.0/200), amplification: 8, small: 6},
		"nightly runs":           {runs: 300, interval: 24 * time.Hour, arrive: appends(50, 1.0/200), amplification: 8, small: 4},
		"late rows":              {runs: 10 * runsPerDay, arrive: lateRows, amplification: 8, small: 6},
		"six layers":             {runs: 20, layers: []int{6, 6, 6, 6, 6, 2}, sorted: true, arrive: appends(5, 1.0/100), amplification: 8, query: 10},
		"sorted for 28 days":     {runs: 28 * runsPerDay, layers: []int{20}, sorted: true, arrive: appends(5, 1.0/100), amplification: 15, query: 10},
		"upserts for a day":      {runs: runsPerDay, layers: []int{20}, arrive: upserts(5, 1.0/100), amplification: 8, query: 20},
		"upserts, nightly":       {runs: 10, interval: 24 * time.Hour, layers: []int{200}, arrive: upserts(1200, 1), amplification: 2},
		"file-scoped updates":    {runs: runsPerDay, layers: []int{20}, arrive: updates(true), amplification: 12, query: 20},
		"partition-wide updates": {runs: runsPerDay, layers: []int{20}, arrive: updates(false), amplification: 12, query: 20},
		"bursts": {runs: 3000, amplification: 8, small: 5, arrive: func(r *replay, run int) {
			if run%100 < 5 {
				r.ingest(0, 40, 1.0/20)
			} else if run%7 == 0 {
				r.ingest(0, 1, 1.0/10_000)
			}
		}},
		"uneven sizes": {runs: 3000, amplification: 8, small: 6, arrive: func(r *replay, _ int) {
			r.ingest(0, 1+r.random.IntN(8), math.Pow(10, -1.5-3*r.random.Float64()))
		}},
		"shrinking arrivals": {runs: 600, amplification: 8, small: 8, arrive: func(r *replay, run int) { r.ingest(0, 5, math.Pow(0.98, float64(run))/100) }},
		"many partitions": {runs: 2000, amplification: 8, small: 6, arrive: func(r *replay, _ int) {
			for range 5 {
				r.ingest(r.random.IntN(40), 1, 1.0/300)
			}
		}},
		"a load every third day": {runs: 3000, interval: 12 * time.Hour, amplification: 12, small: 4, arrive: func(r *replay, run int) {
			if run%6 == 0 {
				r.ingest(0, 5, 1.0/200)
			}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newReplay(t, c.sorted)
			for _, files := range c.layers {
				r.addLayer(files)
			}

			var small, query float64
			for run := range c.runs {
				r.commit(max(c.interval, 5*time.Minute))
				c.arrive(r, run)
				r.run()
				small += r.smallFiles() / float64(c.runs)
				if c.query > 0 {
					query += r.queryFiles() / float64(c.runs)
				}
			}

			amplification := float64(r.rewritten) / float64(r.ingested)
			t.Logf("write amplification %.1f, %.1f small files per partition, %.1f files per query", amplification, small, query)
			assert.LessOrEqual(t, amplification, c.amplification)
			assert.LessOrEqual(t, query, c.query)
			if c.small > 0 {
				assert.LessOrEqual(t, small, c.small)
			}
			assert.Zero(t, r.run(), "a second run has no work")
		})
	}
}
