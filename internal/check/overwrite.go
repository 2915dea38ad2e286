package check

import (
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/partition"
	"compactor/internal/parquet/audit"
	"compactor/internal/scalar"
)

// auditList compares a readable manifest list with its snapshot.
func auditList(auditor *manifest.Auditor, list manifestList) []Finding {
	const short = "it has only %s that the snapshot's summary records"
	switch audit, err := auditor.Audit(list.snapshot, list.manifests); {
	case err != nil:
		return []Finding{list.subject.unchecked(err)}
	case audit.Corruption != "" && audit.CorruptID == list.snapshot.SnapshotID:
		return []Finding{list.subject.problem(Corrupt, "it %s", audit.Corruption)}
	case audit.Corruption != "":
		return []Finding{list.subject.problem(WrongTotals, short+": the list of its ancestor %d %s", audit.Shortfall, audit.CorruptID, audit.Corruption)}
	case audit.Shortfall != "":
		return []Finding{list.subject.problem(WrongTotals, short+"; either files were lost, or a writer such as DuckDB miscounted", audit.Shortfall).asWarning()}
	default:
		return nil
	}
}

// requireColumns returns an error if a file lacks a column that its entry shows it once had.
func requireColumns(t *tableInfo, file *audit.File, df iceberg.DataFile, wrongSize bool) error {
	// Iceberg Java can read a file without field IDs by position, so that alone is not corruption.
	if !file.HasFieldIDs() && !wrongSize {
		return nil
	}
	ids := file.FieldIDs()
	if len(ids) == 0 {
		return errors.New("it has no field IDs, and the table has no name mapping for its columns")
	}

	var required []int
	switch content := df.ContentType(); {
	case content == iceberg.EntryContentEqDeletes:
		required = df.EqualityFieldIDs()
	case content == iceberg.EntryContentPosDeletes && (wrongSize || len(df.EqualityFieldIDs()) > 0):
		required = []int{deletefile.FilePathFieldID, deletefile.PosFieldID}
	case content == iceberg.EntryContentData:
		spec := t.specOf(df)
		values := df.ValueCounts()
		nulls := df.NullValueCounts()
		lower := df.LowerBoundValues()
		for _, id := range slices.Sorted(maps.Keys(t.columns.fields)) {
			hasValues := values[id] > max(nulls[id], 0) || lower[id] != nil
			isConstant := spec != nil && slices.ContainsFunc(partition.IdentityFields(*spec), func(f iceberg.PartitionField) bool { return f.SourceID() == id })
			if hasValues && !isConstant { // Readers take the values of an identity partition from the entry.
				required = append(required, id)
			}
		}
	}

	for _, id := range required {
		field := t.columns.fields[id]
		switch field.Type.(type) {
		case nil, iceberg.NestedType, iceberg.VariantType, iceberg.UnknownType: // Dropped, or not stored as a leaf.
		default:
			if !slices.Contains(ids, id) {
				return fmt.Errorf("it lacks column %s, which it has according to the manifest", field.Name)
			}
		}
	}
	return nil
}

// suggestsOverwrite reports whether bounds that exclude values seem to describe other rows: they
// exclude all values, or are integers, which writers record exactly, and match at neither end.
func suggestsOverwrite(c *audit.Column, df iceberg.DataFile) bool {
	typ := c.Field.Type
	lower := df.LowerBoundValues()[c.Field.ID]
	upper := df.UpperBoundValues()[c.Field.ID]
	first, last := scalar.DecodeBound(typ, lower), scalar.DecodeBound(typ, upper)
	if lower == nil || upper == nil || first == nil || last == nil {
		return false
	}

	least, greatest := c.Min, c.Max
	if _, isInteger := least.(int64); isInteger {
		return first != least && last != greatest
	}
	return !scalar.IsLowerBound(typ, lower, greatest) || !scalar.IsUpperBound(typ, upper, least)
}
