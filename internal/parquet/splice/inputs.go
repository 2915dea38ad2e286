package splice

import (
	"cmp"
	"context"
	"math"
	"sync"

	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/shredding"
)

// decodedBatchBytes is the size to aim for when the rows of a row group are decoded in batches.
const decodedBatchBytes = 8 << 20

// inputs provides what loaded row groups contribute to each column of an output. It is safe for concurrent use.
type inputs struct {
	columns   []schema.Column
	rowGroups []RowGroup
	origins   [][]schema.Origin // by row group and column
	opts      *Options
	// variants converts a variant once for all of its columns. It returns their inputs.
	variants map[*schema.Variant]func() ([][]column.Input, error)
}

func newInputs(output *schema.Schema, rowGroups []RowGroup, o *Options) (*inputs, error) {
	in := &inputs{
		columns: output.Columns(), rowGroups: rowGroups, origins: make([][]schema.Origin, len(rowGroups)), opts: o,
		variants: make(map[*schema.Variant]func() ([][]column.Input, error)),
	}
	for n, rg := range rowGroups {
		var err error
		if in.origins[n], err = output.Origins(rg.File.Schema, rg.File.constants); err != nil {
			return nil, rg.annotate(err)
		}
		for _, origin := range in.origins[n] {
			if v := origin.Variant; v != nil && in.variants[v] == nil {
				in.variants[v] = sync.OnceValues(func() ([][]column.Input, error) { return in.convertVariant(rg, origin) })
			}
		}
	}
	return in, nil
}

// ofColumn returns the inputs of an output column, in order.
func (in *inputs) ofColumn(i int) ([]column.Input, error) {
	out := make([]column.Input, 0, len(in.rowGroups))
	for n, rg := range in.rowGroups {
		if v := in.origins[n][i].Variant; v != nil {
			converted, err := in.variants[v]()
			if err != nil {
				return nil, rg.annotate(err)
			}
			out = append(out, converted[i-v.First]...)
			continue
		}

		input, err := rg.input(in.columns[i], in.origins[n][i], in.opts.Column)
		if err != nil {
			return nil, rg.annotate(err)
		}
		out = append(out, input)
	}
	return out, nil
}

// columnBytes returns the uncompressed size of each output column in the inputs.
func (in *inputs) columnBytes() []int64 {
	sizes := make([]int64, len(in.columns))
	for n, rg := range in.rowGroups {
		for i, origin := range in.origins[n] {
			if origin.Source >= 0 {
				sizes[i] += rg.prorate(rg.metadata().Columns[origin.Source].Meta.TotalUncompressed)
			}
		}
	}
	return sizes
}

// parseAhead parses the chunks of a repeated column concurrently, because counting their rows decompresses them.
func (in *inputs) parseAhead(ctx context.Context, i, workers int) error {
	if workers == 1 || in.columns[i].Descriptor.MaxRep == 0 {
		return nil
	}
	return parallel.ForEach(ctx, workers, in.rowGroups, func(_ context.Context, n int, rg RowGroup) error {
		if leaf := in.origins[n][i].Source; leaf >= 0 {
			_, _ = rg.source(leaf, in.opts.Column) // ofColumn reports the error.
		}
		return nil
	})
}

