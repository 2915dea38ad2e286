package avrofile

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"hash/maphash"
	"io"
	"strings"
	"sync"
	"unicode"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/twmb/avro"
)

const (
	magic     = "Obj\x01"
	schemaKey = "avro.schema"
	// headerReadSize is the size of the first read, in bytes. Most headers are smaller.
	headerReadSize = 64 << 10
)

var headerSchema = avro.MustParse(`{"type": "map", "values": "bytes"}`)

// metadataFields maps the field IDs of manifests and manifest lists to their names (Iceberg spec,
// "Manifests" and "Manifest Lists").
var metadataFields = map[string]string{
	"0": "status", "1": "snapshot_id", "2": "data_file", "3": "sequence_number", "4": "file_sequence_number",
	"100": "file_path", "101": "file_format", "102": "partition", "103": "record_count", "104": "file_size_in_bytes", "108": "column_sizes",
	"109": "value_counts", "110": "null_value_counts", "125": "lower_bounds", "128": "upper_bounds", "131": "key_metadata", "132": "split_offsets",
	"134": "content", "135": "equality_ids", "137": "nan_value_counts", "140": "sort_order_id", "142": "first_row_id", "143": "referenced_data_file",
	"144": "content_offset", "145": "content_size_in_bytes",
	"117": "key", "118": "value", "119": "key", "120": "value", "121": "key", "122": "value", "126": "key", "127": "value", "129": "key", "130": "value",
	"138": "key", "139": "value",
	"500": "manifest_path", "501": "manifest_length", "502": "partition_spec_id", "503": "added_snapshot_id", "504": "added_files_count",
	"505": "existing_files_count", "506": "deleted_files_count", "507": "partitions", "509": "contains_null", "510": "lower_bound",
	"511": "upper_bound", "512": "added_rows_count", "513": "existing_rows_count", "514": "deleted_rows_count", "515": "sequence_number",
	"516": "min_sequence_number", "517": "content", "518": "contains_nan", "519": "key_metadata", "520": "first_row_id",
}

// metadataNames contains the names in metadataFields and the names that older Iceberg versions wrote.
var metadataNames = func() map[string]bool {
	names := map[string]bool{"block_size_in_bytes": true, "distinct_counts": true, "added_data_files_count": true, "existing_data_files_count": true, "deleted_data_files_count": true}
	for _, name := range metadataFields {
		names[name] = true
	}
	return names
}()

// normalSchemas contains the hashes of the schemas that are known to need no renaming.
var normalSchemas sync.Map

var schemaSeed = maphash.MakeSeed()

// NormalizeNames returns f with the names in its Avro schema rewritten for iceberg-go:
//
//   - Fields of manifests and manifest lists get their standard names. Other readers resolve fields
//     by ID, but iceberg-go treats a misnamed field as missing, so a live file could look orphaned.
//   - Non-ASCII letters, as in a partition column "größe", are escaped. Iceberg Java and PyIceberg
//     write such names, but the Avro specification forbids them and the Avro library rejects them.
//
// A file that needs no changes is returned as is. So is a corrupt file, which its reader will report.
// NormalizeNames takes ownership of f: the caller closes only the returned file.
func NormalizeNames(f icebergio.File) (icebergio.File, error) {
	info, err := f.Stat()
	if err != nil {
		return nil, errors.Join(fmt.Errorf("stat avro file: %w", err), f.Close())
	}
	header, headerEnd, err := readHeader(f, info.Size())
	if err != nil {
		return nil, errors.Join(err, f.Close())
	}

	schema, changed := normalizeSchema(header[schemaKey])
	if !changed {
		return f, nil
	}

	// Avro data blocks contain no names, so only the header has to be encoded again.
	out := []byte(magic)
	if header[schemaKey], err = json.Marshal(schema); err == nil {
		out, err = headerSchema.AppendEncode(out, header)
	}
	if err != nil {
		return nil, errors.Join(fmt.Errorf("write avro schema: %w", err), f.Close())
	}

	blocks, err := io.ReadAll(io.NewSectionReader(f, headerEnd, info.Size()-headerEnd))
	if err = errors.Join(err, f.Close()); err != nil {
		return nil, fmt.Errorf("read avro file: %w", err)
	}
	return contents{FileInfo: info, data: append(out, blocks...)}.open(), nil
}

// readHeader returns the metadata map of an Avro file and the offset at which it ends. The map is
// nil if the file has no valid header.
func readHeader(f io.ReaderAt, size int64) (header map[string][]byte, end int64, err error) {
	for n := int64(headerReadSize); ; n *= 8 {
		prefix := make([]byte, min(n, size))
		if _, err := f.ReadAt(prefix, 0); err != nil && !errors.Is(err, io.EOF) {
			return nil, 0, fmt.Errorf("read avro header: %w", err)
		}

		body, isAvro := bytes.CutPrefix(prefix, []byte(magic))
		if !isAvro {
			return nil, 0, nil
		}
		if rest, err := headerSchema.Decode(body, &header); err == nil {
			return header, int64(len(prefix) - len(rest)), nil
		}
		if n >= size {
			return nil, 0, nil
		}
	}
}

// normalizeSchema decodes a JSON schema and normalizes its names. It returns false if the schema is
// invalid or needs no changes.
func normalizeSchema(encoded []byte) (schema any, changed bool) {
	hash := maphash.Bytes(schemaSeed, encoded)
	if _, ok := normalSchemas.Load(hash); ok {
		return nil, false
	}

	dec := json.NewDecoder(bytes.NewReader(encoded))
	dec.UseNumber()
	if err := dec.Decode(&schema); err != nil {
		return nil, false
	}

	changed = renameFields(schema)
	if !changed {
		normalSchemas.Store(hash, nil)
	}
	return schema, changed
}

// renameFields normalizes the names in a decoded schema in place and reports whether any changed.
// A field that already has a standard name keeps it, even if its ID belongs to another field.
func renameFields(schema any) (changed bool) {
	switch node := schema.(type) {
	case []any:
		for _, child := range node {
			changed = renameFields(child) || changed
		}
	case map[string]any:
		if name, ok := node["name"].(string); ok {
			node["name"] = escapeNonASCII(name)
			id, _ := node["field-id"].(json.Number)
			if standard, known := metadataFields[id.String()]; known && !metadataNames[name] {
				node["name"] = standard
			}
			changed = node["name"] != name
		}
		for _, child := range node {
			changed = renameFields(child) || changed
		}
	}
	return changed
}

// escapeNonASCII escapes non-ASCII letters the way Iceberg escapes other invalid characters.
func escapeNonASCII(name string) string {
	var b strings.Builder
	for _, r := range name {
		if r > unicode.MaxASCII {
			fmt.Fprintf(&b, "_x%X", r)
		} else {
			b.WriteRune(r)
		}
	}
	return b.String()
}
