package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/splice"
)

const ruleEncoding parquet.Rule = "not every reader supports the encoding, and other files do not have it"

// errNothingShared ends the search for shared encodings early.
var errNothingShared = errors.New("the files share no special encoding")

// findSharedEncodings returns the special encodings that each column has in all of the files. A reader that rejects
// one of them cannot read that column of any input, so the outputs may keep it.
//
// first is one of the files. Most writers use no special encoding, and no other footer is then read.
func (r *inputReader) findSharedEncodings(ctx context.Context, first *splice.File, files []snapshot.File) (splice.Encodings, error) {
	shared := first.Encodings()
	if len(shared) == 0 {
		return nil, nil
	}

	var mu sync.Mutex
	err := parallel.ForEach(ctx, min(fetchConcurrency, r.filesAhead()), files, func(_ context.Context, _ int, f snapshot.File) error {
		if f.Data.FilePath() == first.Path || f.Data.Count() == 0 {
			return nil
		}
		file, err := r.readFooter(f)
		if err != nil {
			return err
		}

		mu.Lock()
		defer mu.Unlock()
		shared.Intersect(file.Encodings())
		if len(shared) == 0 {
			return errNothingShared
		}
		return nil
	})
	if err != nil && !errors.Is(err, errNothingShared) {
		return nil, fmt.Errorf("compare the encodings of the inputs: %w", err)
	}
	return shared, nil
}

// withSharedEncodings completes the options of the outputs, once the first row group has been admitted.
func (r *inputReader) withSharedEncodings(o splice.Options) *splice.Options {
	o.SharedEncodings = r.shared
	return &o
}
