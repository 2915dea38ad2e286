package metadatajson

import (
	"bytes"
	"encoding/json"
	"fmt"
	"math"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/scalar"
)

// ResolveDefaults returns meta with every column default converted to an exact value of the
// column's type, or to an [UnsupportedDefault]. It applies to all format versions, because PyIceberg
// also writes defaults to v1 and v2 tables.
//
// readDocument returns the JSON that meta was parsed from. It is called at most once, and only if
// parsing may have rounded a default.
func ResolveDefaults(meta table.Metadata, readDocument func() ([]byte, error)) (table.Metadata, error) {
	schemas := meta.Schemas()

	var hasDefaults, needsDocument bool
	var fields int
	for _, schema := range schemas {
		visitFields(schema.Fields(), func(f *iceberg.NestedField) {
			fields++
			hasDefaults = hasDefaults || f.InitialDefault != nil || f.WriteDefault != nil
			needsDocument = needsDocument || mayBeRounded(f.InitialDefault) || mayBeRounded(f.WriteDefault)
		})
	}
	if !hasDefaults {
		if fields >= minSharedFields {
			return resolvedMetadata{meta, sync.OnceValue(meta.Schemas), meta.CurrentSchema()}, nil
		}
		return meta, nil
	}

	var stored storedFields
	if needsDocument {
		document, err := readDocument()
		if err == nil {
			stored, err = parseStoredFields(document)
		}
		if err != nil {
			return nil, fmt.Errorf("read column defaults: %w", err)
		}
	}

	for i, schema := range schemas {
		schemas[i] = mapFields(schema, func(f *iceberg.NestedField) {
			if field, found := stored[fieldKey{schema.ID, f.ID}]; found {
				f.InitialDefault = field["initial-default"]
				f.WriteDefault = field["write-default"]
			}
			f.InitialDefault = decodeDefault(f.Type, f.InitialDefault)
			f.WriteDefault = decodeDefault(f.Type, f.WriteDefault)
		})
	}

	currentID := meta.CurrentSchema().ID
	current := schemas[slices.IndexFunc(schemas, func(s *iceberg.Schema) bool { return s.ID == currentID })]
	return resolvedMetadata{meta, func() []*iceberg.Schema { return schemas }, current}, nil
}

// MarshalSchema encodes a schema with its defaults in the specification's JSON single-value
// serialization. Iceberg Java parses the schema in a manifest's header and rejects other forms.
func MarshalSchema(schema *iceberg.Schema) ([]byte, error) {
	encodable := mapFields(schema, func(f *iceberg.NestedField) {
		f.InitialDefault = encodeDefault(f.Type, f.InitialDefault)
		f.WriteDefault = encodeDefault(f.Type, f.WriteDefault)
	})
	return json.Marshal(encodable) //nolint:wrapcheck // Callers name the schema.
}

// mayBeRounded reports whether a decoded JSON value can hold an integer that does not fit a float64.
func mayBeRounded(value any) bool {
	switch value := value.(type) {
	case float64:
		return math.Abs(value) >= 1<<53
	case []any, map[string]any:
		return true
	}
	return false
}

// mapFields returns a copy of schema in which change was applied to every struct field.
func mapFields(schema *iceberg.Schema, change func(*iceberg.NestedField)) *iceberg.Schema {
	fields := schema.Fields() // This is a deep copy.
	visitFields(fields, change)
	return iceberg.NewSchemaWithIdentifiers(schema.ID, schema.IdentifierFieldIDs, fields...)
}

// visitFields calls visit for each field and for the struct fields nested in it at any depth.
func visitFields(fields []iceberg.NestedField, visit func(*iceberg.NestedField)) {
	for i := range fields {
		visit(&fields[i])
		visitType(fields[i].Type, visit)
	}
}

func visitType(typ iceberg.Type, visit func(*iceberg.NestedField)) {
	switch typ := typ.(type) {
	case *iceberg.StructType:
		visitFields(typ.FieldList, visit)
	case *iceberg.ListType:
		visitType(typ.Element, visit)
	case *iceberg.MapType:
		visitType(typ.KeyType, visit)
		visitType(typ.ValueType, visit)
	}
}

// minSharedFields is the number of fields, over all schemas, from which a table without defaults also
// gets a resolvedMetadata. iceberg-go copies schemas on every access, and callers access them per file.
const minSharedFields = 5000

// resolvedMetadata overrides the schemas of table metadata. All callers share the same schemas.
type resolvedMetadata struct {
	table.Metadata

	schemas func() []*iceberg.Schema
	current *iceberg.Schema
}

func (m resolvedMetadata) Schemas() []*iceberg.Schema { return slices.Clone(m.schemas()) }

func (m resolvedMetadata) CurrentSchema() *iceberg.Schema { return m.current }

// fieldKey includes the schema because a field's write default can change over time.
type fieldKey struct{ schemaID, fieldID int }

// storedFields holds the JSON objects of a document's struct fields, with numbers as json.Number.
type storedFields map[fieldKey]map[string]any

func parseStoredFields(document []byte) (storedFields, error) {
	var metadata struct {
		Schema  map[string]any   `json:"schema"` // format v1
		Schemas []map[string]any `json:"schemas"`
	}
	decoder := json.NewDecoder(bytes.NewReader(document))
	decoder.UseNumber()
	if err := decoder.Decode(&metadata); err != nil {
		return nil, fmt.Errorf("parse table metadata: %w", err)
	}
	if len(metadata.Schemas) == 0 {
		metadata.Schemas = append(metadata.Schemas, metadata.Schema)
	}

	stored := storedFields{}
	for _, schema := range metadata.Schemas {
		id, _ := scalar.IntegerFromJSON(schema["schema-id"]) // An absent ID is 0.
		stored.collect(int(id), schema)
	}
	return stored, nil
}

// collect adds the struct fields nested in the JSON form of a type.
func (s storedFields) collect(schemaID int, typ any) {
	nested, isNested := typ.(map[string]any)
	if !isNested {
		return
	}

	fields, _ := nested["fields"].([]any)
	for _, item := range fields {
		field, _ := item.(map[string]any)
		if id, ok := scalar.IntegerFromJSON(field["id"]); ok {
			s[fieldKey{schemaID, int(id)}] = field
		}
		s.collect(schemaID, field["type"])
	}
	for _, child := range []string{"element", "key", "value"} {
		s.collect(schemaID, nested[child])
	}
}
