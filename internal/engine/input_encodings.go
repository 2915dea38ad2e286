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

// ruleEncoding is the reason not to copy a row group server-side if it has an encoding that not every reader supports,
// and that some other input lacks.
const ruleEncoding parquet.Rule = "not every reader supports the encoding, and other files do not have it"

// errNothingShared stops findSharedEncodings from reading further footers once its result is known to be empty.
var errNothingShared = errors.New("the files share no special encoding")

// findSharedEncodings returns, for each column, the special encodings that it has in all of files. An encoding is
// special if not every reader supports it, such as DELTA_BYTE_ARRAY. A reader that rejects a shared encoding cannot
// read that column of any input, so the outputs may keep the encoding without harm.
//
// first is one of files, already open. Most writers use no special encoding, and no other footer is then read.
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

// withSharedEncodings returns a copy of the writer options o that lets a column keep an encoding that not every reader
// supports, if it has that encoding in all inputs. It must not be called before admit has seen the first row group,
// which is when those encodings are determined.
func (r *inputReader) withSharedEncodings(o splice.Options) *splice.Options {
	o.SharedEncodings = r.shared
	return &o
}
