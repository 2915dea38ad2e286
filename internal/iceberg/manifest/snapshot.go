package manifest

import (
	"cmp"
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/scalar"
)

// OpenSnapshot returns a Reader for tbl and the manifests of a snapshot, which must not be nil.
func OpenSnapshot(ctx context.Context, tbl *table.Table, snapshot *table.Snapshot) (Reader, []iceberg.ManifestFile, error) {
	r, err := NewReader(ctx, tbl)
	if err != nil {
		return Reader{}, nil, err
	}
	manifests, err := r.List(*snapshot)
	return r, manifests, err
}

// lowerBounds returns the partition fields of a manifest, and the normalized lower bounds that the manifest list records
// for them. A bound is nil if it is missing.
func (r Reader) lowerBounds(m iceberg.ManifestFile) (fields []field, bounds []any) {
	_, fields = r.partitioning(m)
	summaries := m.Partitions()
	for i := range min(len(fields), len(summaries)) {
		bounds = append(bounds, summaryBound(fields[i].typ, summaries[i].LowerBound))
	}
	return fields, bounds
}

// LowestPartition returns the normalized lower bounds that the manifest list records for the partition fields of m, by
// field ID. A bound is nil if it is missing.
func (r Reader) LowestPartition(m iceberg.ManifestFile) map[int]any {
	fields, bounds := r.lowerBounds(m)
	lowest := make(map[int]any, len(bounds))
	for i, bound := range bounds {
		lowest[fields[i].id] = bound
	}
	return lowest
}

// SortByPartition sorts manifests by partition spec, lower partition bounds and sequence number.
func (r Reader) SortByPartition(manifests []iceberg.ManifestFile) {
	lowest := make(map[iceberg.ManifestFile][]any, len(manifests))
	for _, m := range manifests {
		_, lowest[m] = r.lowerBounds(m)
	}

	slices.SortStableFunc(manifests, func(a, b iceberg.ManifestFile) int {
		if c := cmp.Compare(a.PartitionSpecID(), b.PartitionSpecID()); c != 0 {
			return c
		}
		return cmp.Or(slices.CompareFunc(lowest[a], lowest[b], scalar.Compare), cmp.Compare(a.MinSequenceNum(), b.MinSequenceNum()))
	})
}

// LiveDataFiles returns the live data files of a snapshot in manifest order, without their column
// statistics.
func LiveDataFiles(ctx context.Context, tbl *table.Table, snapshot *table.Snapshot) ([]iceberg.DataFile, error) {
	r, manifests, err := OpenSnapshot(ctx, tbl, snapshot)
	if err != nil {
		return nil, err
	}

	files := make([][]iceberg.DataFile, len(manifests))
	err = r.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		if df := e.DataFile(); df.ContentType() == iceberg.EntryContentData {
			files[i] = append(files[i], WithoutStatistics(df, df.Partition()))
		}
	})
	return slices.Concat(files...), err
}
