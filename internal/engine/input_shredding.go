package engine

import (
	"context"
	"errors"
	"slices"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/shredding"
	"compactor/internal/parquet/splice"
)

// maxInferenceFiles limits the search for values of a variant that is mostly null.
const maxInferenceFiles = 8

// errSampleFull ends the decoding of a file early.
var errSampleFull = errors.New("the sample is full")

// chooseShredding returns, by field ID, the layout that each variant has in the largest file that shreds it.
// The pages of that file can then be moved. It reads footers only until every variant has a layout.
// For a top-level variant that no file shreds, it infers a layout.
func (r *inputReader) chooseShredding(ctx context.Context, files []snapshot.File) (map[int]*shredding.Layout, error) {
	output, err := r.files.Schema()
	if err != nil {
		return nil, err
	}
	layouts := make(map[int]*shredding.Layout)
	unshredded := make(map[int][]snapshot.File)
	needsLayout := func(c schema.Column) bool { return c.Variant() != nil && c.Type != nil && layouts[c.ID] == nil }

	for batch := range slices.Chunk(largestFirst(files), fetchConcurrency) {
		if !slices.ContainsFunc(output.Columns(), needsLayout) {
			break
		}

		columns := make([][]schema.Column, len(batch))
		err := parallel.ForEach(ctx, r.filesAhead(), batch, func(_ context.Context, i int, f snapshot.File) error {
			file, err := r.readFooter(f)
			if err == nil {
				r.recordFooter(file)
				columns[i] = file.Schema.Columns()
			}
			return err
		})
		if err != nil {
			return nil, err
		}

		for i, f := range batch {
			for _, c := range columns[i] {
				if !needsLayout(c) || c.Variant().Stored == nil {
					continue
				}
				if stored := c.Variant().Stored; stored.IsShredded() && stored.IsComplete() {
					layouts[c.ID] = stored
					delete(unshredded, c.ID)
				} else if isTopLevel := len(c.Path) == 2; isTopLevel && len(unshredded[c.ID]) < maxInferenceFiles {
					unshredded[c.ID] = append(unshredded[c.ID], f)
				}
			}
		}
	}

	for id, files := range unshredded {
		if layouts[id], err = r.inferShredding(ctx, id, files); err != nil {
			return nil, err
		}
	}
	return layouts, nil
}

// inferShredding returns a layout for the first values of a variant. It skips deleted rows, whose field names
// would otherwise remain in the outputs.
func (r *inputReader) inferShredding(ctx context.Context, id int, files []snapshot.File) (*shredding.Layout, error) {
	reader := r.files.Field(id)
	output, err := reader.Schema()
	if err != nil {
		return nil, err
	}

	var sample shredding.Sample
	for _, f := range files {
		deleted := r.deleted[f.Data.FilePath()]
		var position int64
		add := func(rows int, vectors []*column.Vector) error {
			for row := range rows {
				metadata, _ := vectors[0].Value(row)
				if value, ok := vectors[1].Value(row); ok && !deleted.Contains(position) {
					sample.Add(metadata, value)
				}
				if sample.IsFull() {
					return errSampleFull
				}
				position++
			}
			return nil
		}

		err := reader.Open(f.Data, func(file *splice.File) error {
			if err := checkFits(r.limits, file.RowGroups()...); err != nil {
				return err
			}
			return file.Decode(ctx, output, reader.Options, add)
		})
		if errors.Is(err, errSampleFull) {
			break
		}
		if err != nil {
			return nil, err
		}
	}
	return sample.Layout()
}
