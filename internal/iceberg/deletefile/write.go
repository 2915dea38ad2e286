package deletefile

import (
	"bytes"
	"context"
	"encoding/binary"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go"
	iceio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table/dv"

	"compactor/internal/outcome"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
)

// positionsPerRowGroup is the number of rows in a row group of a position delete file.
const positionsPerRowGroup = 1 << 20

// Positions maps data file paths to sorted, distinct positions of deleted rows.
type Positions map[string][]int64

// PositionFile is a position delete file that has not been written yet.
type PositionFile struct {
	Content []byte

	metrics splice.Metrics
	// lower and upper are the bounds for its manifest entry, by field ID.
	lower, upper map[int][]byte
}

// EncodePositions returns a position delete file for the data files in paths. paths must be sorted and not empty, and
// rows must have a position for each.
func EncodePositions(ctx context.Context, rows Positions, paths []string, o splice.Options) (PositionFile, error) {
	columns, err := schema.New(iceberg.NewSchema(0, positionFields...))
	if err != nil {
		return PositionFile{}, err
	}
	var out bytes.Buffer
	builder := splice.NewBuilder(columns, o)
	writer := builder.NewWriter(&out)

	names := column.NewVector(columns.Columns()[0].Descriptor)
	positions := column.NewVector(columns.Columns()[1].Descriptor)
	flush := func(atRows int) error {
		if positions.Len() < atRows {
			return nil
		}
		built, err := builder.Encode(ctx, int64(positions.Len()), []*column.Vector{names, positions})
		if err != nil {
			return err
		}
		defer names.Reset()
		defer positions.Reset()
		return writer.Write(ctx, built)
	}

	var plain [8]byte
	for _, path := range paths {
		name := []byte(path)
		for _, pos := range rows[path] {
			names.AddValue(0, name)
			positions.AddValue(0, binary.LittleEndian.AppendUint64(plain[:0], uint64(pos)))
			if err := flush(positionsPerRowGroup); err != nil {
				return PositionFile{}, err
			}
		}
	}
	if err := flush(1); err != nil {
		return PositionFile{}, err
	}

	metrics, err := writer.Close(ctx)
	if err != nil {
		return PositionFile{}, err
	}
	lower, upper := positionBounds(rows, paths)
	return PositionFile{Content: out.Bytes(), metrics: metrics, lower: lower, upper: upper}, nil
}

// positionBounds returns the bounds of a position delete file, by field ID. The paths are never truncated, because
// readers recognize the deletes of a single data file by equal bounds. Only such a file has bounds for its positions.
func positionBounds(rows Positions, paths []string) (lower, upper map[int][]byte) {
	lower = map[int][]byte{FilePathFieldID: []byte(paths[0])}
	upper = map[int][]byte{FilePathFieldID: []byte(paths[len(paths)-1])}
	if len(paths) == 1 {
		positions := rows[paths[0]]
		lower[PosFieldID] = binary.LittleEndian.AppendUint64(nil, uint64(slices.Min(positions)))
		upper[PosFieldID] = binary.LittleEndian.AppendUint64(nil, uint64(slices.Max(positions)))
	}
	return lower, upper
}

// Describe returns the manifest entry of f, once it is stored at location.
//
// As in Iceberg Java, the entry has no referenced_data_file. After an upgrade to format version 3, Trino 483 could
// otherwise not update or delete the rows of that data file. Use [Target] to find the data file.
func (f PositionFile) Describe(location string, spec iceberg.PartitionSpec, partition map[int]any) (iceberg.DataFile, error) {
	b, err := iceberg.NewDataFileBuilder(spec, iceberg.EntryContentPosDeletes, location, iceberg.ParquetFile,
		partition, nil, nil, f.metrics.Rows, f.metrics.Size)
	if err != nil {
		return nil, fmt.Errorf("describe delete file %s: %w", location, err)
	}

	sizes := make(map[int]int64)
	for _, c := range f.metrics.Columns {
		sizes[c.ID] = c.Size
	}
	return b.ColumnSizes(sizes).LowerBoundValues(f.lower).UpperBoundValues(f.upper).SplitOffsets(f.metrics.SplitOffsets).Build(), nil
}

// Vector is a deletion vector that has not been written yet.
type Vector struct {
	DataPath string // the data file whose rows it deletes
	Deleted  *dv.RoaringPositionBitmap
	Neighbor iceberg.DataFile // any file with the data file's partition spec and partition
}

// Write writes the vector to a new Puffin file at location, and returns its manifest entry.
//
// Vectors never share a file. Once another engine had replaced one vector of a shared file, Iceberg Java's
// incremental cleanup would delete all of them.
func (v Vector) Write(ctx context.Context, storage iceio.WriteFileIO, location string) (iceberg.DataFile, error) {
	w := dv.NewDVWriter(storage, func(int32) *iceberg.PartitionSpec { return iceberg.UnpartitionedSpec })
	w.Load(v.DataPath, v.Deleted, 0, nil)
	written, err := w.Flush(ctx, location)
	if err != nil {
		return nil, fmt.Errorf("write deletion vector %s: %w", location, err)
	}
	if len(written) != 1 || written[0].Count() != v.Deleted.Cardinality() {
		return nil, fmt.Errorf("%w: deletion vector %s does not have the positions that were written", outcome.ErrIntegrity, location)
	}
	return partitionedVector{written[0], v.Neighbor}, nil
}

// partitionedVector is a new deletion vector in the partition of another file.
type partitionedVector struct {
	iceberg.DataFile

	neighbor iceberg.DataFile
}

func (v partitionedVector) SpecID() int32          { return v.neighbor.SpecID() }
func (v partitionedVector) Partition() map[int]any { return v.neighbor.Partition() }
