package manifest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/twmb/avro/ocf"

	"compactor/internal/avrofile"
)

// Iceberg Java 1.12 declares a partition value of type fixed as an Avro fixed, but writes and reads it with a
// length prefix (apache/iceberg#17501). Its manifests are therefore invalid Avro, and it cannot read valid
// ones. This package reads both forms. It declares the values that it writes as bytes, which have that
// prefix in every implementation.

// declareFixedAsBytes returns a manifest whose schema describes its partition values of type fixed. That is
// the manifest itself, unless it is invalid as it is.
func declareFixedAsBytes(header avrofile.Header, in io.Reader) (io.Reader, error) {
	schema := schemaWithBytes(header.Schema())
	if schema == nil {
		return in, nil
	}

	file, err := io.ReadAll(in)
	if err != nil {
		return nil, fmt.Errorf("read Avro file: %w", err)
	}
	if !isValidAvro(file) {
		file, err = header.ReplaceSchema(file, schema)
	}
	return bytes.NewReader(file), err
}

// schemaWithBytes replaces the type fixed by bytes in the partition of an entry's schema. It returns nil if there
// is none.
func schemaWithBytes(schema []byte) []byte {
	var root any
	if !bytes.Contains(schema, []byte(`"fixed"`)) || json.Unmarshal(schema, &root) != nil {
		return nil
	}
	entry, _ := recordFields(root)
	file, _ := recordFields(typeOf(entry, "data_file"))
	partition, _ := recordFields(typeOf(file, "partition"))

	replaced := make(map[string]bool) // A later field refers to a type by its name.
	for _, f := range partition {
		branches, _ := f.typ.([]any)
		for i, branch := range branches {
			name, _ := branch.(string)
			if definition, _ := branch.(object); definition["type"] == "fixed" && definition["logicalType"] == nil {
				name, _ = definition["name"].(string)
				replaced[name] = true
			}
			if replaced[name] {
				branches[i] = "bytes"
			}
		}
	}

	if changed, err := json.Marshal(root); err == nil && len(replaced) > 0 {
		return changed
	}
	return nil
}

// isValidAvro reports whether all records of a file can be decoded.
func isValidAvro(file []byte) bool {
	reader, err := ocf.NewReader(bytes.NewReader(file))
	if err != nil {
		return false
	}
	for err == nil {
		var row object
		err = reader.Decode(&row)
	}
	return reader.Close() == nil && errors.Is(err, io.EOF)
}
