package parquet

import (
	"bytes"
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/parquet-go/parquet-go/encoding/thrift"
)

// Type is a physical type.
type Type int32

// The physical types of parquet.thrift.
const (
	Boolean Type = iota
	Int32
	Int64
	Int96
	Float
	Double
	ByteArray
	FixedLenByteArray
)

// String returns the type's name in parquet.thrift, or its number if it has none.
func (t Type) String() string {
	return nameOf(t, "BOOLEAN", "INT32", "INT64", "INT96", "FLOAT", "DOUBLE", "BYTE_ARRAY", "FIXED_LEN_BYTE_ARRAY")
}

// nameOf returns the name of a member of an enum whose values start at 0, or else its number.
func nameOf[E ~int32](member E, names ...string) string {
	if member < 0 || int(member) >= len(names) {
		return strconv.Itoa(int(member))
	}
	return names[member]
}

// Repetition is the repetition type of a schema element.
type Repetition int32

// The repetitions of parquet.thrift.
const (
	Required Repetition = iota
	Optional
	Repeated
)

// Encoding is an encoding of levels or values.
type Encoding int32

// The encodings of parquet.thrift.
const (
	Plain                Encoding = 0
	PlainDictionary      Encoding = 2
	RLE                  Encoding = 3
	BitPacked            Encoding = 4 // deprecated; older writers list it for columns without levels
	DeltaBinaryPacked    Encoding = 5
	DeltaLengthByteArray Encoding = 6
	DeltaByteArray       Encoding = 7
	RLEDictionary        Encoding = 8
	ByteStreamSplit      Encoding = 9
)

// String returns the encoding's name in parquet.thrift, or its number if it has none.
func (e Encoding) String() string {
	return nameOf(e, "PLAIN", "GROUP_VAR_INT", "PLAIN_DICTIONARY", "RLE", "BIT_PACKED", "DELTA_BINARY_PACKED", "DELTA_LENGTH_BYTE_ARRAY",
		"DELTA_BYTE_ARRAY", "RLE_DICTIONARY", "BYTE_STREAM_SPLIT", "ALP")
}

// IsKnown reports whether e is one of this package's constants.
func (e Encoding) IsKnown() bool { return e == Plain || (e >= PlainDictionary && e <= ByteStreamSplit) }

// IsDictionary reports whether values are indices into a dictionary.
func (e Encoding) IsDictionary() bool { return e == PlainDictionary || e == RLEDictionary }

// EncodingSet is a set of encodings, with one bit for each. The zero value is empty.
type EncodingSet uint32

// SetOf returns the set of the given encodings. It omits invalid ones.
func SetOf(encodings ...Encoding) (s EncodingSet) {
	for _, e := range encodings {
		s |= 1 << uint32(e)
	}
	return s
}

// Has reports whether e is in the set.
func (s EncodingSet) Has(e Encoding) bool { return s&SetOf(e) != 0 }

// Codec is a compression codec.
type Codec int32

// The codecs of parquet.thrift.
const (
	Uncompressed Codec = 0
	Snappy       Codec = 1
	Gzip         Codec = 2
	Brotli       Codec = 4
	LZ4          Codec = 5 // with Hadoop's frames; it is only read
	Zstd         Codec = 6
	LZ4Raw       Codec = 7
)

// PageType is the kind of a page.
type PageType int32

// The page types of parquet.thrift.
const (
	DataPage       PageType = 0
	IndexPage      PageType = 1
	DictionaryPage PageType = 2
	DataPageV2     PageType = 3
)

// The converted types that compactor uses.
const (
	ConvertedUTF8            int32 = 0
	ConvertedMap             int32 = 1
	ConvertedMapKeyValue     int32 = 2
	ConvertedList            int32 = 3
	ConvertedEnum            int32 = 4
	ConvertedDecimal         int32 = 5
	ConvertedDate            int32 = 6
	ConvertedTimeMillis      int32 = 7
	ConvertedTimeMicros      int32 = 8
	ConvertedTimestampMillis int32 = 9
	ConvertedTimestampMicros int32 = 10
	ConvertedUint8           int32 = 11
	ConvertedUint64          int32 = 14
	ConvertedInt8            int32 = 15
	ConvertedInt32           int32 = 17
	ConvertedInt64           int32 = 18
	ConvertedJSON            int32 = 19
)

// LogicalKind is the field id of the LogicalType union.
type LogicalKind int16

