package manifest

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/big"
	"slices"

	"github.com/apache/iceberg-go"
)

// entryLayout describes the Avro schema with which a manifest was written.
type entryLayout struct {
	partition []avroField
	// standard is false if data_file or partition is nullable, or if a field is unknown to iceberg-go.
	standard bool
}

// avroField is a field of an Avro record.
type avroField struct {
	id   int // -1 if the field has no ID.
	name string
	typ  any // As parsed from JSON.
}

func parseLayout(schema []byte) (entryLayout, error) {
	var root any
	if err := json.Unmarshal(schema, &root); err != nil {
		return entryLayout{}, fmt.Errorf("parse Avro schema: %w", err)
	}

	entry, _ := recordFields(root)
	file, fileNullable := recordFields(typeOf(entry, "data_file"))
	if len(file) == 0 {
		return entryLayout{}, errors.New("its Avro schema has no data_file record")
	}
	partitionType := typeOf(file, "partition")
	partition, partitionNullable := recordFields(partitionType)

	hasUnknown := slices.ContainsFunc(slices.Concat(entry, file), isUnknownField)
	return entryLayout{partition: partition, standard: partitionType != nil && !fileNullable && !partitionNullable && !hasUnknown}, nil
}

func isUnknownField(f avroField) bool {
	_, inEntry := entryFields[f.name]
	_, inFile := entryFields["data_file."+f.name]
	return !inEntry && !inFile && f.name != "data_file" && f.name != "partition"
}

// recordFields returns the fields of a record type, or of the record in a union.
func recordFields(typ any) (fields []avroField, nullable bool) {
	if branches, isUnion := typ.([]any); isUnion {
		for _, branch := range branches {
			inner, _ := recordFields(branch)
			fields = append(fields, inner...)
		}
		return fields, true
	}

	definition, _ := typ.(object)
	declared, _ := definition["fields"].([]any)
	for _, d := range declared {
		attributes, _ := d.(object)
		f := avroField{id: -1, typ: attributes["type"]}
		f.name, _ = attributes["name"].(string)
		if id, ok := attributes["field-id"].(float64); ok {
			f.id = int(id)
		}
		fields = append(fields, f)
	}
	return fields, false
}

func typeOf(fields []avroField, name string) any {
	for _, f := range fields {
		if f.name == name {
			return f.typ
		}
	}
	return nil
}

// partitioning returns the partition spec of a manifest and the types of its fields. It returns nil
// if the Reader reads only paths, or if no manifest can be written for the spec.
func (r Reader) partitioning(m iceberg.ManifestFile) (*iceberg.PartitionSpec, []field) {
	if r.meta == nil {
		return nil, nil
	}

	// The result is cached, because table metadata copies the whole schema on every access.
	type resolved struct {
		spec   *iceberg.PartitionSpec
		fields []field
	}
	cached, _ := r.specs.Load(m.PartitionSpecID())
	out, known := cached.(resolved)
	if known {
		return out.spec, out.fields
	}

	if spec := r.meta.PartitionSpecByID(int(m.PartitionSpecID())); spec != nil {
		if fields, err := partitionFields(r.meta, *spec); err == nil {
			out = resolved{spec, fields}
		}
	}
	r.specs.Store(m.PartitionSpecID(), out)
	return out.spec, out.fields
}

// matchPartition returns the stored field that holds each field of a spec. Only a field with the
// void transform, which is always null, may have none. declared is the spec in the manifest's header.
//
// Writers omit field IDs or number them on their own, and readers that go by position still find
// the values. The same rule must match all fields: when IDs are off by one, some of them match the
// wrong field.
func matchPartition(spec *iceberg.PartitionSpec, stored []avroField, declared []byte) ([]*avroField, error) {
	if spec == nil {
		return nil, nil
	}
	byID := func(i, k int) bool { return stored[k].id == spec.Field(i).FieldID }
	byName := func(i, k int) bool {
		name := spec.Field(i).Name
		return stored[k].name == name || stored[k].name == avroName(name)
	}
	byNameAndPosition := func(i, k int) bool { return i == k && byName(i, k) }
	byPosition := func(i, k int) bool {
		// The header is the evidence that the manifest does not belong to another spec.
		return i == k && len(stored) == spec.NumFields() && declaresSpec(declared, spec)
	}

	for _, rule := range []func(i, k int) bool{byNameAndPosition, byID, byName, byPosition} {
		if sources, complete := matchFields(spec, stored, rule); complete {
			return sources, nil
		}
	}

	names := make([]string, len(stored))
	for i, f := range stored {
		names[i] = f.name
	}
	return nil, fmt.Errorf("its partition fields %q do not match partition spec %d by ID, name or position; "+
		"rewrite its data files with the engine that wrote them", names, spec.ID())
}

// matchFields applies a rule that reports whether field i of the spec is stored field k.
func matchFields(spec *iceberg.PartitionSpec, stored []avroField, rule func(i, k int) bool) (sources []*avroField, complete bool) {
	sources = make([]*avroField, spec.NumFields())
	for i := range sources {
		for k := range stored {
			if !rule(i, k) {
				continue
			}
			if sources[i] != nil {
				return nil, false
			}
			sources[i] = &stored[k]
		}
		if _, void := spec.Field(i).Transform.(iceberg.VoidTransform); sources[i] == nil && !void {
			return nil, false
		}
	}
	return sources, true
}

// declaresSpec reports whether a manifest's header lists the same transforms of the same columns as spec.
func declaresSpec(declared []byte, spec *iceberg.PartitionSpec) bool {
	var fields []struct {
		Source    int    `json:"source-id"`
		Transform string `json:"transform"`
	}
	if json.Unmarshal(declared, &fields) != nil || len(fields) != spec.NumFields() {
		return false
	}
	for i, f := range fields {
		if want := spec.Field(i); f.Source != want.SourceID() || f.Transform != want.Transform.String() {
			return false
		}
	}
	return true
}

// isStandardPartition reports whether iceberg-go returns every stored value under the ID and with
// the type of its partition field.
func isStandardPartition(fields []field, sources []*avroField) bool {
	for i, f := range fields {
		if sources[i] == nil {
			continue
		}
		want, err := avroType(f.typ)
		sameType := err == nil && typeName(sources[i].typ) == typeName(want)
		if sources[i].id != f.id || (!sameType && !isDayStoredAsInt(f, sources[i])) {
			return false
		}
	}
	return true
}

// typeName names an Avro type with its logical type. Like iceberg-go, it looks only at the last
// branch of a union.
func typeName(typ any) string {
	if branches, _ := typ.([]any); len(branches) > 0 {
		typ = branches[len(branches)-1]
	}
	definition, isObject := typ.(object)
	if !isObject {
		definition = object{"type": typ}
	}
	return fmt.Sprintf("%v %v", definition["type"], definition["logicalType"])
}

// convertPartition returns stored partition values under the names of the spec. The Avro encoder
// converts each to the type of its field, and fails if it does not fit.
func convertPartition(fields []field, sources []*avroField, values object) (object, error) {
	converted := make(object, len(fields))
	for i, f := range fields {
		if sources[i] == nil || values[sources[i].name] == nil {
			continue
		}
		value := values[sources[i].name]

		// The encoder would accept a plain number, but its scale is unknown.
		_, wantDecimal := f.typ.(iceberg.DecimalType)
		if _, isDecimal := value.(*big.Rat); wantDecimal && !isDecimal {
			return nil, fmt.Errorf("partition field %q is not stored as a decimal", f.name)
		}
		converted[avroName(f.name)] = value
	}
	return converted, nil
}
