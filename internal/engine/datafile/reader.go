package datafile

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/partition"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

// Reasons why Reader.Parse rejects a file as unsupported, given its manifest entry.
const (
	ruleRowCount parquet.Rule = "its row count differs from the manifest's"
	ruleSpec     parquet.Rule = "its partition spec is not in the table metadata"
)

// Reader reads selected fields from the Parquet data files and equality delete files of a table. Except for Keep, its
// methods are safe for concurrent use.
type Reader struct {
	// Options has the limits and the scratch memory for decoding.
	Options column.Options

	tbl      *table.Table
	storage  iceio.IO
	resolver *schema.Resolver
}

// NewReader returns a Reader for the fields of sc.
func NewReader(tbl *table.Table, storage iceio.IO, sc *iceberg.Schema) *Reader {
	return &Reader{
		Options: column.Options{Codecs: parquet.NewCodecPool(parquet.Zstd, 1), Codec: parquet.Zstd, Buffers: &column.Buffers{}, PageBytes: 1 << 20, PageRows: 1 << 16},
		tbl:     tbl, storage: storage, resolver: &schema.Resolver{Schema: sc, NameMapping: tbl.Metadata().NameMapping()},
	}
}

// Keep selects which traits of a file's Parquet schema are kept when the reader maps it to the table's schema, such as
// required columns and the shredding of variants. A rewrite keeps them so that it can splice pages. Keep applies to the
// files that are opened afterward, and must not be called concurrently with other methods.
func (r *Reader) Keep(k schema.Keep) {
	r.resolver = &schema.Resolver{Schema: r.resolver.Schema, NameMapping: r.resolver.NameMapping, Keep: k}
}

// Field returns a Reader that reads only the field with the given ID. It has the same Options as r.
func (r *Reader) Field(id int) *Reader {
	field := NewReader(r.tbl, r.storage, Select(r.resolver.Schema, []int{id}))
	field.Options = r.Options
	return field
}

// Parse reads the footer of the open Parquet file in, and checks its row count against df, its manifest entry.
//
// If the file has at most wholeBytes, Parse reads all of it into memory and sets isWhole. The caller may then close in
// at once. Otherwise in must stay open while the result is used.
func (r *Reader) Parse(in iceio.File, df iceberg.DataFile, wholeBytes int64) (file *splice.File, isWhole bool, err error) {
	constants, err := r.constants(df)
	if err != nil {
		return nil, false, err
	}

	// The recorded size may be wrong.
	size, err := in.Seek(0, io.SeekEnd)
	if err == nil {
		_, err = in.Seek(0, io.SeekStart)
	}
	if err != nil {
		return nil, false, fmt.Errorf("find end of file: %w", err)
	}

	isWhole = size <= wholeBytes
	if isWhole {
		raw := make([]byte, size)
		if _, err := io.ReadFull(in, raw); err != nil {
			return nil, false, fmt.Errorf("read file: %w", err)
		}
		file, err = splice.OpenBytes(raw, r.resolver, constants)
	} else {
		file, err = splice.OpenFile(in, size, r.resolver, constants)
	}
	if err != nil {
		return nil, false, err
	}

	file.Path = df.FilePath()
	if file.Footer.NumRows != df.Count() {
		return nil, false, &parquet.UnsupportedError{Rule: ruleRowCount, Detail: fmt.Sprintf("%d, not %d", file.Footer.NumRows, df.Count())}
	}
	return file, isWhole, nil
}

// constants returns the identity partition values of a data file, by source field ID. They stand in for columns that
// the file does not store. The result is nil for a delete file.
func (r *Reader) constants(df iceberg.DataFile) (map[int]any, error) {
	if df.ContentType() != iceberg.EntryContentData {
		return nil, nil
	}
	spec := r.tbl.Metadata().PartitionSpecByID(int(df.SpecID()))
	if spec == nil {
		return nil, &parquet.UnsupportedError{Rule: ruleSpec, Detail: fmt.Sprint(df.SpecID())}
	}

	constants := make(map[int]any)
	values := df.Partition()
	for _, field := range partition.IdentityFields(*spec) {
		if value, isListed := values[field.FieldID]; isListed {
			constants[field.SourceID()] = value
		}
	}
	return constants, nil
}

// Open opens the file that df describes, reads its footer, calls use, and closes the file. Any error, including that of
// use, is a parquet.FileError with the file's path.
func (r *Reader) Open(df iceberg.DataFile, use func(*splice.File) error) error {
	in, err := r.storage.Open(df.FilePath())
	if err == nil {
		var file *splice.File
		if file, _, err = r.Parse(in, df, 0); err == nil {
			err = use(file)
		}
		err = errors.Join(err, in.Close())
	}
	return parquet.InFile(df.FilePath(), err)
}

// Decode decodes all rows of a file, ignoring deletes, and passes them to visit in consecutive batches. visit receives
// the number of rows and a vector of values for each column of [Reader.Schema]. The vectors are valid only during the
// call. An error in the file or from visit is a parquet.FileError.
func (r *Reader) Decode(ctx context.Context, df iceberg.DataFile, visit func(rows int, vectors []*column.Vector) error) error {
	output, err := r.Schema()
	if err != nil {
		return err
	}
	return r.Open(df, func(file *splice.File) error { return file.Decode(ctx, output, r.Options, visit) })
}

// Schema returns the Parquet columns that the reader's fields map to by default, regardless of how any file stores
// them.
func (r *Reader) Schema() (*schema.Schema, error) { return schema.New(r.resolver.Schema) }

// Select returns the schema that has only the given fields of sc, and the structs that contain them.
func Select(sc *iceberg.Schema, ids []int) *iceberg.Schema {
	return iceberg.NewSchema(sc.ID, selectFields(sc.Fields(), ids)...)
}

func selectFields(fields []iceberg.NestedField, ids []int) (out []iceberg.NestedField) {
	for _, f := range fields {
		if st, isStruct := f.Type.(*iceberg.StructType); isStruct && !slices.Contains(ids, f.ID) {
			if inner := selectFields(st.FieldList, ids); len(inner) > 0 {
				f.Type = &iceberg.StructType{FieldList: inner}
				out = append(out, f)
			}
		} else if slices.Contains(ids, f.ID) {
			out = append(out, f)
		}
	}
	return out
}
