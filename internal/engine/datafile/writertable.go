package datafile

import (
	"errors"
	"fmt"
	"maps"
	"strconv"
	"strings"
	"sync"

	"github.com/apache/arrow-go/v18/parquet"
	"github.com/apache/arrow-go/v18/parquet/pqarrow"
	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/property"
)

// PlaceholderLocation is the placeholder table location given to iceberg-go's writer. Its storage
// must redirect files created under it to the table's data location.
const PlaceholderLocation = "library://writes"

// WriterTables creates views of one table for writing. It reuses their metadata, because copying it
// takes time in proportion to the number of snapshots. It is safe for concurrent use. A nil
// WriterTables reuses nothing.
type WriterTables struct {
	mu        sync.Mutex
	overrides iceberg.Properties // of the latest view
	metadata  table.Metadata
}

// Get returns a view of tbl with its properties adjusted for writing. The view is never
// committed and has no storage. modes are the metrics modes by field ID. plainFloats
// disables dictionary encoding for floating-point columns.
func (w *WriterTables) Get(tbl *table.Table, modes map[int]string, plainFloats bool) (*table.Table, error) {
	props := tbl.Properties()
	// iceberg-go spells codecs and parses Booleans differently from Iceberg Java.
	codec := strings.ReplaceAll(property.CodecName(props), "_", "")
	overrides := iceberg.Properties{
		property.CompressionCodecKey:  codec,
		table.ParquetShredVariantsKey: strconv.FormatBool(property.Bool(props, table.ParquetShredVariantsKey, false)),
	}
	if props[property.CompressionLevelKey] == "" && codec == "zstd" {
		overrides[property.CompressionLevelKey] = fastCompressionLevel
	}
	overrides[table.ParquetPageVersionKey] = icebergGoPageVersion(props)

	if err := addColumnPathProperties(tbl, overrides, plainFloats); err != nil {
		return nil, err
	}
	if err := setMetricsModes(tbl, modes, overrides); err != nil {
		return nil, err
	}

	if w == nil {
		w = &WriterTables{}
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if !maps.Equal(w.overrides, overrides) || w.metadata.DefaultPartitionSpec() != tbl.Metadata().DefaultPartitionSpec() {
		meta, err := writerMetadata(tbl, overrides)
		if err != nil {
			return nil, err
		}
		w.overrides, w.metadata = overrides, meta
	}
	return table.New(tbl.Identifier(), w.metadata, tbl.MetadataLocation(), nil, nil), nil
}

func writerMetadata(tbl *table.Table, overrides iceberg.Properties) (table.Metadata, error) {
	return manifest.ModifiedMetadata(tbl, func(b *table.MetadataBuilder) error {
		err := errors.Join(b.SetProperties(maps.Clone(overrides)), b.SetLoc(PlaceholderLocation), b.RemoveProperties([]string{table.WriteDataPathKey, table.ObjectStoreEnabledKey}))
		if err != nil || tbl.SortOrder().IsUnsorted() {
			return err
		}
		unsorted := table.UnsortedSortOrder // Otherwise the writer would needlessly sort each batch.
		return errors.Join(b.AddSortOrder(&unsorted), b.SetDefaultSortOrderID(table.UnsortedSortOrderID))
	})
}

// addColumnPathProperties copies per-column properties to out, keyed by Parquet path, which is how
// iceberg-go (v0.7.0) looks them up. Paths differ from schema names because
// names are sanitized and lists and maps have extra levels.
func addColumnPathProperties(tbl *table.Table, out iceberg.Properties, plainFloats bool) error {
	schema := tbl.Schema()
	_, leaves, err := storedColumns(schema, tbl.Properties())
	if err != nil {
		return err
	}

	for key, value := range tbl.Properties() {
		for _, prefix := range []string{property.BloomColumnPrefix, property.DictColumnPrefix} {
			name, found := strings.CutPrefix(key, prefix)
			field, known := schema.FindFieldByName(name)
			if !found || !known {
				continue
			}
			path := leaves[field.ID].path
			if path != "" && path != name {
				out[prefix+path] = value
			}
		}
	}

	if plainFloats {
		disableFloatDictionaries(schema, leaves, out)
	}
	return nil
}

// setMetricsModes adds the effective metrics modes to out, keyed by the column names in data files.
// iceberg-go (v0.7.0) looks modes up by those names and fails on an invalid mode.
func setMetricsModes(tbl *table.Table, modes map[int]string, out iceberg.Properties) error {
	stored, err := iceberg.SanitizeColumnNames(tbl.Schema())
	if err != nil {
		return fmt.Errorf("sanitize column names: %w", err)
	}

	props := tbl.Properties()
	defaultMode := property.DefaultMetricsMode(props)
	out[table.DefaultWriteMetricsModeKey] = defaultMode
	for id, mode := range modes {
		name, _ := stored.FindColumnName(id)
		if key := property.MetricsColumnPrefix + name; props.Get(key, defaultMode) != mode {
			out[key] = mode
		}
	}

	return nil
}

// storedColumns returns the sanitized schema of a table's data files and its leaf columns.
func storedColumns(schema *iceberg.Schema, props iceberg.Properties) (*iceberg.Schema, map[int]LeafColumn, error) {
	stored, err := iceberg.SanitizeColumnNames(schema)
	if err != nil {
		return nil, nil, fmt.Errorf("sanitize column names: %w", err)
	}
	sc, err := table.SchemaToArrowSchemaWithOptions(stored, table.ArrowSchemaOptions{IncludeFieldIDs: true, TableProperties: props})
	if err != nil {
		return nil, nil, fmt.Errorf("convert table schema to arrow: %w", err)
	}
	columns, err := pqarrow.ToParquet(sc, parquet.NewWriterProperties(), arrowProperties())
	if err != nil {
		return nil, nil, fmt.Errorf("convert table schema to parquet: %w", err)
	}
	return stored, LeafColumns(columns), nil
}

// disableFloatDictionaries turns off dictionary encoding for floating-point columns, under both
// their schema names and their Parquet paths.
func disableFloatDictionaries(sc *iceberg.Schema, leaves map[int]LeafColumn, out iceberg.Properties) {
	for id, leaf := range leaves {
		kind, found := sc.FindTypeByID(id)
		if !found {
			continue
		}
		switch kind.(type) {
		case iceberg.Float32Type, iceberg.Float64Type:
			name, _ := sc.FindColumnName(id)
			out[property.DictColumnPrefix+name] = "false"
			out[property.DictColumnPrefix+leaf.path] = "false"
		}
	}
}

// fastCompressionLevel is the default zstd level. The fastest level takes 25% less time and
// produces files that are just as small.
const fastCompressionLevel = "1"
