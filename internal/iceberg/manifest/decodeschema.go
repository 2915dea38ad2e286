package manifest

import (
	"bytes"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	lru "github.com/hashicorp/golang-lru/v2"
	"github.com/twmb/avro"

	"compactor/internal/avrofile"
)

// entryFormat is the compiled Avro schema of a manifest. It is immutable.
type entryFormat struct {
	layout       entryLayout
	steps        []decodeStep // one per field, with nested records flattened
	partitionIDs []int
	isDate       map[int]bool // by partition field ID; such a field may be stored as a plain int
}

// decodeStep reads one field of an entry.
type decodeStep struct {
	nullable bool
	read     func(d *decoder)
}

// entryFields holds the fields of an entry by path: the result of shapeOf, whether the field may be
// nullable, and how to read it.
var entryFields = map[string]struct {
	shape    string
	optional bool
	read     func(d *decoder)
}{
	"status":               {"long", false, func(d *decoder) { d.status = d.Int() }},
	"snapshot_id":          {"long", true, func(d *decoder) { d.snapshotID = new(d.Long()) }},
	"sequence_number":      {"long", true, func(d *decoder) { d.sequence = new(d.Long()) }},
	"file_sequence_number": {"long", true, func(d *decoder) { d.fileSequence = new(d.Long()) }},

	"data_file.content":               {"long", false, func(d *decoder) { d.content = d.Int() }},
	"data_file.file_path":             {"string", false, func(d *decoder) { d.file.path = string(d.Bytes()) }},
	"data_file.file_format":           {"string", false, (*decoder).readFileFormat},
	"data_file.record_count":          {"long", false, func(d *decoder) { d.file.count = d.Long() }},
	"data_file.file_size_in_bytes":    {"long", false, func(d *decoder) { d.file.size = d.Long() }},
	"data_file.block_size_in_bytes":   {"long", false, func(d *decoder) { d.Long() }},
	"data_file.column_sizes":          {countsShape, true, func(d *decoder) { d.metrics[columnSizes] = d.skipMap(false) }},
	"data_file.value_counts":          {countsShape, true, func(d *decoder) { d.metrics[valueCounts] = d.skipMap(false) }},
	"data_file.null_value_counts":     {countsShape, true, func(d *decoder) { d.metrics[nullCounts] = d.skipMap(false) }},
	"data_file.nan_value_counts":      {countsShape, true, func(d *decoder) { d.metrics[nanCounts] = d.skipMap(false) }},
	"data_file.distinct_counts":       {countsShape, true, func(d *decoder) { d.skipMap(false) }},
	"data_file.lower_bounds":          {boundsShape, true, func(d *decoder) { d.metrics[lowerBounds] = d.skipMap(true) }},
	"data_file.upper_bounds":          {boundsShape, true, func(d *decoder) { d.metrics[upperBounds] = d.skipMap(true) }},
	"data_file.key_metadata":          {"bytes", true, func(d *decoder) { d.file.keyMetadata = bytes.Clone(d.Bytes()) }},
	"data_file.split_offsets":         {"[long]", true, func(d *decoder) { d.file.splitOffsets = readArray(&d.Cursor, d.Long) }},
	"data_file.equality_ids":          {"[long]", true, func(d *decoder) { d.file.equalityIDs = readArray(&d.Cursor, d.Int) }},
	"data_file.sort_order_id":         {"long", true, func(d *decoder) { d.file.sortOrderID = new(d.Int()) }},
	"data_file.first_row_id":          {"long", true, func(d *decoder) { d.file.firstRowID = new(d.Long()) }},
	"data_file.referenced_data_file":  {"string", true, func(d *decoder) { d.file.referencedDataFile = new(string(d.Bytes())) }},
	"data_file.content_offset":        {"long", true, func(d *decoder) { d.file.offset = new(d.Long()) }},
	"data_file.content_size_in_bytes": {"long", true, func(d *decoder) { d.file.contentLength = new(d.Long()) }},
}

const (
	countsShape = "[{key long, value long}]"
	boundsShape = "[{key long, value bytes}]"
)

// partitionReaders read the common types of partition values, by typeName, as iceberg-go represents them.
// KnownSamePartition compares the results with ==.
var partitionReaders = map[string]func(d *decoder) any{
	typeName("int"):         func(d *decoder) any { return int32(d.Int()) },
	typeName("long"):        func(d *decoder) any { return d.Long() },
	typeName("string"):      func(d *decoder) any { return string(d.Bytes()) },
	dateTypeName:            func(d *decoder) any { return iceberg.Date(d.Int()) },
	"long timestamp-micros": func(d *decoder) any { return iceberg.Timestamp(d.Long()) },
}

const dateTypeName = "int date"

// The files of a table share a few schemas, so each is compiled once. Nil marks an unsupported schema.
var (
	entryFormats, _ = lru.New[[3]string, *entryFormat](cachedSchemas)
	listFormats, _  = lru.New[string, *listFormat](cachedSchemas)
)

const (
	cachedSchemas  = 64
	maxSchemaBytes = 32 << 10 // Larger schemas are left to iceberg-go, which bounds the caches.
)