// The logical types that compactor uses.
const (
	LogicalNone      LogicalKind = 0
	LogicalString    LogicalKind = 1
	LogicalMap       LogicalKind = 2
	LogicalList      LogicalKind = 3
	LogicalEnum      LogicalKind = 4
	LogicalDecimal   LogicalKind = 5
	LogicalDate      LogicalKind = 6
	LogicalTime      LogicalKind = 7
	LogicalTimestamp LogicalKind = 8
	LogicalInteger   LogicalKind = 10
	LogicalNull      LogicalKind = 11
	LogicalJSON      LogicalKind = 12
	LogicalUUID      LogicalKind = 14
	LogicalVariant   LogicalKind = 16
	LogicalGeometry  LogicalKind = 17
	LogicalGeography LogicalKind = 18
)

// TimeUnit is the field id of the TimeUnit union.
type TimeUnit int16

// The time units of parquet.thrift.
const (
	Millis TimeUnit = 1
	Micros TimeUnit = 2
	Nanos  TimeUnit = 3
)

// Duration returns the length of the unit, or 0 if it is unknown.
func (u TimeUnit) Duration() time.Duration {
	return map[TimeUnit]time.Duration{Millis: time.Millisecond, Micros: time.Microsecond, Nanos: time.Nanosecond}[u]
}

// ColumnOrder is the field id of the ColumnOrder union.
type ColumnOrder = Member

// The column orders that compactor reads. It writes only TypeDefinedOrder, because readers ignore the bounds in an order
// that they do not know.
const (
	// TypeDefinedOrder is the order that a column's type defines.
	TypeDefinedOrder ColumnOrder = 1
	// TotalOrder is the IEEE 754 total order of floating-point columns. Its bounds differ from those of TypeDefinedOrder
	// in two ways: a zero has the sign that the values have, and the bounds are NaNs if all values are.
	TotalOrder ColumnOrder = 2
)

// LogicalType is a logical type annotation. Kind determines which other fields apply.
type LogicalType struct {
	Kind      LogicalKind
	Scale     int32
	Precision int32
	UTC       bool
	Unit      TimeUnit
	BitWidth  int8
	Signed    bool
	Version   int8 // of the variant specification
	CRS       string
	Algorithm int32 // for interpolating edges
}

// SchemaElement is a node of the schema tree, which is stored in preorder.
type SchemaElement struct {
	Type        *Type              `thrift:"1"`
	TypeLength  int32              `thrift:"2"`
	Repetition  *Repetition        `thrift:"3"`
	Name        string             `thrift:"4,required"`
	NumChildren int32              `thrift:"5"`
	Converted   *int32             `thrift:"6"`
	Scale       thrift.Null[int32] `thrift:"7"`
	Precision   int32              `thrift:"8"`
	FieldID     *int32             `thrift:"9"`
	Logical     LogicalType        `thrift:"10"`
}

// SetDecimal repeats the precision and scale of a decimal logical type in the fields that older readers use.
func (e *SchemaElement) SetDecimal() {
	e.Precision = e.Logical.Precision
	e.Scale = thrift.Null[int32]{V: e.Logical.Scale, Valid: e.Precision != 0}
}

// Annotation returns the element's logical type. If it has only a converted type, as older writers record,
// that is translated (LogicalTypes.md). An unfamiliar converted type yields a negative kind.
func (e *SchemaElement) Annotation() LogicalType {
	if e.Logical.Kind != LogicalNone || e.Converted == nil {
		return e.Logical
	}

	switch c := *e.Converted; {
	case c == ConvertedDecimal:
		return LogicalType{Kind: LogicalDecimal, Precision: e.Precision, Scale: e.Scale.V}
	case c >= ConvertedUint8 && c <= ConvertedInt64:
		return LogicalType{Kind: LogicalInteger, BitWidth: 8 << ((c - ConvertedUint8) % 4), Signed: c > ConvertedUint64}
	default:
		return cmp.Or(convertedAnnotations[c], LogicalType{Kind: -1})
	}
}

