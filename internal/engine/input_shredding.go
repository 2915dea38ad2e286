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

// maxInferenceFiles is the most files that are sampled to infer how to shred a variant column. It ends the search for
// values if the column is mostly null.
const maxInferenceFiles = 8

// errSampleFull stops the decoding of a file once inferShredding has sampled enough variant values.
var errSampleFull = errors.New("the sample is full")

// chooseShredding decides how the outputs shred each variant column, and returns the shredding layouts by field ID. It
// adopts the layout of the largest file that shreds the column, so that the pages of that file can be spliced. Only a
// layout that can store every variant value qualifies. For a top-level variant without such a file, it infers a layout
// from a sample of the values.
func (r *inputReader) chooseShredding(ctx context.Context, files []snapshot.File) (map[int]*shredding.Layout, error) {
	output, err := r.files.Schema()
	if err != nil {
		return nil, err
	}
	layouts := make(map[int]*shredding.Layout)
	unshredded := make(map[int][]snapshot.File)
	needsLayout := func(c schema.Column) bool { return c.Variant() != nil && c.Type != nil && layouts[c.ID] == nil }

	// Read the footers, largest files first, only until every variant has a layout. Remember the files from which the
	// others can be sampled.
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

// inferShredding chooses how to shred the variant column with the given field ID, from a sample of its first values in
// files. It skips deleted rows, whose field names would otherwise remain in the outputs.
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
