package parquet

import (
	"bytes"
	"cmp"
	"fmt"
	"reflect"
	"time"
	"unsafe"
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

// Width returns the size of a value in bytes, or 0 for booleans and byte arrays.
func (t Type) Width() int {
	switch t {
	case Int32, Float:
		return 4
	case Int64, Double:
		return 8
	case Int96:
		return 12
	default:
		return 0
	}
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
	DeltaBinaryPacked    Encoding = 5
	DeltaLengthByteArray Encoding = 6
	DeltaByteArray       Encoding = 7
	RLEDictionary        Encoding = 8
	ByteStreamSplit      Encoding = 9
)

// IsDictionary reports whether values are indices into a dictionary.
func (e Encoding) IsDictionary() bool { return e == PlainDictionary || e == RLEDictionary }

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
type ColumnOrder int16

// TypeDefinedOrder is the order that a column's type defines.
const TypeDefinedOrder ColumnOrder = 1

// LogicalType is a logical type annotation. Kind determines which other fields apply.
type LogicalType struct {
	Kind      LogicalKind
	Scale     int32    `thrift:"5.1"`
	Precision int32    `thrift:"5.2"`
	UTC       bool     `thrift:"7.1 8.1"`
	Unit      TimeUnit `thrift:"7.2 8.2,union"`
	BitWidth  int8     `thrift:"10.1"`
	Signed    bool     `thrift:"10.2"`
	Version   int8     `thrift:"16.1,if=Version"` // of the variant specification
	CRS       string   `thrift:"17.1 18.1,if=CRS"`
	Algorithm int32    `thrift:"18.2,if=Algorithm"` // for interpolating edges
}

// SchemaElement is a node of the schema tree, which is stored in preorder.
type SchemaElement struct {
	Type        *Type       `thrift:"1"`
	TypeLength  int32       `thrift:"2,if=TypeLength"`
	Repetition  *Repetition `thrift:"3"`
	Name        string      `thrift:"4"`
	NumChildren int32       `thrift:"5,if=NumChildren"`
	Converted   *int32      `thrift:"6"`
	Scale       int32       `thrift:"7,if=Precision"`
	Precision   int32       `thrift:"8,if=Precision"`
	FieldID     *int32      `thrift:"9"`
	Logical     LogicalType `thrift:"10,union if=Logical"`
}

// Annotation returns the element's logical type. If it has only a converted type, as older writers record,
// that is translated (LogicalTypes.md). An unfamiliar converted type yields a negative kind.
func (e *SchemaElement) Annotation() LogicalType {
	if e.Logical.Kind != LogicalNone || e.Converted == nil {
		return e.Logical
	}

	switch c := *e.Converted; {
	case c == ConvertedDecimal:
		return LogicalType{Kind: LogicalDecimal, Precision: e.Precision, Scale: e.Scale}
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
	Max       []byte `thrift:"5,if=Max"`
	Min       []byte `thrift:"6,if=Min"`
	MaxExact  *bool  `thrift:"7"`
	MinExact  *bool  `thrift:"8"`
}

// ColumnMetaData describes a column chunk.
type ColumnMetaData struct {
	Type              Type                `thrift:"1"`
	Encodings         []Encoding          `thrift:"2"`
	Path              []string            `thrift:"3"`
	Codec             Codec               `thrift:"4"`
	NumValues         int64               `thrift:"5"`
	TotalUncompressed int64               `thrift:"6"`
	TotalCompressed   int64               `thrift:"7"`
	DataPageOffset    int64               `thrift:"9"`
	DictionaryOffset  *int64              `thrift:"11"`
	Statistics        *Statistics         `thrift:"12"`
	EncodingStats     []PageEncodingStats `thrift:"13,unread if=EncodingStats"` // an empty list would mean no pages
	BloomOffset       int64               `thrift:"14,unread if=BloomLength"`
	BloomLength       int32               `thrift:"15,unread if=BloomLength"`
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
	Type     PageType `thrift:"1"`
	Encoding Encoding `thrift:"2"`
	Count    int32    `thrift:"3"`
}

// ColumnExtras holds the ColumnMetaData fields that ReadFooter skips. They are rarely needed, and
// some old writers used their IDs for other fields.
type ColumnExtras struct {
	EncodingStats []PageEncodingStats `thrift:"13"`
	BloomOffset   int64               `thrift:"14"`
	BloomLength   int32               `thrift:"15"`
}

// FooterExtras holds the ColumnExtras of every column chunk.
type FooterExtras struct {
	RowGroups []struct {
		Columns []struct {
			Meta ColumnExtras `thrift:"3"`
		} `thrift:"1"`
	} `thrift:"4"`
}

// ColumnChunk is a column of a row group.
type ColumnChunk struct {
	FilePath          string          `thrift:"1,if=FilePath"` // set when the data is in another file
	Deprecated        int64           `thrift:"2,unread"`      // file_offset, which readers must ignore
	Meta              *ColumnMetaData `thrift:"3"`
	OffsetIndexOffset int64           `thrift:"4,if=OffsetIndexLength"`
	OffsetIndexLength int32           `thrift:"5,if=OffsetIndexLength"`
	ColumnIndexOffset int64           `thrift:"6,if=ColumnIndexLength"`
	ColumnIndexLength int32           `thrift:"7,if=ColumnIndexLength"`
	Encryption        *struct{}       `thrift:"8"`
	EncryptedMeta     []byte          `thrift:"9,if=EncryptedMeta"`
}

// RowGroup is a horizontal slice of a file.
type RowGroup struct {
	Columns         []ColumnChunk   `thrift:"1"`
	TotalByteSize   int64           `thrift:"2"`
	NumRows         int64           `thrift:"3"`
	SortingColumns  []SortingColumn `thrift:"4,unread if=SortingColumns"`
	FileOffset      int64           `thrift:"5,unread"`
	TotalCompressed int64           `thrift:"6,unread"`
	Ordinal         int16           `thrift:"7,unread"`
}

// SortingColumn is a key by which the rows of a row group are sorted.
type SortingColumn struct {
	Column     int32 `thrift:"1"`
	Descending bool  `thrift:"2"`
	NullsFirst bool  `thrift:"3"`
}

// KeyValue is an entry of the footer's key-value metadata.
type KeyValue struct {
	Key   string `thrift:"1"`
	Value string `thrift:"2"`
}

// FileMetaData is the footer.
type FileMetaData struct {
	Version      int32           `thrift:"1"`
	Schema       []SchemaElement `thrift:"2"`
	NumRows      int64           `thrift:"3"`
	RowGroups    []RowGroup      `thrift:"4"`
	KeyValues    []KeyValue      `thrift:"5,unread if=KeyValues"`
	CreatedBy    string          `thrift:"6"`
	ColumnOrders []ColumnOrder   `thrift:"7,union"`
	Encryption   *struct{}       `thrift:"8"`
	// RawSchema is the serialized schema. ReadFooter sets it, and Append ignores it.
	RawSchema []byte
}

// PageHeader precedes every page. Type determines whether Data, Dictionary or DataV2 is set.
type PageHeader struct {
	Type         PageType              `thrift:"1"`
	Uncompressed int32                 `thrift:"2"`
	Compressed   int32                 `thrift:"3"`
	CRC          *uint32               `thrift:"4"`
	Data         *DataPageHeader       `thrift:"5"`
	Dictionary   *DictionaryPageHeader `thrift:"7"`
	DataV2       *DataPageHeaderV2     `thrift:"8"`
}

// DataPageHeader describes a v1 data page.
type DataPageHeader struct {
	NumValues  int32       `thrift:"1"`
	Encoding   Encoding    `thrift:"2"`
	Definition Encoding    `thrift:"3"`
	Repetition Encoding    `thrift:"4"`
	Statistics *Statistics `thrift:"5"`
}

// DataPageHeaderV2 describes a v2 data page.
type DataPageHeaderV2 struct {
	NumValues        int32       `thrift:"1"`
	NumNulls         int32       `thrift:"2"`
	NumRows          int32       `thrift:"3"`
	Encoding         Encoding    `thrift:"4"`
	DefinitionLength int32       `thrift:"5"`
	RepetitionLength int32       `thrift:"6"`
	IsCompressed     *bool       `thrift:"7"` // nil means true
	Statistics       *Statistics `thrift:"8"`
}

// IsUncompressed reports whether the values are marked as uncompressed, overriding the chunk's
// codec.
func (h *DataPageHeaderV2) IsUncompressed() bool { return h.IsCompressed != nil && !*h.IsCompressed }

// DictionaryPageHeader describes a dictionary page.
type DictionaryPageHeader struct {
	NumValues int32    `thrift:"1"`
	Encoding  Encoding `thrift:"2"`
}

var (
	footerCodec      = newThriftCodec(reflect.TypeFor[FileMetaData](), false)
	rowGroupCodec    = newThriftCodec(reflect.TypeFor[RowGroup](), false)
	extrasCodec      = newThriftCodec(reflect.TypeFor[FooterExtras](), false)
	pageHeaderCodec  = newThriftCodec(reflect.TypeFor[PageHeader](), false)
	columnIndexCodec = newThriftCodec(reflect.TypeFor[ColumnIndex](), false)
	offsetIndexCodec = newThriftCodec(reflect.TypeFor[offsetIndex](), false)
	bloomFilterCodec = newThriftCodec(reflect.TypeFor[bloomFilterHeader](), false)
)

// ReadFooter decodes a serialized FileMetaData. The caller must validate the sizes and counts in
// it. The result does not alias b.
func ReadFooter(b []byte) (*FileMetaData, error) {
	b = bytes.Clone(b)
	m := &FileMetaData{}
	if _, err := decodeThrift(footerCodec, b, m); err != nil {
		return nil, fmt.Errorf("read footer: %w", err)
	}

	from, to := findField(b, schemaFieldID)
	m.RawSchema = b[from:to]
	return m, nil
}

// Fields of FileMetaData.
const (
	schemaFieldID    = 2
	rowGroupsFieldID = 4
)

// findField returns the range of a field's value in a serialized struct. It is empty if the field is absent.
func findField(b []byte, want int16) (from, to int) {
	r := &thriftReader{buf: b}
	for id, t, ok := r.field(0); ok; id, t, ok = r.field(id) {
		from = r.pos
		if r.skip(t, false, maxThriftDepth); id == want {
			return from, r.pos
		}
	}
	return 0, 0
}

// ReadFooterExtras decodes the column metadata fields that ReadFooter skips.
func ReadFooterExtras(b []byte) (*FooterExtras, error) {
	m := &FooterExtras{}
	if _, err := decodeThrift(extrasCodec, b, m); err != nil {
		return nil, fmt.Errorf("read footer: %w", err)
	}
	return m, nil
}

// Append appends the serialized footer to b.
func (m *FileMetaData) Append(b []byte) []byte { return appendThrift(footerCodec, b, m) }

// Frame returns the parts of the serialized footer before and after n serialized row groups, which replace
// m.RowGroups. It lets a writer produce one row group at a time.
func (m *FileMetaData) Frame(n int) (before, after []byte) {
	b := m.Append(nil)
	from, to := findField(b, rowGroupsFieldID)
	return appendListHeader(b[:from:from], n, thriftStruct), b[to:]
}

// Append appends the serialized row group to b.
func (g *RowGroup) Append(b []byte) []byte { return appendThrift(rowGroupCodec, b, g) }

// ReadRowGroup decodes the result of RowGroup.Append, including the fields that ReadFooter skips. The result
// aliases b.
func ReadRowGroup(b []byte) (*RowGroup, error) {
	g := &RowGroup{}
	r := &thriftReader{buf: b, readsAll: true}
	if rowGroupCodec.read(r, thriftStruct, unsafe.Pointer(g)); r.err != nil {
		return nil, fmt.Errorf("read row group: %w", r.err)
	}
	return g, nil
}

// ReadPageHeader decodes the page header at the start of b and returns its length. It does not
// validate the sizes in the header.
func ReadPageHeader(b []byte) (*PageHeader, int, error) {
	h := &PageHeader{Type: -1}
	n, err := decodeThrift(pageHeaderCodec, b, h)
	if err != nil {
		return nil, 0, fmt.Errorf("read page header: %w", err)
	}
	return h, n, nil
}

// Append appends the serialized header to b.
func (h *PageHeader) Append(b []byte) []byte { return appendThrift(pageHeaderCodec, b, h) }
