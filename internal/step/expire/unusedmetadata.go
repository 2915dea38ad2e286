package expire

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
)

// manifestUsage records which partition specs the manifests of the retained snapshots use, and whether any of them is a
// delete manifest. That decides which specs and schemas can be removed. An expiration selects its snapshots before it
// acquires the claim, and again under the claim. It reuses one manifestUsage, so that it reads only the new manifest
// lists the second time.
type manifestUsage struct {
	read       history.Set  // the snapshots whose manifest lists were read
	specs      map[int]bool // IDs of the specs in use
	hasDeletes bool
}

// add reads the manifest lists of the snapshots that u does not cover yet, and records what their manifests use.
func (u *manifestUsage) add(ctx context.Context, tbl *table.Table, snapshots []table.Snapshot) error {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}

	// The snapshots count as read only after a success, so that a retry cannot miss a spec.
	err = reader.Lists(ctx, u.read.Missing(snapshots), func(m iceberg.ManifestFile) {
		u.specs[int(m.PartitionSpecID())] = true
		u.hasDeletes = u.hasDeletes || m.ManifestContent() == iceberg.ManifestContentDeletes
	})
	if err == nil {
		u.read = history.NewSet(snapshots)
	}
	return err
}

// unusedMetadata returns the schemas and partition specs that can be removed. kept are the retained snapshots,
// usedSpecs has the spec IDs of their manifests, and hasDeletes is true if one of those is a delete manifest. It adds
// the default spec to usedSpecs. It returns no schemas if a retained snapshot has no schema ID.
//
// A spec is unused if it is not the default and no retained manifest uses it. A schema is unused if
// it is not current, no retained snapshot uses it, and each of its column names and types also
// appears in a retained schema. Old types and names matter because data files may have bounds of an
// old type, and coldfront.sort-key may use an old name. A dropped column matters only while a
// retained spec partitions by it or there are delete files, which may be equality deletes on it.
func unusedMetadata(meta table.Metadata, kept []table.Snapshot, usedSpecs map[int]bool, hasDeletes bool) (schemas, specs []int) {
	usedSpecs[meta.DefaultPartitionSpec()] = true
	sources := map[int]bool{}
	for _, spec := range meta.PartitionSpecs() {
		if !usedSpecs[spec.ID()] {
			specs = append(specs, spec.ID())
			continue
		}
		for i := range spec.NumFields() {
			for _, id := range spec.Field(i).SourceIDs {
				sources[id] = true
			}
		}
	}

	current := meta.CurrentSchema()
	usedSchemas := map[int]bool{current.ID: true}
	for _, s := range kept {
		if s.SchemaID == nil {
			// A snapshot without a schema ID could use any schema.
			return nil, specs
		}
		usedSchemas[*s.SchemaID] = true
	}
	schemas = unusedSchemas(meta.Schemas(), usedSchemas, func(id int) bool {
		_, has := current.FindFieldByID(id)
		return has || hasDeletes || sources[id]
	})
	slices.Sort(specs)
	return schemas, specs
}

// unusedSchemas returns the sorted IDs of the schemas that can be removed. A schema stays if its ID is in used. It also
// stays if it is the last to record a name or a type of a column for whose field ID needed returns true. Among
// equivalent schemas, the newest is retained.
//
// For example, schema 0 has the column "id int", schema 1 promotes it to long, and schema 2 adds another column. If
// only schema 2 is used, schema 1 is removed. Schema 0 stays, because no other schema shows that id was an int.
func unusedSchemas(schemas []*iceberg.Schema, used map[int]bool, needed func(id int) bool) (unused []int) {
	known := map[columnAttribute]int{} // Number of retained schemas with each fact.
	var attrs []columnAttribute
	for _, sc := range schemas {
		attrs = appendColumnAttributes(attrs[:0], "", sc.Fields(), needed)
		for _, attr := range attrs {
			known[attr]++
		}
	}

	for _, sc := range schemas {
		attrs = appendColumnAttributes(attrs[:0], "", sc.Fields(), needed)
		if used[sc.ID] || slices.ContainsFunc(attrs, func(f columnAttribute) bool { return known[f] == 1 }) {
			continue
		}
		for _, attr := range attrs {
			known[attr]--
		}
		unused = append(unused, sc.ID)
	}
	slices.Sort(unused)
	return unused
}

// columnAttribute is one name or one type that a column has in some schema. id is the column's field ID, and only one
// of name and typ is set.
type columnAttribute struct {
	id        int
	name, typ string
}

// appendColumnAttributes appends to out the full name of each of the fields, and of their nested fields, for whose ID
// needed returns true. For a primitive field, it also appends the type. prefix is the full name of the parent followed
// by a dot, or "". It avoids a schema's lookup methods, which build and retain an index.
func appendColumnAttributes(out []columnAttribute, prefix string, fields []iceberg.NestedField, needed func(id int) bool) []columnAttribute {
	for _, f := range fields {
		nested, isNested := f.Type.(iceberg.NestedType)
		if isNested {
			out = appendColumnAttributes(out, prefix+f.Name+".", nested.Fields(), needed)
		}
		if !needed(f.ID) {
			continue
		}

		out = append(out, columnAttribute{id: f.ID, name: prefix + f.Name})
		if !isNested {
			out = append(out, columnAttribute{id: f.ID, typ: f.Type.String()})
		}
	}
	return out
}