var convertedAnnotations = map[int32]LogicalType{
	ConvertedUTF8: {Kind: LogicalString}, ConvertedEnum: {Kind: LogicalEnum}, ConvertedJSON: {Kind: LogicalJSON},
	ConvertedMap: {Kind: LogicalMap}, ConvertedMapKeyValue: {Kind: LogicalMap}, ConvertedList: {Kind: LogicalList},
	ConvertedDate:            {Kind: LogicalDate},
	ConvertedTimeMillis:      {Kind: LogicalTime, Unit: Millis, UTC: true},
	ConvertedTimeMicros:      {Kind: LogicalTime, Unit: Micros, UTC: true},
	ConvertedTimestampMillis: {Kind: LogicalTimestamp, Unit: Millis, UTC: true},
	ConvertedTimestampMicros: {Kind: LogicalTimestamp, Unit: Micros, UTC: true},
}

// Statistics describes a column chunk or page. Min and Max are min_value and max_value in
// parquet.thrift. The deprecated min and max fields are not read.
type Statistics struct {
	NullCount *int64 `thrift:"3"`
	Max       []byte `thrift:"5"`
	Min       []byte `thrift:"6"`
	MaxExact  *bool  `thrift:"7"`
	MinExact  *bool  `thrift:"8"`
	NaNCount  *int64 `thrift:"9"` // of a FLOAT or DOUBLE column; nil if it is unknown
}

// ColumnMetaData describes a column chunk.
type ColumnMetaData struct {
	Type              Type                `thrift:"1,required"`
	Encodings         []Encoding          `thrift:"2,required"`
	Path              []string            `thrift:"3,required"`
	Codec             Codec               `thrift:"4,required"`
	NumValues         int64               `thrift:"5,required"`
	TotalUncompressed int64               `thrift:"6,required"`
	TotalCompressed   int64               `thrift:"7,required"`
	DataPageOffset    int64               `thrift:"9,required"`
	DictionaryOffset  *int64              `thrift:"11"`
	Statistics        *Statistics         `thrift:"12"`
	EncodingStats     []PageEncodingStats `thrift:"13"` // an empty list would mean no pages
	BloomOffset       int64               `thrift:"14"`
	BloomLength       int32               `thrift:"15"`
}

// Start returns the offset of the chunk's first page. It ignores a dictionary offset that does not
// precede the data pages, because some writers set it even without a dictionary.
func (m *ColumnMetaData) Start() int64 {
	if d := m.DictionaryOffset; d != nil && *d > 0 && *d < m.DataPageOffset {
		return *d
	}
	return m.DataPageOffset
}

// PageEncodingStats counts pages of one kind and encoding.
type PageEncodingStats struct {
	Type     PageType `thrift:"1,required"`
	Encoding Encoding `thrift:"2,required"`
	Count    int32    `thrift:"3,required"`
}

// ColumnChunk is a column of a row group.
type ColumnChunk struct {
	FilePath          string          `thrift:"1"`           // set when the data is in another file
	Deprecated        int64           `thrift:"2,writezero"` // file_offset, which readers must ignore
	Meta              *ColumnMetaData `thrift:"3"`
	OffsetIndexOffset int64           `thrift:"4"`
	OffsetIndexLength int32           `thrift:"5"`
	ColumnIndexOffset int64           `thrift:"6"`
	ColumnIndexLength int32           `thrift:"7"`
	Encryption        *struct{}       `thrift:"8"`
	EncryptedMeta     []byte          `thrift:"9"`
}

// RowGroup is a horizontal slice of a file.
type RowGroup struct {
	Columns         []ColumnChunk   `thrift:"1,required"`
	TotalByteSize   int64           `thrift:"2,required"`
	NumRows         int64           `thrift:"3,required"`
	SortingColumns  []SortingColumn `thrift:"4"`
	FileOffset      int64           `thrift:"5,writezero"`
	TotalCompressed int64           `thrift:"6,writezero"`
	Ordinal         int16           `thrift:"7,writezero"`
}

// SortingColumn is a key by which the rows of a row group are sorted.
type SortingColumn struct {
	Column     int32 `thrift:"1,required"`
	Descending bool  `thrift:"2,required"`
	NullsFirst bool  `thrift:"3,required"`
}

// KeyValue is an entry of the footer's key-value metadata.
type KeyValue struct {
	Key   string `thrift:"1,writezero"`
	Value string `thrift:"2,writezero"`
}

// FileMetaData is the footer.
type FileMetaData struct {
	Version      int32           `thrift:"1,required"`
	Schema       []SchemaElement `thrift:"2,required"`
	NumRows      int64           `thrift:"3,required"`
	RowGroups    []RowGroup      `thrift:"4,required"`
	KeyValues    []KeyValue      `thrift:"5"`
	CreatedBy    string          `thrift:"6,writezero"`
	ColumnOrders []ColumnOrder   `thrift:"7,writezero"`
	Encryption   *struct{}       `thrift:"8"`
}