// convertVariant shreds a variant as the output does. It encodes each batch at once, to bound memory.
func (in *inputs) convertVariant(rg RowGroup, origin schema.Origin) ([][]column.Input, error) {
	v, o := origin.Variant, in.opts.Column
	from := shredding.Columns{Layout: v.Stored, Levels: v.StoredLevels()}
	to := shredding.Columns{Layout: v.Output, Levels: v.Levels}
	for i := range v.Stored.Columns() {
		from.Vectors = append(from.Vectors, column.NewVector(rg.File.Schema.Stored(origin.Source+i)))
	}
	columns := in.columns[v.First:][:v.Output.Columns()]
	for _, c := range columns {
		to.Vectors = append(to.Vectors, column.NewVector(c.Descriptor))
	}

	out := make([][]column.Input, len(columns))
	for part := range rg.batches() {
		for i, vector := range from.Vectors {
			source, err := part.source(origin.Source+i, o)
			if vector.Reset(); err == nil {
				err = vector.Append(column.Input{Source: source, Rows: part.selection}, o, maxDecodedBytes(o))
			}
			if err != nil {
				return nil, err
			}
		}
		if err := shredding.Convert(from, to, origin.Levels); err != nil {
			return nil, err
		}

		for i, vector := range to.Vectors {
			chunk, err := column.Encode(vector, &column.Decisions{}, in.opts.columnOptions(columns[i]))
			if err != nil {
				return nil, err
			}
			source, err := chunk.Source(columns[i].Descriptor, o)
			if err != nil {
				return nil, err
			}
			out[i] = append(out[i], column.Input{Source: source, Rows: column.Selection{To: chunk.Rows}, Summary: parquet.Summary{Unknown: true}})
			vector.Reset()
		}
	}
	return out, nil
}

// maxDecodedBytes limits one column of a batch, which may be much larger than estimated.
func maxDecodedBytes(o column.Options) int64 {
	return min(math.MaxInt32, 2*o.InputPageLimit()+decodedBatchBytes)
}

// Decode calls visit for consecutive batches of the file's rows, with a vector for each column of the
// output. The vectors are valid only during the call. It loads one row group at a time.
func (f *File) Decode(ctx context.Context, output *schema.Schema, o column.Options, visit func(rows int, vectors []*column.Vector) error) error {
	return f.DecodeIn(ctx, nil, output, o, func(_ int64, rows int, vectors []*column.Vector) error { return visit(rows, vectors) })
}

// DecodeIn is like Decode, but each row group is a task of pool, so calls of visit may be concurrent. first is the
// position of a batch in the file.
func (f *File) DecodeIn(
	ctx context.Context, pool *parallel.Pool, output *schema.Schema, o column.Options, visit func(first int64, rows int, vectors []*column.Vector) error,
) error {
	var free parquet.FreeList[[]*column.Vector]
	rowGroups := f.RowGroups()
	return pool.Run(ctx, len(rowGroups), func(ctx context.Context, i int, task *parallel.Task) error {
		task.Reserve(rowGroups[i].LoadBytes() + min(rowGroups[i].decodedBytes(), decodedBatchBytes))
		rg, err := rowGroups[i].Load()
		if err != nil {
			return err
		}
		pages, err := rg.decodingBytes(ctx, &Options{Column: o})
		if err != nil {
			return err
		}
		task.Reserve(2 * pages) // A vector may hold a copy.

		vectors, _ := free.Take()
		for _, c := range output.Columns()[len(vectors):] {
			vectors = append(vectors, column.NewVector(c.Descriptor))
		}
		defer free.Put(vectors)

		for part := range rg.batches() {
			if err = cmp.Or(part.decode(output, o, vectors), context.Cause(ctx)); err == nil {
				err = visit(part.firstRow+part.selection.From, int(part.Rows()), vectors)
			}
			if err != nil {
				return err
			}
		}
		return nil
	})
}

// decode replaces the contents of vectors with the rows.
func (rg RowGroup) decode(output *schema.Schema, o column.Options, vectors []*column.Vector) error {
	inputs, err := newInputs(output, []RowGroup{rg}, &Options{Column: o})
	if err != nil {
		return err
	}
	for i, v := range vectors {
		v.Reset()
		if err := inputs.appendColumn(v, i); err != nil {
			return inColumn(output.Columns()[i], err)
		}
	}
	return nil
}

func (in *inputs) appendColumn(to *column.Vector, i int) error {
	parts, err := in.ofColumn(i)
	for _, part := range parts {
		if err := to.Append(part, in.opts.Column, maxDecodedBytes(in.opts.Column)); err != nil {
			return err
		}
	}
	return err
}
