package commit

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"time"

	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/store/tableio"
)

// maxConfirmTime is how much of every hold may be spent on checking the same files again. A sample takes half as long.
const maxConfirmTime = MinCommitHold / 2

// confirmStorage checks the files that may have changed while the claim was free.
//
// That takes a request per file. If every hold had to repeat thousands of them, the round could commit only by keeping
// writers waiting for as long. Each file is therefore checked once, during which the round may yield. If that was
// slow, later holds check a sample. It starts with the first output, which is the first to qualify as an orphan.
func (t *transaction) confirmStorage(ctx context.Context) error {
	var due, checked []Expectation
	for _, e := range t.expectations() {
		if t.sampled[e.Path] {
			checked = append(checked, e)
		} else {
			due = append(due, e)
		}
	}
	for i := 0; i < len(checked); i += (len(checked) + t.sampleSize - 1) / t.sampleSize {
		due = append(due, checked[i])
	}
	if len(due) == 0 {
		return nil
	}

	storage, err := tableio.Open(ctx, t.base)
	if err != nil {
		return err
	}
	started := time.Now()
	err = parallel.ForEach(ctx, parallel.Requests, due, func(_ context.Context, _ int, e Expectation) error {
		size, err := storage.Size(e.Path)
		if err != nil && !errors.Is(err, fs.ErrNotExist) {
			return fmt.Errorf("check files before commit: %w", err)
		}
		return e.Check(size, err == nil)
	})

	if elapsed := time.Since(started); elapsed > maxConfirmTime {
		t.sampleSize = max(1, int(time.Duration(len(due))*maxConfirmTime/2/elapsed))
		for _, e := range due {
			t.sampled[e.Path] = true
		}
	}
	return err
}

// expectations returns the files that the claim has not protected since they were written, and the expectations of
// the work. Orphan removal may have deleted such files, if an operator has overridden its minimum age. If the round can
// write a missing file again, the error is ErrInvalidated.
func (t *transaction) expectations() (all []Expectation) {
	r := t.round
	for _, path := range slices.Sorted(maps.Keys(r.earlierFiles)) {
		all = append(all, Expectation{Path: path, Check: func(size int64, exists bool) error {
			if !exists {
				return fmt.Errorf("check output %s: %w", path, fs.ErrNotExist)
			}
			if want := r.earlierFiles[path]; size != want {
				return fmt.Errorf("output %s has %d bytes, not %d: %w", path, size, want, outcome.ErrIntegrity)
			}
			return nil
		}})
	}

	if t.preparedIn != r.holds {
		for _, path := range r.Files.Created() {
			all = append(all, Expectation{Path: path, Check: func(_ int64, exists bool) error {
				if !exists {
					return Invalidatedf("%s was deleted while the claim was not held", path)
				}
				return nil
			}})
		}
	}

	if work, ok := t.work.(Confirmer); ok {
		all = append(all, work.Expectations()...)
	}
	return all
}
