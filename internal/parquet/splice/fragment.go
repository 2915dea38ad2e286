package splice

import (
	"bytes"
	"context"
	"math"

	"compactor/internal/parquet"
	"compactor/internal/parquet/column"
)

// Fragment holds the pages of a small row group until Builder.Join merges it with others. It takes far less memory
// than the decoded rows or the parsed footers that it was built from.
type Fragment struct {
	rows    int64
	chunks  []fragmentChunk
	sorting []parquet.SortingColumn
}

type fragmentChunk struct {
	pages     []byte
	values    int64
	converted int64 // see column.Counts.ChunksConverted
	codec     parquet.Codec
}

// Fragment returns a copy of the pages, which does not alias the inputs. It takes at most Size bytes.
func (b *Built) Fragment() Fragment {
	f := Fragment{rows: b.Rows, chunks: make([]fragmentChunk, len(b.chunks)), sorting: b.sorting}
	for i, chunk := range b.chunks {
		f.chunks[i] = fragmentChunk{pages: bytes.Join(chunk.Pieces, nil), values: chunk.Values, converted: chunk.Counts.ChunksConverted, codec: chunk.Codec}
	}
	return f
}

// Join builds one row group from consecutive fragments of b. If there are several, the error may wrap
// column.ErrExpanded.
func (b *Builder) Join(ctx context.Context, fragments []Fragment) (*Built, error) {
	var rows int64
	for _, f := range fragments {
		rows += f.rows
	}
	built, err := b.build(ctx, rows, func(i int) (*column.Output, error) { return b.joinChunks(i, fragments) })
	if err == nil {
		built.sorting = fragments[0].sorting
	}
	return built, err
}

func (b *Builder) joinChunks(i int, fragments []Fragment) (*column.Output, error) {
	desc := b.columns[i].Descriptor
	o := b.opts.columnOptions(b.columns[i])
	o.MaxInputPageBytes = math.MaxInt32

	var converted int64
	inputs := make([]column.Input, len(fragments))
	for n, f := range fragments {
		chunk := f.chunks[i]
		source, err := column.NewSource(chunk.pages, &parquet.ColumnMetaData{Codec: chunk.codec, NumValues: chunk.values}, desc, f.rows, o)
		if err != nil {
			return nil, err
		}
		inputs[n] = column.Input{Source: source, Rows: column.Selection{To: f.rows}, Summary: parquet.Summary{Unknown: true}}
		converted += chunk.converted
	}

	// The builder's decisions come from fragments, which may have too few rows for a dictionary.
	out, err := column.Build(desc, inputs, &column.Decisions{}, o)
	if err == nil {
		out.Counts.ChunksConverted = converted
	}
	return out, err
}
