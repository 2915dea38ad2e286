package manifest

import (
	"context"
	"math"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"

	"compactor/internal/scalar"
)

// manifestKind is what all entries of a manifest have in common.
type manifestKind struct {
	spec    int32
	content iceberg.ManifestContent
}

func kindOf(m iceberg.ManifestFile) manifestKind {
	return manifestKind{m.PartitionSpecID(), m.ManifestContent()}
}

func kindOfFile(df iceberg.DataFile) manifestKind {
	if df.ContentType() == iceberg.EntryContentData {
		return manifestKind{df.SpecID(), iceberg.ManifestContentData}
	}
	return manifestKind{df.SpecID(), iceberg.ManifestContentDeletes}
}

// origin records where and when a file's entry was read.
type origin struct {
	manifest string
	sequence int64 // the table's last sequence number at the time, or 0 if it is unknown
}

// originOf returns the origin of df, or nil if it is unknown.
func originOf(df iceberg.DataFile) *origin {
	switch f := df.(type) {
	case *slimFile:
		return f.origin
	case *decodedFile:
		return f.origin
	default:
		return nil
	}
}

// SetOrigin records that a file without statistics is listed in m, in a snapshot with the given
// sequence number. It spares a commit the search for a file that does not come directly from a Reader.
func SetOrigin(df iceberg.DataFile, m iceberg.ManifestFile, sequence int64) {
	if f, slim := df.(*slimFile); slim {
		f.origin = &origin{manifest: m.FilePath(), sequence: sequence}
	}
}

// locate returns the paths of the manifests that hold files. A file that was read from one of the
// manifests needs no search. The others are sought where the partition summaries suggest, and then
// everywhere else, so incorrect summaries cost only time.
func (r Reader) locate(ctx context.Context, manifests []iceberg.ManifestFile, files []iceberg.DataFile) (map[string]bool, error) {
	listed := pathSet(manifests)
	holders := make(map[string]bool)
	missing := make(map[string]int) // number of entries, by fileKey
	var sought []iceberg.DataFile
	for _, df := range files {
		if from := originOf(df); from != nil && listed[from.manifest] {
			holders[from.manifest] = true
		} else {
			missing[fileKey(df)] = 0
			sought = append(sought, df)
		}
	}
	// The search also finds the entries of a duplicate whose origin is known.
	for _, df := range files {
		if n, isSought := missing[fileKey(df)]; isSought {
			missing[fileKey(df)] = n + 1
		}
	}

	var mu sync.Mutex
	for _, candidates := range r.splitBySummaries(manifests, sought) {
		if !slices.ContainsFunc(sought, func(df iceberg.DataFile) bool { return missing[fileKey(df)] > 0 }) {
			break
		}
		err := r.PathsOnly().All(ctx, candidates, func(i int, e iceberg.ManifestEntry) {
			key := fileKey(e.DataFile())
			mu.Lock()
			defer mu.Unlock()
			if n, isSought := missing[key]; isSought {
				missing[key] = n - 1
				holders[candidates[i].FilePath()] = true
			}
		})
		if err != nil {
			return nil, err
		}
	}
	return holders, nil
}

// locateAddedAgain returns the paths of the manifests in which a commit added one of files again
// after it was read. keys holds the fileKey of each file.
func (r Reader) locateAddedAgain(ctx context.Context, manifests []iceberg.ManifestFile, files []iceberg.DataFile, keys map[string]bool) (map[string]bool, error) {
	readAt := int64(math.MaxInt64)
	for _, df := range files {
		if from := originOf(df); from != nil {
			readAt = min(readAt, from.sequence)
		}
	}
	newer := slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool { return m.SequenceNum() <= readAt || !m.HasAddedFiles() })
	candidates := r.splitBySummaries(newer, files)[0]

	var mu sync.Mutex
	holders := make(map[string]bool)
	return holders, r.PathsOnly().All(ctx, candidates, func(i int, e iceberg.ManifestEntry) {
		if keys[fileKey(e.DataFile())] {
			mu.Lock()
			defer mu.Unlock()
			holders[candidates[i].FilePath()] = true
		}
	})
}

// splitBySummaries returns the manifests whose partition summaries admit one of the files, and the rest.
func (r Reader) splitBySummaries(manifests []iceberg.ManifestFile, files []iceberg.DataFile) [2][]iceberg.ManifestFile {
	byKind := make(map[manifestKind][]iceberg.DataFile)
	for _, df := range files {
		byKind[kindOfFile(df)] = append(byKind[kindOfFile(df)], df)
	}

	values := make(map[manifestKind][]fieldValues)
	var likely, rest []iceberg.ManifestFile
	for _, m := range manifests {
		kind := kindOf(m)
		if values[kind] == nil {
			_, fields := r.partitioning(m)
			values[kind] = collectValues(fields, byKind[kind])
		}

		summaries := m.Partitions()
		admits := len(summaries) != len(values[kind]) || slices.EqualFunc(values[kind], summaries, fieldValues.overlaps)
		if admits && len(byKind[kind]) > 0 {
			likely = append(likely, m)
		} else {
			rest = append(rest, m)
		}
	}
	return [2][]iceberg.ManifestFile{likely, rest}
}

// fieldValues holds the values that some files have in one partition field.
type fieldValues struct {
	typ    iceberg.Type
	sorted []any // normalized
	null   bool
}

func collectValues(fields []field, files []iceberg.DataFile) []fieldValues {
	out := make([]fieldValues, len(fields))
	for i, f := range fields {
		values := fieldValues{typ: f.typ}
		for _, df := range files {
			if v, err := normalizeValueAs(f.typ, df.Partition()[f.id]); err == nil {
				values.sorted = append(values.sorted, v)
			} else {
				values.null = true
			}
		}
		slices.SortFunc(values.sorted, scalar.Compare)
		out[i] = values
	}
	return out
}

// overlaps reports whether a manifest with the given summary may have one of the values.
func (v fieldValues) overlaps(summary iceberg.FieldSummary) bool {
	low := summaryBound(v.typ, summary.LowerBound)
	high := summaryBound(v.typ, summary.UpperBound)
	if low == nil || high == nil || (v.null && summary.ContainsNull) {
		return true
	}
	i, _ := slices.BinarySearchFunc(v.sorted, low, scalar.Compare)
	return i < len(v.sorted) && scalar.Compare(v.sorted[i], high) <= 0
}

// summaryBound returns the normalized value of a partition summary's bound, or nil if it is
// missing, empty or invalid.
func summaryBound(typ iceberg.Type, bound *[]byte) any {
	if len(valueOrZero(bound)) == 0 {
		return nil
	}
	return scalar.DecodeBound(typ, *bound)
}
