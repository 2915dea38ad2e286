package maintenance

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
)

const (
	// maxFailuresShown is the maximum number of failed deletes that an expiration report lists.
	maxFailuresShown = 20
	// deleteChunkSize is the number of deletes between cancellation checks and progress logs. The
	// storage layer splits each chunk into requests.
	deleteChunkSize = 4000
)

// deleteStage deletes the files of one stage of the sweep and adds their number to counter. It
// reports whether the stage is complete. If the previous stage is incomplete, it only counts.
func (s *sweep) deleteStage(ctx context.Context, counter *int, paths []string, previousComplete bool) bool {
	paths = s.withoutProtected(s.filterOwned(paths))
	*counter += len(paths)
	s.files.Planned += len(paths)
	s.files.Left += len(paths)

	if !s.execute {
		shown := min(len(paths), result.MaxPaths-len(s.files.Paths))
		s.files.Paths = append(s.files.Paths, paths[:shown]...)
		for _, p := range paths[shown:] {
			s.logPlannedDelete(p)
		}
		return true
	}
	if !previousComplete {
		return false
	}

	paths, complete := s.limitToBudget(ctx, paths)
	for chunk := range slices.Chunk(paths, deleteChunkSize) {
		if ctx.Err() != nil {
			return false
		}

		// Tables share the budget, so it may have shrunk since limitToBudget.
		granted := s.opts.Deletes.reserve(len(chunk))
		if granted < len(chunk) {
			s.overBudget, complete = true, false
			chunk = chunk[:granted]
			if granted == 0 {
				break
			}
		}

		failures := deletePaths(ctx, s.storage, chunk)
		s.files.Deleted += len(chunk) - len(failures)
		s.files.Failed += len(failures)
		s.files.Left -= len(chunk)
		complete = complete && len(failures) == 0
		s.reportDeleteProgress(s.files.Deleted+s.files.Failed, s.files.Planned)
		for _, f := range failures {
			if len(s.files.Failures) < maxFailuresShown {
				s.files.Failures = append(s.files.Failures, f.Err.Error())
			}
		}
		s.Log.Info().Str("table", tableName(s.current)).Int("deleted", s.files.Deleted).Int("failed", s.files.Failed).
			Int("planned", s.files.Planned).Msg("unreachable files deleted")
	}
	return complete
}

// logPlannedDelete logs a path that does not fit in the report.
func (s *step) logPlannedDelete(path string) {
	if event := s.Log.Debug(); event.Enabled() {
		event.Str("table", identString(s.ident)).Str("path", path).Msg("delete planned")
	}
}

// filterOwned returns the paths in the table's directories and reports the other paths as outside.
func (s *sweep) filterOwned(paths []string) (own []string) {
	maxShown := result.MaxPaths
	if s.execute {
		maxShown = maxFailuresShown
	}

	for _, p := range paths {
		if parsePath(p).isConfinedTo(s.ownDirs) && !s.inOtherTable(p) {
			own = append(own, p)
			continue
		}
		s.files.Outside++
		if len(s.files.OutsidePaths) < maxShown {
			s.files.OutsidePaths = append(s.files.OutsidePaths, p)
		}
	}
	return own
}

// deletePaths deletes files and returns the failures. A missing file counts as deleted.
func deletePaths(ctx context.Context, files *store.FS, paths []string) []store.DeleteFailure {
	_, err := files.DeleteFiles(ctx, paths)
	if deleteErr, ok := errors.AsType[*store.DeleteError](err); ok {
		return deleteErr.Failed
	}
	return nil
}

// limitToBudget returns the paths that fit in the delete budget and reports whether all of them fit.
// With a limit, it skips missing files, so that the budget is not spent on files that an earlier run
// already deleted.
func (s *sweep) limitToBudget(ctx context.Context, paths []string) (selected []string, complete bool) {
	if _, limited := s.opts.Deletes.maxDeletes(); !limited {
		return paths, true
	}

	available := s.opts.Deletes.available(len(paths))
	for chunk := range slices.Chunk(paths, statChunkSize) {
		found, err := filterExisting(ctx, s.storage, chunk)
		if err != nil {
			s.files.Failures = append(s.files.Failures, err.Error())
			s.files.Failed++
			return nil, false
		}
		missing := len(chunk) - len(found)
		s.files.Planned, s.files.Left = s.files.Planned-missing, s.files.Left-missing
		selected = append(selected, found...)
		if len(selected) > available {
			s.overBudget = true
			return selected[:available], false
		}
	}
	return selected, true
}

// statChunkSize is the number of existence checks between comparisons with the budget.
const statChunkSize = 512

// filterExisting returns the paths that exist, in order.
func filterExisting(ctx context.Context, files *store.FS, paths []string) ([]string, error) {
	found := make([]bool, len(paths))
	err := parallel.ForEach(ctx, parallel.Requests, paths, func(_ context.Context, i int, p string) (err error) {
		if found[i], err = exists(files, p); err != nil {
			return fmt.Errorf("stat %s: %w", p, err)
		}
		return nil
	})
	if err != nil {
		return nil, fmt.Errorf("find remaining files: %w", err)
	}

	var out []string
	for i, p := range paths {
		if found[i] {
			out = append(out, p)
		}
	}
	return out, nil
}

// exists reports whether a file exists. It returns false for an empty path, such as the manifest
// list of a snapshot that has none.
func exists(files *store.FS, path string) (bool, error) {
	if path == "" {
		return false, nil
	}
	_, err := files.Stat(path)
	if errors.Is(err, fs.ErrNotExist) {
		return false, nil
	}
	return err == nil, err
}
