package manifest

import (
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/twmb/avro"

	"compactor/internal/scalar"
)

// object is a JSON object in an Avro schema. Schemas are built as JSON because the Avro library
// omits attributes with default values, such as a scale of 0, which some readers require.
type object = map[string]any

type column struct {
	id       int
	name     string
	typ      any
	optional bool
	from, to int // First and last format version with the column. 0 means unbounded.
}

func record(name string, version int, columns []column) object {
	fields := []object{}
	for _, c := range columns {
		if version < c.from || (c.to > 0 && version > c.to) {
			continue
		}
		definition := object{"name": c.name, "type": c.typ, "field-id": c.id}
		if c.optional {
			definition["type"], definition["default"] = []any{"null", c.typ}, nil
		}
		fields = append(fields, definition)
	}
	return object{"type": "record", "name": name, "fields": fields}
}

func list(element int, items any) object {
	return object{"type": "array", "items": items, "element-id": element}
}

// idMap returns the type of a map keyed by field ID, which Avro stores as a list of pairs.
func idMap(key int, value string) object {
	pair := record(fmt.Sprintf("k%d_v%d", key, key+1), 1, []column{{id: key, name: "key", typ: "int"}, {id: key + 1, name: "value", typ: value}})
	return object{"type": "array", "logicalType": "map", "items": pair}
}

func listSchema(version int) (*avro.Schema, error) {
	summary := record("r508", version, []column{
		{id: 509, name: "contains_null", typ: "boolean"},
		{id: 518, name: "contains_nan", typ: "boolean", optional: true},
		{id: 510, name: "lower_bound", typ: "bytes", optional: true},
		{id: 511, name: "upper_bound", typ: "bytes", optional: true},
	})
	return parse(record("manifest_file", version, []column{
		{id: 500, name: "manifest_path", typ: "string"},
		{id: 501, name: "manifest_length", typ: "long"},
		{id: 502, name: "partition_spec_id", typ: "int"},
		{id: 517, name: "content", typ: "int", from: 2},
		{id: 515, name: "sequence_number", typ: "long", from: 2},
		{id: 516, name: "min_sequence_number", typ: "long", from: 2},
		{id: 503, name: "added_snapshot_id", typ: "long"},
		{id: 504, name: "added_files_count", typ: "int"},
		{id: 505, name: "existing_files_count", typ: "int"},
		{id: 506, name: "deleted_files_count", typ: "int"},
		{id: 512, name: "added_rows_count", typ: "long"},
		{id: 513, name: "existing_rows_count", typ: "long"},
		{id: 514, name: "deleted_rows_count", typ: "long"},
		{id: 507, name: "partitions", typ: list(508, summary), optional: true},
		{id: 519, name: "key_metadata", typ: "bytes", optional: true},
		{id: 520, name: "first_row_id", typ: "long", optional: true, from: 3},
	}))
}

// entrySchema returns the Avro schema of a manifest with the given partition fields.
func entrySchema(version int, fields []field) (*avro.Schema, error) {
	partition, err := partitionSchema(fields)
	if err != nil {
		return nil, err
	}
	return entrySchemaOf(version, fileColumns(partition))
}

// fileColumns returns the fields of data_file. The statistics are in the order of encodedMetrics.
func fileColumns(partition object) []column {
	return []column{
		{id: 134, name: "content", typ: "int", from: 2},
		{id: 100, name: "file_path", typ: "string"},
		{id: 101, name: "file_format", typ: "string"},
		{id: 102, name: "partition", typ: partition},
		{id: 103, name: "record_count", typ: "long"},
		{id: 104, name: "file_size_in_bytes", typ: "long"},
		{id: 105, name: "block_size_in_bytes", typ: "long", to: 1},
		{id: 108, name: "column_sizes", typ: idMap(117, "long"), optional: true},
		{id: 109, name: "value_counts", typ: idMap(119, "long"), optional: true},
		{id: 110, name: "null_value_counts", typ: idMap(121, "long"), optional: true},
		{id: 137, name: "nan_value_counts", typ: idMap(138, "long"), optional: true},
		{id: 125, name: "lower_bounds", typ: idMap(126, "bytes"), optional: true},
		{id: 128, name: "upper_bounds", typ: idMap(129, "bytes"), optional: true},
		{id: 131, name: "key_metadata", typ: "bytes", optional: true},
		{id: 132, name: "split_offsets", typ: list(133, "long"), optional: true},
		{id: 135, name: "equality_ids", typ: list(136, "int"), optional: true, from: 2},
		{id: 140, name: "sort_order_id", typ: "int", optional: true},
		{id: 142, name: "first_row_id", typ: "long", optional: true, from: 3},
		{id: 143, name: "referenced_data_file", typ: "string", optional: true, from: 2},
		{id: 144, name: "content_offset", typ: "long", optional: true, from: 3},
		{id: 145, name: "content_size_in_bytes", typ: "long", optional: true, from: 3},
	}
}

func entrySchemaOf(version int, file []column) (*avro.Schema, error) {
	return parse(record("manifest_entry", version, []column{
		{id: 0, name: "status", typ: "int"},
		{id: 1, name: "snapshot_id", typ: "long", to: 1},
		{id: 1, name: "snapshot_id", typ: "long", optional: true, from: 2},
		{id: 3, name: "sequence_number", typ: "long", optional: true, from: 2},
		{id: 4, name: "file_sequence_number", typ: "long", optional: true, from: 2},
		{id: 2, name: "data_file", typ: record("r2", version, file)},
	}))
}

