package datafile

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/apache/arrow-go/v18/arrow"
	"github.com/apache/arrow-go/v18/parquet/file"
	"github.com/apache/arrow-go/v18/parquet/metadata"
	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/planner"
)

// equalityKeys is the result of inspecting the equality deletes of a set of data files.
type equalityKeys struct {
	view       *table.Table // has the result of schemaWithKeys as its schema
	hasDropped bool         // that schema differs from the current schema
	deletes    map[*snapshot.Entry]*deleteKeys
}

// deleteKeys describes how an equality delete file stores its key columns.
type deleteKeys struct {
	keyLayout

	types       map[int]arrow.DataType // by field ID
	signature   string                 // equal for files that store the same keys in the same way
	unsupported error                  // why the keys cannot be matched with certainty
}

// inspectEqualityDeletes reads the footers of the equality deletes that apply to files, and adds
// them to footers.
func inspectEqualityDeletes(ctx context.Context, src Source, files []snapshot.File, concurrency int, footers Footers) (equalityKeys, error) {
	out, deletes := equalityKeys{deletes: make(map[*snapshot.Entry]*deleteKeys)}, snapshot.EqualityDeletes(files)
	if len(deletes) == 0 {
		return out, nil
	}
	storage, err := src.Open(ctx)
	if err != nil {
		return out, err
	}
	out.view = withSchema(src.Table, schemaWithKeys(src.Table, deletes))
	out.hasDropped = !slices.EqualFunc(out.view.Schema().Fields(), src.Table.Schema().Fields(), func(a, b iceberg.NestedField) bool {
		return a.Type.Equals(b.Type)
	})

	var mu sync.Mutex
	return out, parallel.ForEach(ctx, concurrency, deletes, func(_ context.Context, _ int, d *snapshot.Entry) error {
		ids, keys := d.File.EqualityFieldIDs(), &deleteKeys{keyLayout: keyLayout{schema: out.view.Schema()}}
		err := checkKeyFields(keys.schema, ids)
		if err == nil {
			err = withFile(storage, d.Path(), func(in iceio.File) error { return keys.inspect(out.view, in, ids) })
		}
		if err != nil {
			keys.unsupported = fmt.Errorf("equality deletes %s: %w", d.Path(), err)
			if !errors.Is(err, ErrUnsupported) {
				return keys.unsupported
			}
		}

		mu.Lock()
		defer mu.Unlock()
		out.deletes[d] = keys
		footers[d.Path()] = &footerInfo{FileMemory: planner.EstimateFile(int64(len(ids)), snapshot.File{Data: d.File}), keys: &keys.keyLayout}
		return nil
	})
}

// checkKeyFields returns ErrUnsupported unless ids are valid equality keys in sc.
func checkKeyFields(sc *iceberg.Schema, ids []int) error {
	if len(ids) == 0 {
		return fmt.Errorf("%w: its manifest entry lists no key columns", ErrUnsupported)
	}
	for _, id := range ids {
		switch name, known := sc.FindColumnName(id); {
		case !known:
			return fmt.Errorf("%w: key column %d is in no schema of the table as a primitive column", ErrUnsupported, id)
		case !isKey(pathTo(sc.Fields(), id)):
			return fmt.Errorf("%w: key column %s is not a primitive column outside lists and maps", ErrUnsupported, name)
		}
	}
	return nil
}

// inspect checks that a delete file stores the given keys in types that convert to the table's.
func (k *deleteKeys) inspect(view *table.Table, in iceio.File, ids []int) error {
	pf, err := file.NewParquetReader(in)
	if err != nil {
		return WrapReadError(err)
	}
	if err := checkPageCompression(pf, in); err != nil {
		return err
	}
	stored, err := readFileSchema(view, pf.MetaData())
	if err != nil {
		return err
	}

	maps.DeleteFunc(stored.table, func(id int, _ iceberg.NestedField) bool { return !slices.Contains(ids, id) })
	k.conversions.timestamps = findTimestampColumns(pf.MetaData(), stored)
	if k.conversions.fixedDelta, err = findFixedDeltaColumns(pf.MetaData(), stored); err != nil {
		return err
	}

	for _, id := range ids {
		if !stored.has(id) {
			return fmt.Errorf("%w: it does not store key column %d", ErrUnsupported, id)
		}

		// Readers disagree about keys in INT96, or in nanoseconds where the table has microseconds.
		convertible := canPromote(stored.fields[id].Type, stored.table[id].Type)
		for _, c := range k.conversions.timestamps {
			if stored.leaves[c.column] == id {
				convertible = c.keptUnit != 0
			}
		}
		if !convertible {
			return fmt.Errorf("%w: it stores key column %d as %v, but the table has %s", ErrUnsupported, id, stored.storedTypes[id], stored.table[id].Type)
		}
	}

	k.types = stored.storedTypes
	k.signature = fmt.Sprint(ids, k.types, k.conversions.needed())
	return nil
}