// entryFormatOf returns the format of a manifest, or nil if a decoder cannot read it. partition has the fields of
// the manifest's spec, if the reader knows the table.
func entryFormatOf(header avrofile.Header, partition []field) *entryFormat {
	schema := header.Schema()
	spec := header.Metadata["partition-spec"]
	if len(schema)+len(spec) > maxSchemaBytes {
		return nil
	}

	var dates []int
	for _, f := range partition {
		if f.typ.Equals(iceberg.PrimitiveTypes.Date) {
			dates = append(dates, f.id)
		}
	}

	key := [3]string{string(schema), string(spec), fmt.Sprint(dates)}
	format, known := entryFormats.Get(key)
	if !known {
		format = compileEntryFormat(schema, spec, dates)
		entryFormats.Add(key, format)
	}
	return format
}

// compileEntryFormat returns nil if the schema is unsupported. dates has the IDs of partition fields that are known to be dates.
func compileEntryFormat(schema, spec []byte, dates []int) *entryFormat {
	var root any
	if _, err := avro.Parse(string(schema)); err != nil || json.Unmarshal(schema, &root) != nil {
		return nil
	}
	layout, err := parseLayout(schema)
	if err != nil {
		return nil
	}

	format := &entryFormat{layout: layout, isDate: map[int]bool{}}
	var declared []iceberg.PartitionField
	if json.Unmarshal(spec, &declared) == nil {
		for _, f := range declared {
			_, format.isDate[f.FieldID] = f.Transform.(iceberg.DayTransform)
		}
	}

	// DuckDB 1.5 stores the result of the day transform as a plain int, and ClickHouse a date column. A decoder reads
	// both as dates, so they need no conversion.
	for i, stored := range layout.partition {
		if slices.Contains(dates, stored.id) && typeName(stored.typ) == typeName("int") {
			format.isDate[stored.id] = true
			format.layout.partition[i].typ = object{"type": "int", "logicalType": "date"}
		}
	}
	if !format.addRecord("", root) {
		return nil
	}
	return format
}

// addRecord adds the steps for the fields of a record and reports whether all are supported.
func (f *entryFormat) addRecord(prefix string, typ any) bool {
	if typeName(typ) != typeName("record") {
		return false
	}
	fields, nullable := recordFields(typ)
	return !nullable && !slices.ContainsFunc(fields, func(stored avroField) bool { return !f.addField(prefix, stored) })
}

func (f *entryFormat) addField(prefix string, stored avroField) bool {
	path := prefix + stored.name
	if path == "data_file" || path == "data_file.partition" {
		return f.addRecord(path+".", stored.typ)
	}

	branches, nullable := stored.typ.([]any)
	if nullable {
		if len(branches) != 2 || branches[0] != "null" {
			return false
		}
		stored.typ = branches[1]
	}
	if prefix == "data_file.partition." {
		return f.addPartitionField(stored, nullable)
	}

	want, known := entryFields[path]
	f.steps = append(f.steps, decodeStep{nullable, want.read})
	return known && shapeOf(stored.typ) == want.shape && (want.optional || !nullable)
}

func (f *entryFormat) addPartitionField(stored avroField, nullable bool) bool {
	name := typeName(stored.typ)
	if f.isDate[stored.id] && name == typeName("int") {
		name = dateTypeName
	}

	read := partitionReaders[name]
	i := len(f.partitionIDs)
	f.partitionIDs = append(f.partitionIDs, stored.id)
	f.steps = append(f.steps, decodeStep{nullable, func(d *decoder) { d.file.values[i] = read(d) }})
	return read != nil && stored.id >= 0
}

// shapeOf describes how an Avro type is encoded. An int is encoded like a long.
func shapeOf(typ any) string {
	definition, _ := typ.(object)
	name, _ := typ.(string)
	switch {
	case definition["type"] == "array":
		return "[" + shapeOf(definition["items"]) + "]"
	case definition["type"] == "record":
		fields, _ := recordFields(typ)
		shapes := make([]string, len(fields))
		for i, f := range fields {
			shapes[i] = f.name + " " + shapeOf(f.typ)
		}
		return "{" + strings.Join(shapes, ", ") + "}"
	case definition != nil:
		return shapeOf(definition["type"])
	case name == "int":
		return "long"
	default:
		return name
	}
}

// listFormat is the compiled Avro schema of a manifest list. It is immutable.
type listFormat struct {
	stored   *avrofile.Shape
	resolved *avro.Schema // decodes a record in the newest format version
}

// listFormatOf returns the format of a manifest list, or nil if its records need a conversion.
func listFormatOf(header avrofile.Header) *listFormat {
	key := string(header.Schema())
	if len(key) > maxSchemaBytes {
		return nil
	}
	format, known := listFormats.Get(key)
	if known {
		return format
	}

	format = compileListFormat(key)
	listFormats.Add(key, format)
	return format
}

func compileListFormat(schema string) *listFormat {
	stored, storedErr := avro.Parse(schema)
	standard, standardErr := listSchema(maxVersion)
	if storedErr != nil || standardErr != nil {
		return nil
	}
	shape, shapeErr := avrofile.NewShape(stored)
	resolved, resolveErr := avro.Resolve(stored, standard)
	if shapeErr != nil || resolveErr != nil {
		return nil
	}
	return &listFormat{stored: shape, resolved: resolved}
}
