package compact

import (
	"context"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/iceberg/support"
	"compactor/internal/outcome"
)

// CountUnsupportedFiles counts the data files below smallBytes that stay unmerged only because of their file format or the
// table's write format. It omits the partitions with fewer than minFiles of them, which no compaction would merge.
func CountUnsupportedFiles(ctx context.Context, tbl *table.Table, smallBytes int64, minFiles int) (files int, _ error) {
	if tbl.CurrentSnapshot() == nil {
		return 0, nil
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, tbl.CurrentSnapshot())
	if err != nil {
		return 0, err
	}
	keys := partition.KeysByManifest(manifest.NewSpecs(tbl.Metadata()), manifests)

	ofTable, _ := support.TableLimitation(tbl)
	var mu sync.Mutex
	byPartition := map[uint64]int{}
	err = reader.All(ctx, manifests, func(i int, e iceberg.ManifestEntry) {
		df := e.DataFile()
		isUnsupported := ofTable == outcome.LimitationFileFormat || support.FileLimitation(df) == outcome.LimitationFileFormat
		if isUnsupported && df.ContentType() == iceberg.EntryContentData && df.FileSizeBytes() < smallBytes {
			key := keys[i].Hash(df)
			mu.Lock()
			defer mu.Unlock()
			byPartition[key]++
		}
	})
	for _, n := range byPartition {
		if n >= max(2, minFiles) {
			files += n
		}
	}
	return files, err
}
