package engine

import (
	"context"
	"errors"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/property"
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

// chooseShredding decides how the outputs shred each variant column, and returns the shredding layouts by field ID. The
// table property write.parquet.shred-variants in props turns shredding on or off. If it is unset, the inputs decide.
func (r *inputReader) chooseShredding(ctx context.Context, props iceberg.Properties, files []snapshot.File) (map[int]*shredding.Layout, error) {
	_, isSet := props[table.ParquetShredVariantsKey]
	if isSet && !property.Bool(props, table.ParquetShredVariantsKey, false) {
		return nil, nil
	}

	output, err := r.files.Schema()
	if err != nil {
		return nil, err
	}
	variants := make(map[int]bool)
	for _, c := range output.Columns() {
		if isVariant(c) {
			variants[c.ID] = true
		}
	}
	if len(variants) == 0 {
		return nil, nil
	}

	if isSet {
		return r.shredAll(ctx, variants, files)
	}
	return r.findSharedShredding(ctx, variants, files)
}

// isVariant reports whether c is the column that represents a variant. The variant's other columns have no field ID.
func isVariant(c schema.Column) bool { return c.Variant() != nil && c.Type != nil }

// findSharedShredding returns a layout for each of variants that all of files shred, and removes the other field IDs from
// variants. A reader that does not support shredding cannot read such a column of any input, so the outputs may shred it
// without harm. The layout is that of the largest file whose layout can store every variant value.
func (r *inputReader) findSharedShredding(ctx context.Context, variants map[int]bool, files []snapshot.File) (map[int]*shredding.Layout, error) {
	layouts := make(map[int]*shredding.Layout)
	err := r.visitVariants(ctx, files, func(f snapshot.File, columns []schema.Column) bool {
		if f.Data.Count() == 0 {
			return true
		}
		for _, c := range columns {
			stored := c.Variant().Stored
			switch {
			case stored == nil || !stored.IsShredded():
				delete(variants, c.ID)
				delete(layouts, c.ID)
			case variants[c.ID] && layouts[c.ID] == nil && stored.IsComplete():
				layouts[c.ID] = stored
			}
		}
		return len(variants) > 0
	})
	return layouts, err
}

// shredAll returns layouts for variants, a set of field IDs. It adopts the layout of the largest file that shreds the
// column, so that the pages of that file can be spliced. Only a layout that can store every variant value qualifies. For
// a top-level variant without such a file, it infers a layout from a sample of the values.
func (r *inputReader) shredAll(ctx context.Context, variants map[int]bool, files []snapshot.File) (map[int]*shredding.Layout, error) {
	// Read footers only until every variant has a layout. Remember the files from which the others can be sampled.
	layouts := make(map[int]*shredding.Layout)
	unshredded := make(map[int][]snapshot.File)
	err := r.visitVariants(ctx, files, func(f snapshot.File, columns []schema.Column) bool {
		for _, c := range columns {
			stored := c.Variant().Stored
			if stored == nil || layouts[c.ID] != nil {
				continue
			}

			isTopLevel := len(c.Path) == 2
			if stored.IsShredded() && stored.IsComplete() {
				layouts[c.ID] = stored
				delete(unshredded, c.ID)
			} else if isTopLevel && len(unshredded[c.ID]) < maxInferenceFiles {
				unshredded[c.ID] = append(unshredded[c.ID], f)
			}
		}
		return len(layouts) < len(variants)
	})
	if err != nil {
		return nil, err
	}

	for id, files := range unshredded {
		if layouts[id], err = r.inferShredding(ctx, id, files); err != nil {
			return nil, err
		}
	}
	return layouts, nil
}

// visitVariants reads the footers of files, largest files first, and calls visit with a column for each variant of the
// table, until visit returns false. The largest file is read alone, because it often settles the question.
func (r *inputReader) visitVariants(ctx context.Context, files []snapshot.File, visit func(snapshot.File, []schema.Column) bool) error {
	remaining := largestFirst(files)
	for batchSize := 1; len(remaining) > 0; batchSize = fetchConcurrency {
		batch := remaining[:min(batchSize, len(remaining))]
		remaining = remaining[len(batch):]

		columns := make([][]schema.Column, len(batch))
		err := parallel.ForEach(ctx, r.filesAhead(), batch, func(_ context.Context, i int, f snapshot.File) error {
			file, err := r.readFooter(f)
			if err != nil {
				return err
			}
			r.recordFooter(file)
			for _, c := range file.Schema.Columns() {
				if isVariant(c) {
					columns[i] = append(columns[i], c)
				}
			}
			return nil
		})
		if err != nil {
			return err
		}

		for i, f := range batch {
			if !visit(f, columns[i]) {
				return nil
			}
		}
	}
	return nil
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
