package datafile

import (
	"context"
	"fmt"
	"maps"
	"sync"

	"github.com/apache/arrow-go/v18/arrow"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/parallel"
	"compactor/pkg/rewrite/plan"
)

// keySchemas maps equality delete files to their key schemas.
type keySchemas map[*plan.Entry]keySchema

// keySchema describes how an equality delete file stores its key columns.
type keySchema struct {
	signature   string                 // equal for files with the same key columns and types
	types       map[int]arrow.DataType // by field ID
	projectable bool                   // no delete file has a nested or dropped key column
}

// readKeySchemas reads the footers of the equality delete files that apply to files.
func readKeySchemas(ctx context.Context, tbl *table.Table, storage iceio.IO, files []plan.File, concurrency int) (keySchemas, error) {
	out, deletes := make(keySchemas), plan.EqualityDeletes(files)
	_, projectable := plan.KeyColumns(tbl.Schema(), deletes)

	var mu sync.Mutex
	return out, parallel.ForEach(ctx, concurrency, deletes, func(_ context.Context, _ int, d *plan.Entry) error {
		var types map[int]arrow.DataType
		err := catchPanic(func() (err error) {
			types, err = readKeyTypes(tbl, storage, d.Path())
			return err
		})
		if err != nil {
			return fmt.Errorf("equality deletes %s: %w", d.Path(), err)
		}

		mu.Lock()
		defer mu.Unlock()
		out[d] = keySchema{fmt.Sprint(d.File.EqualityFieldIDs(), types), types, projectable}
		return nil
	})
}

func readKeyTypes(tbl *table.Table, storage iceio.IO, path string) (map[int]arrow.DataType, error) {
	footer, err := ReadFooter(storage, path)
	if err != nil {
		return nil, err
	}
	stored, err := readFileSchema(tbl, footer)
	if err != nil {
		return nil, err
	}

	fixedDelta, err := findFixedDeltaColumns(footer, stored)
	for _, i := range fixedDelta {
		stored.storedTypes[stored.leaves[i]] = arrow.Null // Delete files are not converted, so force a mismatch.
	}
	return stored.storedTypes, err
}

// checkEqualityKeys checks that the file's rows can be matched against its equality deletes. It
// fails if the file and the deletes store a key column in incompatible types, because deleted rows
// would survive. needsProjection is true when the keys must be compared after projection to the
// table schema; see Footers.NeedsKeyProjection.
func (s fileSchema) checkEqualityKeys(deletes []*plan.Entry, keys keySchemas, converted []timestampColumn) (needsProjection bool, err error) {
	types := maps.Clone(s.storedTypes)
	for _, c := range converted {
		types[s.leaves[c.column]] = c.arrowType()
	}

	prevSignature := ""
	for i, d := range deletes {
		key := keys[d]
		if i > 0 && key.signature == prevSignature { // Delete files almost always share one key schema.
			continue
		}
		prevSignature = key.signature

		for _, id := range d.File.EqualityFieldIDs() {
			if !s.has(id) {
				if types[id], err = s.projectedKeyType(id, key); err != nil {
					return false, err
				}
				needsProjection = true
			}

			deleteType := key.types[id]
			switch {
			case areComparable(types[id], deleteType):
				needsProjection = needsProjection || key.projectable && deleteType != nil && arrow.IsFloating(deleteType.ID())
			case key.projectable && types[id] != nil && deleteType != nil && arrow.IsInteger(types[id].ID()) && arrow.IsInteger(deleteType.ID()):
				needsProjection = true
			default:
				return false, fmt.Errorf("%w: equality delete file %s stores key column %d as %v, but the data file stores it as %v",
					ErrUnsupported, d.Path(), id, deleteType, types[id])
			}
		}
	}
	return needsProjection, nil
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