// PageHeader precedes every page. Type determines whether Data, Dictionary or DataV2 is set.
type PageHeader struct {
	Type         PageType              `thrift:"1,required"`
	Uncompressed int32                 `thrift:"2,required"`
	Compressed   int32                 `thrift:"3,required"`
	CRC          *int32                `thrift:"4"`
	Data         *DataPageHeader       `thrift:"5"`
	Dictionary   *DictionaryPageHeader `thrift:"7"`
	DataV2       *DataPageHeaderV2     `thrift:"8"`
}

// DataPageHeader describes a v1 data page.
type DataPageHeader struct {
	NumValues  int32       `thrift:"1,required"`
	Encoding   Encoding    `thrift:"2,required"`
	Definition Encoding    `thrift:"3,required"`
	Repetition Encoding    `thrift:"4,required"`
	Statistics *Statistics `thrift:"5"`
}

// DataPageHeaderV2 describes a v2 data page.
type DataPageHeaderV2 struct {
	NumValues        int32       `thrift:"1,required"`
	NumNulls         int32       `thrift:"2,required"`
	NumRows          int32       `thrift:"3,required"`
	Encoding         Encoding    `thrift:"4,required"`
	DefinitionLength int32       `thrift:"5,required"`
	RepetitionLength int32       `thrift:"6,required"`
	IsCompressed     *bool       `thrift:"7"` // nil means true
	Statistics       *Statistics `thrift:"8"`
}

// IsUncompressed reports whether the values are marked as uncompressed, overriding the chunk's
// codec.
func (h *DataPageHeaderV2) IsUncompressed() bool { return h.IsCompressed != nil && !*h.IsCompressed }

// DictionaryPageHeader describes a dictionary page.
type DictionaryPageHeader struct {
	NumValues int32    `thrift:"1,required"`
	Encoding  Encoding `thrift:"2,required"`
}

// ReadFooter decodes a serialized FileMetaData. The caller must validate the sizes and counts in
// it. The result does not alias b.
func ReadFooter(b []byte) (*FileMetaData, error) {
	b = bytes.Clone(b)
	m := &FileMetaData{}
	if _, err := decodeThrift(b, m); err != nil {
		return nil, fmt.Errorf("read footer: %w", err)
	}
	return m, nil
}

// Append appends the serialized footer to b.
func (m *FileMetaData) Append(b []byte) []byte { return appendThrift(b, m) }

// Frame returns the parts of the serialized footer before and after n serialized row groups, which replace
// m.RowGroups. It lets a writer produce one row group at a time.
func (m *FileMetaData) Frame(n int) (before, after []byte) {
	// An empty struct takes one byte, as does the end of the footer.
	head := appendThrift(nil, &struct {
		Version   int32           `thrift:"1,required"`
		Schema    []SchemaElement `thrift:"2,required"`
		NumRows   int64           `thrift:"3,required"`
		RowGroups []struct{}      `thrift:"4,required"`
	}{m.Version, m.Schema, m.NumRows, make([]struct{}, n)})
	before = head[:len(head)-n-1]

	whole := *m
	whole.RowGroups = make([]RowGroup, n)
	return before, whole.Append(nil)[len(before)+n*len(new(RowGroup).Append(nil)):]
}

// Append appends the serialized row group to b.
func (g *RowGroup) Append(b []byte) []byte { return appendThrift(b, g) }

// ReadRowGroup decodes the result of RowGroup.Append. The result aliases b.
func ReadRowGroup(b []byte) (*RowGroup, error) {
	g := &RowGroup{}
	if _, err := decodeThrift(b, g); err != nil {
		return nil, fmt.Errorf("read row group: %w", err)
	}
	return g, nil
}

// ReadPageHeader decodes the page header at the start of b and returns its length. It does not
// validate the sizes in the header.
func ReadPageHeader(b []byte) (*PageHeader, int, error) {
	h := &PageHeader{}
	n, err := decodeThrift(b, h)
	if err != nil {
		return nil, 0, fmt.Errorf("read page header: %w", err)
	}
	return h, n, nil
}

// Append appends the serialized header to b.
func (h *PageHeader) Append(b []byte) []byte { return appendThrift(b, h) }
