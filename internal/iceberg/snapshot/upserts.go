package snapshot

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
)

// A running job keeps the partition spec that it started with, and its equality deletes apply only to
// files of that spec. If a compaction moved a row to the current spec, the next upsert would duplicate
// the row instead of replacing it. Such files are therefore rewritten within their own spec.

// maxUpsertsExamined bounds the manifest lists that are read to find concurrent upsert jobs.
const maxUpsertsExamined = 32

// findUpsertSpecs returns the time of the last upsert with each previous spec that is still in use, in Unix
// milliseconds. It reads nothing unless a previous, partitioned spec has data files.
func findUpsertSpecs(ctx context.Context, tbl *table.Table, reader manifest.Reader, manifests []iceberg.ManifestFile, since time.Time) (map[int]int64, error) {
	previous := map[int]bool{}
	for _, spec := range tbl.Metadata().PartitionSpecs() {
		previous[spec.ID()] = spec.ID() != tbl.Metadata().DefaultPartitionSpec() && !spec.IsUnpartitioned()
	}
	hasFiles := slices.ContainsFunc(manifests, func(m iceberg.ManifestFile) bool {
		return previous[int(m.PartitionSpecID())] && (m.HasAddedFiles() || m.HasExistingFiles())
	})
	if !hasFiles {
		return nil, nil
	}

	upserts, err := reader.RecentUpserts(ctx, since.UnixMilli(), maxUpsertsExamined)
	if err != nil {
		return nil, fmt.Errorf("find recent upserts: %w", err)
	}
	last := map[int]int64{}
	for i, u := range upserts {
		for _, spec := range u.Specs {
			if previous[spec] && !wasRestarted(upserts, i) {
				last[spec] = max(last[spec], u.TimestampMs)
			}
		}
	}
	return last, nil
}

// wasRestarted reports whether the writer of upserts[i] has since changed to other specs for good. If
// it had used those specs before as well, two jobs run concurrently. upserts are ordered newest first.
func wasRestarted(upserts []manifest.Upsert, i int) bool {
	if upserts[i].Writer == "" { // The later upserts may be another job's.
		return false
	}
	latest := upserts[slices.IndexFunc(upserts, func(u manifest.Upsert) bool { return u.Writer == upserts[i].Writer })]
	return !slices.ContainsFunc(upserts[i:], func(u manifest.Upsert) bool { return u.Writer == latest.Writer && slices.Equal(u.Specs, latest.Specs) })
}