func partitionSchema(fields []field) (object, error) {
	var columns []column
	named := map[any]bool{}
	for _, f := range fields {
		typ, err := avroType(f.typ)
		if err != nil {
			return nil, err
		}

		// Avro allows only one definition of each named type.
		if fixed, ok := typ.(object); ok && fixed["name"] != nil {
			if named[fixed["name"]] {
				fixed["name"] = fmt.Sprintf("%s_%d", fixed["name"], f.id)
			}
			named[fixed["name"]] = true
		}
		columns = append(columns, column{id: f.id, name: avroName(f.name), typ: typ, optional: true})
	}
	return record("r102", 1, columns), nil
}

// avroType returns the Avro type of a partition value.
func avroType(typ iceberg.Type) (any, error) {
	instant := func(unit string, utc bool) object {
		return object{"type": "long", "logicalType": "timestamp-" + unit, "adjust-to-utc": utc}
	}
	switch t := typ.(type) {
	case iceberg.BooleanType, iceberg.Int32Type, iceberg.Int64Type, iceberg.Float32Type, iceberg.Float64Type, iceberg.StringType:
		return typ.String(), nil // Avro has the same names.
	case iceberg.BinaryType, iceberg.FixedType: // See fixed.go.
		return "bytes", nil
	case iceberg.DateType:
		return object{"type": "int", "logicalType": "date"}, nil
	case iceberg.TimeType:
		return object{"type": "long", "logicalType": "time-micros"}, nil
	case iceberg.TimestampType:
		return instant("micros", false), nil
	case iceberg.TimestampTzType:
		return instant("micros", true), nil
	case iceberg.TimestampNsType:
		return instant("nanos", false), nil
	case iceberg.TimestampTzNsType:
		return instant("nanos", true), nil
	case iceberg.UUIDType:
		return object{"type": "fixed", "name": "uuid_fixed", "size": 16, "logicalType": "uuid"}, nil
	case iceberg.DecimalType:
		return object{
			"type": "fixed", "name": fmt.Sprintf("decimal_%d_%d", t.Precision(), t.Scale()), "size": scalar.DecimalBytes(t),
			"logicalType": "decimal", "precision": t.Precision(), "scale": t.Scale(),
		}, nil
	default:
		return nil, fmt.Errorf("type %s is unsupported as a partition value", typ)
	}
}

func parse(schema object) (*avro.Schema, error) {
	encoded, err := json.Marshal(schema)
	if err != nil {
		return nil, fmt.Errorf("write avro schema: %w", err)
	}
	out, err := avro.Parse(string(encoded))
	if err != nil {
		return nil, fmt.Errorf("read avro schema: %w", err)
	}
	return out, nil
}

// field is a partition field as a manifest stores it.
type field struct {
	id             int
	name           string
	typ            iceberg.Type
	isDayTransform bool // The transform is day.
}

// UnwritableReason returns the reason why manifests cannot be written for spec, or "" if they can.
func UnwritableReason(meta table.Metadata, spec iceberg.PartitionSpec) string {
	if _, err := partitionFields(meta, spec); err != nil {
		return err.Error()
	}
	return ""
}

// partitionFields returns the fields of a spec with their result types. A dropped source column
// takes its type from the newest schema that has it, so that no partition value is lost.
func partitionFields(meta table.Metadata, spec iceberg.PartitionSpec) ([]field, error) {
	var out []field
	for _, f := range spec.Fields() {
		switch f.Transform.(type) {
		case iceberg.UnknownTransform, *iceberg.UnknownTransform:
			return nil, fmt.Errorf("partition spec %d uses an unsupported transform", spec.ID())
		}
		source, found := sourceType(meta, f.SourceID())
		if !found {
			return nil, fmt.Errorf("partition field %q: source column %d is not in any schema of the table", f.Name, f.SourceID())
		}
		resolved := field{id: f.FieldID, name: f.Name, typ: f.Transform.ResultType(source)}
		_, resolved.isDayTransform = f.Transform.(iceberg.DayTransform)
		if _, err := avroType(resolved.typ); err != nil {
			return nil, fmt.Errorf("partition field %q: %w", f.Name, err)
		}
		out = append(out, resolved)
	}
	return out, nil
}

func sourceType(meta table.Metadata, id int) (iceberg.Type, bool) {
	if typ, found := meta.CurrentSchema().FindTypeByID(id); found {
		return typ, true
	}
	for _, schema := range slices.Backward(meta.Schemas()) {
		if typ, found := schema.FindTypeByID(id); found {
			return typ, true
		}
	}
	return nil, false
}

// avroName escapes a name for Avro in the same way as Iceberg Java. Readers match fields by ID.
func avroName(name string) string {
	var b strings.Builder
	for i, r := range name {
		digit := r >= '0' && r <= '9'
		switch {
		case r == '_' || (r >= 'a' && r <= 'z') || (r >= 'A' && r <= 'Z') || (digit && i > 0):
			b.WriteRune(r)
		case digit:
			b.WriteString("_" + string(r))
		default:
			fmt.Fprintf(&b, "_x%X", r)
		}
	}
	return b.String()
}
