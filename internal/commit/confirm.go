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

// maxConfirmTime is how long confirmStorage may take to check that a round's files still exist before that check counts
// as slow. The check is repeated whenever the round acquires the claim again. After a slow check, the repetitions cover
// only a sample of the files, which is sized to take half this time.
const maxConfirmTime = MinCommitHold / 2

// confirmStorage checks, before a commit, that storage still has the files that transaction.expectations lists, in the
// expected state. They may have been deleted or changed while the claim was free, and the commit would then break the
// table.
//
// The check takes one request per file, and is repeated whenever the round acquires the claim again. With thousands of
// files, the round could then commit only by keeping writers waiting for that long. Each file is therefore checked
// once, during which the round may yield. If that check was slow, the repetitions cover only a sample. The sample
// starts with the first output, which is the first to qualify as an orphan.
//
// For example, checking 10,000 files takes 5s, which exceeds maxConfirmTime (1s). In half a second, 1,000 files can be
// checked, so a repetition checks every tenth file.
func (t *transaction) confirmStorage(ctx context.Context) error {
	// Select every file that was not part of a slow check, and an evenly spaced sample of the others.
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

	// If the check was slow, size the sample of later holds by the rate that was just measured.
	if elapsed := time.Since(started); elapsed > maxConfirmTime {
		t.sampleSize = max(1, int(time.Duration(len(due))*maxConfirmTime/2/elapsed))
		for _, e := range due {
			t.sampled[e.Path] = true
		}
	}
	return err
}

// expectations returns the checks of files in storage that confirmStorage runs before a commit. They cover the files of
// Round.UseEarlierFiles, and the round's own files if the claim has been free at any time since the work began. Orphan
// removal may have deleted such files, if an operator has overridden its minimum age. The work can add checks of its
// own; see Confirmer.
//
// If one of the round's own files is missing, its check returns ErrInvalidated, so that a new round writes it again.
func (t *transaction) expectations() (all []Expectation) {
	r := t.round

	// The files that the work declared with UseEarlierFiles must exist and have the declared sizes.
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

	// The round's own files need a check only if the claim has been free since the work began.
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
