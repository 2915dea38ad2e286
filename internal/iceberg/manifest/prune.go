package manifest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
	"github.com/twmb/avro/ocf"

	"compactor/internal/tableio"
)

// Prune returns those manifests of the current snapshot whose partition summaries admit rows that match
// a condition. It reads only the manifest list.
//
// iceberg-go does not export its evaluator for summaries. Prune therefore plans a scan in which every
// manifest is an empty data manifest, and records which of them the scan opens.
func Prune(ctx context.Context, tbl *table.Table, where iceberg.BooleanExpression, manifests []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	list := tbl.CurrentSnapshot().ManifestList
	if list == "" {
		return slices.Clone(manifests), nil
	}
	view, err := scannable(ctx, tbl, func(_ string, row object) {
		row["content"] = int(iceberg.ManifestContentData)
		row["added_files_count"], row["existing_files_count"] = 1, 0 // A scan allocates a task for each file.
	})
	if err != nil {
		return nil, err
	}

	storage := &emptyManifests{list: list}
	if storage.IO, err = view.FS(ctx); err != nil {
		return nil, fmt.Errorf("open storage of table: %w", err)
	}
	if storage.empty, err = encodeEmptyManifest(); err != nil {
		return nil, err
	}
	if _, err := tableio.ForIcebergGo(tbl, storage).Scan(table.WithRowFilter(where)).PlanFiles(ctx); err != nil {
		return nil, fmt.Errorf("find manifests matching the condition: %w", err)
	}

	return slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool {
		_, opened := storage.opened.Load(m.FilePath())
		return !opened
	}), nil
}

// encodeEmptyManifest returns a file that counts as a data manifest of format version 1, which a list of
// any version may reference.
func encodeEmptyManifest() ([]byte, error) {
	schema, err := entrySchema(maxVersion, nil)
	if err != nil {
		return nil, err
	}
	var out bytes.Buffer
	writer, err := ocf.NewWriter(&out, schema)
	if err == nil {
		err = writer.Close()
	}
	if err != nil {
		return nil, fmt.Errorf("encode an empty manifest: %w", err)
	}
	return out.Bytes(), nil
}

// emptyManifests serves an empty manifest in place of every file but the manifest list.
type emptyManifests struct {
	icebergio.IO

	list   string
	empty  []byte
	opened sync.Map // a set of paths
}

func (s *emptyManifests) Open(path string) (icebergio.File, error) {
	if path == s.list {
		return s.IO.Open(path) //nolint:wrapcheck // A transparent decorator.
	}
	s.opened.Store(path, true)
	return substituteFile{normalizedFile{converted: bytes.NewReader(s.empty)}}, nil
}

// substituteFile is a normalizedFile with no stored file behind it.
type substituteFile struct{ normalizedFile }

func (substituteFile) Close() error { return nil }
