package tableplan

import (
	"cmp"
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/iceberg/sortorder"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/planner"
)

// A partition's observed order is determined from the column bounds of a sample of its files. These constants limit the
// samples, and so the memory that the bounds take.
const (
	// sampledFiles is the most files that are sampled in one partition.
	sampledFiles = 64
	// sampledColumns is the most columns whose bounds are examined.
	sampledColumns = 100
	// rangeBytes is the memory for the bounds of one file in one column.
	rangeBytes = 80
	// The samples that are in memory at once get an eighth of Options.Memory, or else of 1 GiB. Each further set of
	// samples reads the manifests again. The memory also limits the files of a plan, so a table with a dozen columns
	// needs one set, and no table needs more than ten.
	sampleMemoryDivisor = 8
	defaultMemory       = 1 << 30
)

// planInObservedOrder plans s so that rewrites keep the order that rows happen to have in a table without a sort order.
// Finding that order takes column bounds, which are slow to read. It therefore plans first, examines only the
// partitions that the plan asks for (see planner.Plan.Unobserved), and plans again until none is left. It adds the
// orders to r.Observed.
func planInObservedOrder(ctx context.Context, tbl *table.Table, r planner.Request, s *snapshot.Snapshot) (*planner.Plan, error) {
	if r.Observed == nil {
		r.Observed = make(map[string]*int)
	}
	for {
		// The planner needs each file's range in the column of its partition's observed order.
		byColumn := make(map[int][]*snapshot.Entry)
		for _, e := range s.Data {
			if id := r.Observed[e.Scope()]; id != nil {
				byColumn[*id] = append(byColumn[*id], e)
			}
		}
		for id, data := range byColumn {
			if err := s.ReadRanges(ctx, tbl, data, sortorder.ByColumn(tbl.Schema(), id)); err != nil {
				return nil, err
			}
		}

		p, err := planner.New(tbl, r, s)
		if err != nil {
			return nil, err
		}
		unobserved := p.Unobserved()
		if len(unobserved) == 0 || (r.IsEstimate && len(p.Groups) > 0) {
			return p, nil
		}

		columns, _ := sortableColumns(tbl.Schema(), s)
		sampleBytes := func(data []*snapshot.Entry) int64 {
			return int64(min(len(data), sampledFiles) * len(columns) * rangeBytes)
		}
		for partitions := range manifest.BatchesBySize(unobserved, cmp.Or(r.Options.Memory, defaultMemory)/sampleMemoryDivisor, sampleBytes) {
			if err := observe(ctx, tbl, p, partitions, r.Observed); err != nil {
				return nil, err
			}
		}
	}
}

// observe finds the column by which the files of each partition are ordered, from the column bounds of a sample of the
// files. Each element of partitions has the data files of one partition. It stores the column's field ID in observed,
// by Entry.Scope, or nil if the files show no order.
func observe(ctx context.Context, tbl *table.Table, p *planner.Plan, partitions [][]*snapshot.Entry, observed map[string]*int) error {
	columns, isKey := sortableColumns(tbl.Schema(), p.Snapshot)

	var entries []*snapshot.Entry
	ranges := make(map[*snapshot.Entry][]rowsort.Range)
	samples := make([]sortorder.Sample, len(partitions))
	for i, data := range partitions {
		samples[i] = sortorder.Sample{IsKey: isKey, SeemsAppended: !p.HasUpdates(data)}
		var total, rows float64
		for _, e := range data {
			total += float64(e.File.Count())
		}

		// A file is sampled in proportion to its rows, and also stands for the files that were passed over.
		for _, e := range data {
			rows += float64(e.File.Count())
			if len(data) > sampledFiles && rows <= total/sampledFiles {
				continue
			}
			entries = append(entries, e)
			ranges[e] = make([]rowsort.Range, len(columns))
			samples[i].Files = append(samples[i].Files, sortorder.SampledFile{Rows: rows, HasOneRow: e.File.Count() == 1, Sequence: e.Sequence, Ranges: ranges[e]})
			rows = 0
			if len(samples[i].Files) == sampledFiles {
				break
			}
		}
	}

	// Read the bounds for all partitions at once. The samples share the slices in ranges, so this fills them in.
	readRanges := sortorder.ColumnRanges(tbl.Metadata(), columns)
	err := snapshot.ForEachMetrics(ctx, tbl, entries, func(e *snapshot.Entry, df iceberg.DataFile) { readRanges(df, ranges[e]) })
	if err != nil {
		return err
	}

	for i, sample := range samples {
		scope := partitions[i][0].Scope()
		observed[scope] = nil
		c, found := sample.Observe()
		if !found {
			continue
		}
		observed[scope] = new(columns[c].Keys[0].FieldID)
		p.Snapshot.SetRanges(tbl, partitions[i], columns[c], func(e *snapshot.Entry) (rowsort.Range, bool) {
			if ranges[e] == nil {
				return rowsort.Range{}, false
			}
			return ranges[e][c], true
		})
	}
	return nil
}

// sortableColumns returns the columns that could be a partition's observed order, each as an ascending order by that
// column. isKey reports for each whether it is an identifier field or is used by an equality delete of s. Those columns
// come first, followed by the other top-level columns. At most sampledColumns are considered.
func sortableColumns(schema *iceberg.Schema, s *snapshot.Snapshot) (columns []sortorder.Sorting, isKey []bool) {
	keys := slices.Clone(schema.IdentifierFieldIDs)
	for _, d := range s.Deletes.All {
		keys = append(keys, d.File.EqualityFieldIDs()...)
	}
	slices.Sort(keys)
	keys = slices.Compact(keys)

	ids := slices.Clone(keys)
	for _, field := range schema.Fields() {
		if !slices.Contains(keys, field.ID) {
			ids = append(ids, field.ID)
		}
	}
	for i, id := range ids[:min(len(ids), sampledColumns)] {
		if column := sortorder.ByColumn(schema, id); len(column.Keys) > 0 {
			columns = append(columns, column)
			isKey = append(isKey, i < len(keys))
		}
	}
	return columns, isKey
}
