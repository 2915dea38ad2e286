package check

import (
	"fmt"
	"math"
	"math/big"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/deletefile"
	"compactor/internal/parquet"
	"compactor/internal/parquet/splice"
	"compactor/internal/scalar"
)

// maxBoundBytes is the size of the longest bound that a finding holds.
const maxBoundBytes = 1 << 10

// columnResolver finds the table's field for a column of a file.
type columnResolver struct {
	fields  map[int]iceberg.NestedField // outside lists and maps, with qualified names
	mapping iceberg.NameMapping
}

func newColumnResolver(tbl *table.Table) columnResolver {
	r := columnResolver{mapping: tbl.Metadata().NameMapping(), fields: map[int]iceberg.NestedField{}}
	r.addFields("", tbl.Schema().Fields())
	r.addFields("", []iceberg.NestedField{
		{ID: deletefile.FilePathFieldID, Name: "file_path", Type: iceberg.PrimitiveTypes.String},
		{ID: deletefile.PosFieldID, Name: "pos", Type: iceberg.PrimitiveTypes.Int64},
	})
	return r
}

func (r columnResolver) addFields(prefix string, fields []iceberg.NestedField) {
	for _, f := range fields {
		f.Name = prefix + f.Name
		r.fields[f.ID] = f
		if nested, ok := f.Type.(*iceberg.StructType); ok {
			r.addFields(f.Name+".", nested.FieldList)
		}
	}
}

// mappedID returns the field ID that the name mapping assigns to a path, or -1.
func (r columnResolver) mappedID(path []string) int {
	field := iceberg.MappedField{Fields: r.mapping}
	for _, name := range path {
		i := slices.IndexFunc(field.Fields, func(f iceberg.MappedField) bool { return slices.Contains(f.Names, name) })
		if i < 0 {
			return -1
		}
		field = field.Fields[i]
	}
	return field.ID()
}

func hasFieldIDs(leaves []splice.Leaf) bool {
	return slices.ContainsFunc(leaves, func(l splice.Leaf) bool { return l.Element.FieldID != nil })
}

// fieldIDs returns the field ID of each leaf, or -1.
func (r columnResolver) fieldIDs(leaves []splice.Leaf) []int {
	ids, hasIDs := make([]int, len(leaves)), hasFieldIDs(leaves)
	for i, leaf := range leaves {
		switch {
		case leaf.Element.FieldID != nil:
			ids[i] = int(*leaf.Element.FieldID)
		case hasIDs:
			ids[i] = -1
		default:
			ids[i] = r.mappedID(leaf.Path)
		}
	}
	return ids
}

// newColumns returns a column for each leaf, or nil for a leaf whose values are not compared.
func (c *checker) newColumns(leaves []splice.Leaf, df iceberg.DataFile) []*column {
	ids, out := c.columns.fieldIDs(leaves), make([]*column, len(leaves))
	for i, leaf := range leaves {
		id := ids[i]
		switch field, known := c.columns.fields[id]; {
		case !known || leaf.Descriptor.MaxRep > 0:
			c.skip("the metrics of lists, maps, variants and columns outside the current schema")
		case !isStoredAs(leaf.Element, field.Type):
			c.skip(fmt.Sprintf("the metrics and partition values of column %s where its stored type needs a conversion", field.Name))
		default:
			out[i] = &column{field: field, desc: leaf.Descriptor, nested: len(leaf.Path) > 1, partitions: c.partitionsOf(df, id)}
			_, out[i].desc.SignedBytes = field.Type.(iceberg.DecimalType)
		}
	}
	return out
}

