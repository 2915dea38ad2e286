package gc

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/tablename"
)

// Limits on the files that are copied to the trash before a round deletes them. They bound the work
// that is wasted if the step ends first.
const (
	maxStagedFiles = 10 * fileBlockSize
	maxStagedBytes = 64 << 30
)

// IsReady reports whether DeleteBatch has files to delete without another call to Stage.
func (s *Orphans) IsReady() bool {
	return len(s.batch) > 0 || s.opts.GracePeriod == 0 && s.orphans.count > 0
}

// Stage copies the next orphans to the trash, unless some are ready. It needs no claim, so the time that
// writers wait does not depend on the size of the files. It returns the files that could not be copied,
// which are kept.
func (s *Orphans) Stage(ctx context.Context) (failures []store.DeleteFailure, _ error) {
	if s.IsReady() {
		return nil, nil
	}

	var bytes int64
	for s.orphans.count > 0 && s.overBudget == 0 && len(s.batch) < maxStagedFiles && bytes < maxStagedBytes {
		block := s.orphans.takeBlock()
		affordable := max(0, s.opts.Budget.available(len(s.batch)+len(block))-len(s.batch))
		block, s.overBudget = block[:affordable], len(block)-affordable
		if len(block) == 0 {
			continue
		}

		objects := make([]store.Object, len(block))
		for i, o := range block {
			objects[i] = store.Object{Path: o.Path, Size: o.Bytes}
			bytes += o.Bytes
		}
		causes, err := s.trash.Add(ctx, objects, s.opts.GracePeriod)
		if err != nil {
			s.overBudget += len(block)
			return failures, outcome.WithClass(outcome.ErrPartial, nil, err)
		}

		for _, o := range block {
			switch cause := causes[o.Path]; {
			case cause == nil:
				s.batch = append(s.batch, o)
			case errors.Is(cause, store.ErrArchived): // The listing did not show it.
				delete(causes, o.Path)
				s.archived++
				s.uncount(o)
			default:
				failures = append(failures, store.DeleteFailure{Path: o.Path, Err: cause})
			}
		}
		s.rep.Failed += len(causes)

		// If a whole block fails, the remaining blocks would probably fail too.
		if len(causes) == len(block) && s.orphans.count > 0 {
			return failures, fmt.Errorf("move orphans of %s: stopped because a whole batch of %d failed: %w", tablename.Of(s.tbl), len(block),
				outcome.WithClass(outcome.ErrPartial, nil, failures[0].Err))
		}
	}
	return failures, nil
}

// Close ends the deletes. It removes the copies of the files that stay in place because no request to delete them was sent.
func (s *Orphans) Close(ctx context.Context) {
	s.rep.Left = s.Remaining()
	if s.trash.Run() == "" {
		return
	}
	if s.rep.Deleted+s.rep.Failed+len(s.unanswered) > 0 {
		s.rep.Trash.Run = s.trash.Run()
		s.rep.Trash.Due = s.trash.Due()
	}

	mayBeDeleted := map[string]bool{}
	for _, o := range s.unanswered {
		mayBeDeleted[o.Path] = true
	}
	var unused []string
	for _, o := range slices.Concat(s.spared, s.batch) {
		if !mayBeDeleted[o.Path] {
			unused = append(unused, o.Path)
		}
	}
	s.trash.Withdraw(ctx, unused)
}

// spare reports whether a file was referenced since planning, and remembers it for Close.
func (s *Orphans) spare(o result.OrphanFile) bool {
	if !s.isReferenced(o) {
		return false
	}
	s.spared = append(s.spared, o)
	return true
}
