package planner

import (
	"context"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// readMetrics records the NaN counts of the planned files, and whether they have metrics beyond the
// default column limit. Column metrics are slow to decode, so it reads only those files' manifests.
func (p *Plan) readMetrics(ctx context.Context, tbl *table.Table) error {
	metrics := newMetricsReader(tbl, p.sorting)
	if !metrics.needed {
		return nil
	}

	wanted := make(map[iceberg.ManifestFile]map[string]*Entry)
	for _, g := range p.Groups {
		for _, f := range g.Files {
			if f.Entry.metricsLoaded {
				continue
			}
			m := f.Entry.manifest
			if wanted[m] == nil {
				wanted[m] = make(map[string]*Entry)
			}
			wanted[m][f.Data.FilePath()] = f.Entry
		}
	}
	if len(wanted) == 0 {
		return nil
	}

	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}

	reader.Bounds = true
	manifests := slices.Collect(maps.Keys(wanted))
	return reader.All(ctx, manifests, func(i int, me iceberg.ManifestEntry) {
		if e := wanted[manifests[i]][me.DataFile().FilePath()]; e != nil {
			metrics.read(e, me.DataFile())
		}
	})
}

// metricsReader extracts what a rewrite needs from a file's column metrics.
type metricsReader struct {
	needed      bool
	allZero     map[int]int64
	beyondLimit []int
}

func newMetricsReader(tbl *table.Table, sorting Sorting) metricsReader {
	r := metricsReader{allZero: make(map[int]int64), beyondLimit: fieldsBeyondMetricsLimit(tbl, sorting)}
	for _, id := range floatFields(nil, tbl.Schema().Fields()) {
		r.allZero[id] = 0
	}

	needsNaNs := len(r.allZero) > 0 && len(sorting.Keys) == 0 // Sorting decodes and counts all values.
	r.needed = needsNaNs || len(r.beyondLimit) > 0
	return r
}

func (r metricsReader) read(e *Entry, df iceberg.DataFile) {
	e.NaNs, e.extraMetrics, e.metricsLoaded = nanCounts(df, r.allZero), hasMetrics(df, r.beyondLimit), true
}

// nanCounts returns a file's valid NaN counts, or nil if it has no counts. Most files have no NaNs
// and share the map allZero.
func nanCounts(df iceberg.DataFile, allZero map[int]int64) map[int]int64 {
	if manifest.KnownNaNCounts(df, allZero) {
		return allZero
	}

	counts := df.NaNValueCounts()
	if len(counts) == 0 {
		return nil
	}
	out := make(map[int]int64, len(allZero))
	for id := range allZero {
		if n, ok := counts[id]; ok && n >= 0 && n <= df.Count() {
			out[id] = n
		}
	}
	if maps.Equal(out, allZero) {
		return allZero
	}
	return out
}

// floatFields appends the IDs of the columns that have NaN counts.
func floatFields(out []int, fields []iceberg.NestedField) []int {
	for _, f := range fields {
		switch t := f.Type.(type) {
		case *iceberg.StructType:
			out = floatFields(out, t.FieldList)
		case iceberg.Float32Type, iceberg.Float64Type:
			out = append(out, f.ID)
		}
	}
	return out
}