// isStoredAs reports whether a column holds values of typ, or of a narrower type, in the same unit.
func isStoredAs(el parquet.SchemaElement, typ iceberg.Type) bool {
	physical, logical := *el.Type, el.Logical
	isInteger := physical == parquet.Int32 || physical == parquet.Int64
	isBytes := physical == parquet.ByteArray || physical == parquet.FixedLenByteArray
	convertedIn := func(first, last int32) bool {
		return el.Converted != nil && *el.Converted >= first && *el.Converted <= last
	}

	switch t := typ.(type) {
	case iceberg.BooleanType:
		return physical == parquet.Boolean
	case iceberg.Int32Type, iceberg.Int64Type:
		isPlain := logical.Kind == parquet.LogicalNone && el.Converted == nil
		return isInteger && (isPlain || logical.Signed || convertedIn(parquet.ConvertedInt8, parquet.ConvertedInt64))
	case iceberg.Float32Type:
		return physical == parquet.Float
	case iceberg.Float64Type:
		return physical == parquet.Float || physical == parquet.Double
	case iceberg.DateType:
		return physical == parquet.Int32
	case iceberg.TimeType, iceberg.TimestampType, iceberg.TimestampTzType:
		return physical == parquet.Int64 && logical.Unit == parquet.Micros
	case iceberg.TimestampNsType, iceberg.TimestampTzNsType:
		return physical == parquet.Int64 && logical.Unit == parquet.Nanos
	case iceberg.StringType, iceberg.BinaryType:
		return isBytes
	case iceberg.FixedType, iceberg.UUIDType:
		return physical == parquet.FixedLenByteArray
	case iceberg.DecimalType:
		return (isInteger || isBytes) && int(max(logical.Scale, el.Scale)) == t.Scale()
	default:
		return false
	}
}

// column summarizes the values that a file has for one field.
type column struct {
	field      iceberg.NestedField
	desc       parquet.ColumnDescriptor
	nested     bool
	partitions []*partitionValue

	ordered, nans int64  // counts of non-null values
	min, max      []byte // PLAIN; valid if ordered is positive
}

func (c *column) add(value []byte, count int64) {
	if parquet.CountNaNs(c.desc, value) > 0 {
		c.nans += count
		return
	}
	if c.ordered == 0 || parquet.CompareValues(c.desc, value, c.min) < 0 {
		c.min = append(c.min[:0], value...)
	}
	if c.ordered == 0 || parquet.CompareValues(c.desc, value, c.max) > 0 {
		c.max = append(c.max[:0], value...)
	}
	c.ordered += count

	// For the other transforms, comparePartition needs only the minimum and the maximum.
	for _, p := range c.partitions {
		if !p.violated && !p.Transform.PreservesOrder() {
			p.violated = !p.admits(c.field.Type, c.normalize(value))
		}
	}
}

// normalize decodes a PLAIN value. Except for small decimals, that is also how bounds are serialized.
func (c *column) normalize(value []byte) any {
	if c.desc.SignedBytes && (c.desc.Type == parquet.Int32 || c.desc.Type == parquet.Int64) {
		return big.NewInt(scalar.DecodeBound(iceberg.PrimitiveTypes.Int64, value).(int64))
	}
	return scalar.DecodeBound(c.field.Type, value)
}

func (c *column) metrics(rows int64) ColumnMetrics {
	m := ColumnMetrics{Values: rows, Nulls: rows - c.ordered - c.nans, NaNs: c.nans}
	if c.ordered == 0 || max(len(c.min), len(c.max)) > maxBoundBytes {
		return m
	}

	// Bounds at zero must admit both of its signs.
	lower, upper := c.normalize(c.min), c.normalize(c.max)
	if lower == float64(0) {
		lower = math.Copysign(0, -1)
	}
	if upper == float64(0) {
		upper = 0.0
	}
	m.Lower, m.Upper = scalar.EncodeBound(c.field.Type, lower), scalar.EncodeBound(c.field.Type, upper)
	return m
}

// isWithin reports whether the bounds admit all values. They may be absent, or wider than necessary.
func (c *column) isWithin(lowerBounds, upperBounds map[int][]byte) bool {
	if c.ordered == 0 {
		return true
	}
	lower, hasLower := lowerBounds[c.field.ID]
	upper, hasUpper := upperBounds[c.field.ID]
	return (!hasLower || scalar.IsLowerBound(c.field.Type, lower, c.normalize(c.min))) &&
		(!hasUpper || scalar.IsUpperBound(c.field.Type, upper, c.normalize(c.max)))
}