// planKeys checks that the rows of a data file can be matched against its equality deletes, and sets
// info.keys and info.plainKeys. stored is the file's schema, resolved against the current schema.
func (k equalityKeys) planKeys(f snapshot.File, footer *metadata.FileMetaData, stored fileSchema, info *footerInfo) (err error) {
	var distinct []*snapshot.Entry // Delete files almost always share one signature.
	for i, d := range f.Applied.Equality {
		if err := k.deletes[d].unsupported; err != nil {
			return err
		}
		if i == 0 || k.deletes[d].signature != k.deletes[f.Applied.Equality[i-1]].signature {
			distinct = append(distinct, d)
		}
	}
	if len(distinct) == 0 {
		return nil
	}

	current, fields := stored.table, k.view.Schema().Fields()
	info.keys = &keyLayout{schema: k.view.Schema(), conversions: info.conversions}

	// iceberg-go does not read a dropped column, which shifts the positions of the keys after it.
	info.plainKeys = !slices.ContainsFunc(stored.leaves, func(id int) bool {
		_, live := current[id]
		return !live
	})
	if k.hasDropped {
		if info.keys.conversions, stored, err = planConversions(k.view, f, footer); err != nil {
			return err
		}
	}
	types := maps.Clone(stored.storedTypes)
	for _, c := range info.keys.conversions.timestamps {
		types[stored.leaves[c.column]] = c.arrowType()
	}

	for _, d := range distinct {
		deletes := k.deletes[d]
		for _, id := range d.File.EqualityFieldIDs() {
			_, live := current[id]
			sameBytes := areComparable(types[id], deletes.types[id]) && !arrow.IsFloating(types[id].ID()) && !deletes.conversions.needed()
			info.plainKeys = info.plainKeys && live && len(pathTo(fields, id)) == 1 && sameBytes
			if !stored.has(id) {
				if err := info.keys.addAnchor(stored, fields, id); err != nil {
					return err
				}
			}
		}
	}
	return nil
}

// addAnchor prepares to read a key that a file lacks. The anchor is a stored field of the innermost struct
// that is stored. checkReadable has made sure that there is one.
func (l *keyLayout) addAnchor(stored fileSchema, fields []iceberg.NestedField, id int) error {
	for _, field := range pathTo(fields, id) {
		if st, ok := field.Type.(*iceberg.StructType); ok && stored.has(field.ID) {
			fields = st.FieldList
			continue
		}
		if field.Required && field.InitialDefault == nil {
			return fmt.Errorf("%w: the file lacks equality key column %s, which is required and has no initial default", ErrUnsupported, field.Name)
		}
		break
	}

	if l.anchors == nil {
		l.anchors = make(map[int]int)
	}
	l.anchors[id] = fields[slices.IndexFunc(fields, func(f iceberg.NestedField) bool { return stored.has(f.ID) })].ID
	return nil
}

// areComparable reports whether iceberg-go (v0.7.0) recognizes equal values of two stored types. It
// compares stored bytes, so integers of different widths and timestamps of different units never
// match.
func areComparable(a, b arrow.DataType) bool {
	if a == nil || b == nil || a.ID() == arrow.DICTIONARY {
		return false
	}
	if isStringOrBinary(a) && isStringOrBinary(b) {
		return true
	}
	if a.ID() != b.ID() {
		return false
	}

	switch a := a.(type) {
	case *arrow.TimestampType:
		other, ok := b.(*arrow.TimestampType)
		return ok && a.Unit == other.Unit
	case arrow.DecimalType:
		other, ok := b.(arrow.DecimalType)
		return ok && a.GetScale() == other.GetScale()
	default:
		return arrow.TypeEqual(a, b)
	}
}

func isStringOrBinary(t arrow.DataType) bool {
	switch t.ID() {
	case arrow.STRING, arrow.LARGE_STRING, arrow.BINARY, arrow.LARGE_BINARY:
		return true
	default:
		return false
	}
}