// compareMetrics returns a finding if an entry's metrics contradict the file. It is an error if a
// query could skip the file although it has matching rows.
func compareMetrics(subject Finding, df iceberg.DataFile, columns []*column, rows int64) []Finding {
	lower, upper := df.LowerBoundValues(), df.UpperBoundValues()
	values, nulls, nans := df.ValueCounts(), df.NullValueCounts(), df.NaNValueCounts()

	var wrong []string
	hidesRows := false
	subject.Metrics = map[int]ColumnMetrics{}
	for _, col := range columns {
		id, actual := col.field.ID, col.metrics(rows)
		differs := func(recorded map[int]int64, want int64) bool {
			n, found := recorded[id]
			return found && n >= 0 && n != want
		}
		claimsNoneOrAll := func(recorded map[int]int64, want int64) bool {
			return differs(recorded, want) && (recorded[id] == 0 || recorded[id] == values[id] && want < rows)
		}

		switch {
		case !col.isWithin(lower, upper):
			wrong, hidesRows = append(wrong, "bounds for column "+col.field.Name), true
			subject.maybeOverwritten = subject.maybeOverwritten || col.suggestsOverwrite(lower, upper)
		case col.nested: // Writers disagree on how to count the fields of a null struct.
			continue
		case differs(values, rows) || differs(nulls, actual.Nulls) || differs(nans, actual.NaNs):
			wrong = append(wrong, "value, null or NaN counts for column "+col.field.Name)
			hidesRows = hidesRows || claimsNoneOrAll(nulls, actual.Nulls) || claimsNoneOrAll(nans, actual.NaNs)
		default:
			continue
		}
		subject.Metrics[id] = actual
	}

	switch subject = subject.asRepairable(); {
	case len(wrong) == 0:
		return nil
	case subject.maybeOverwritten:
		return []Finding{subject.problem(WrongMetrics, "it may have been overwritten, and its original rows lost: the manifest has entirely different %s", strings.Join(wrong, " and "))}
	case hidesRows:
		return []Finding{subject.problem(WrongMetrics, "the manifest has wrong %s, so queries can return wrong results", strings.Join(wrong, " and "))}
	default:
		return []Finding{subject.problem(WrongMetrics, "the manifest has wrong %s", strings.Join(wrong, " and ")).asWarning()}
	}
}

// partitionValue is a field of a data file's partition.
type partitionValue struct {
	iceberg.PartitionField
	value    any // normalized
	violated bool
}

// partitionsOf returns the partition values of a data file that derive from a column.
func (c *checker) partitionsOf(df iceberg.DataFile, sourceID int) (out []*partitionValue) {
	spec, supported := c.specs[df.SpecID()]
	if !supported || df.ContentType() != iceberg.EntryContentData {
		return nil
	}
	for _, f := range spec.Fields() {
		if _, void := f.Transform.(iceberg.VoidTransform); !void && f.SourceID() == sourceID {
			out = append(out, &partitionValue{PartitionField: f, value: scalar.Normalize(df.Partition()[f.FieldID])})
		}
	}
	return out
}

// admits reports whether a normalized, non-null value of the source column belongs to the partition.
func (p *partitionValue) admits(typ iceberg.Type, source any) bool {
	want := source
	if _, identity := p.Transform.(iceberg.IdentityTransform); !identity {
		literal, err := iceberg.LiteralFromBytes(typ, scalar.EncodeBound(typ, source))
		result := p.Transform.Apply(iceberg.Optional[iceberg.Literal]{Val: literal, Valid: err == nil})
		if !result.Valid {
			return true
		}
		want = scalar.Normalize(result.Val.Any())
	}

	// Iceberg Java before 0.11 rounded times before 1970 up, and readers still allow for that.
	_, isTime := p.Transform.(iceberg.TimeTransform)
	if n, _ := want.(int64); isTime && n < 0 && p.value == n+1 {
		return true
	}
	return want == p.value || scalar.Compare(want, p.value) == 0
}

// comparePartition returns a finding if a row is outside the file's partition. A source column that
// the file does not store, as after an import from Hive, cannot contradict it.
func comparePartition(subject Finding, columns []*column, rows int64) []Finding {
	for _, col := range columns {
		for _, p := range col.partitions {
			number, _ := p.value.(float64)
			strayNulls := col.ordered+col.nans < rows && p.value != nil
			strayNaNs := col.nans > 0 && !math.IsNaN(number)
			strayValues := col.ordered > 0 && (!p.admits(col.field.Type, col.normalize(col.min)) || !p.admits(col.field.Type, col.normalize(col.max)))
			if p.violated || strayNulls || strayNaNs || strayValues {
				return []Finding{subject.problem(WrongPartition, "it has rows with another value of partition field %q, so queries can return wrong results", p.Name)}
			}
		}
	}
	return nil
}
