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
	"compactor/internal/trash"
)

// IsReady reports whether DeleteBatch has files to delete without another call to Stage.
func (s *Orphans) IsReady() bool {
	return len(s.batch) > 0 || (s.opts.GracePeriod == 0 && s.orphans.count > 0)
}

// NeedsStaging reports whether orphans remain that Stage must copy before DeleteBatch can continue.
func (s *Orphans) NeedsStaging() bool {
	return !s.IsReady() && s.Remaining() > 0 && !s.opts.Budget.IsExhausted()
}

// Stage copies the next chunk of orphans to the trash. It needs no claim, so the time that writers wait does not depend
// on the size of the files. It returns the files that could not be copied. They are kept even if the store is full,
// because only their age suggests that they are dead.
func (s *Orphans) Stage(ctx context.Context) (failures []store.DeleteFailure, _ error) {
	for s.orphans.count > 0 && len(s.unstaged) < trash.MaxChunkFiles {
		s.unstaged = append(s.unstaged, s.orphans.takeBlock()...)
	}
	affordable := s.opts.Budget.available(len(s.unstaged))
	chunk := s.unstaged[:s.trash.ChunkLen(affordable, func(i int) int64 { return s.unstaged[i].Bytes })]
	if len(chunk) == 0 {
		return nil, nil // Another table has used the rest of the budget.
	}

	objects := make([]store.Object, len(chunk))
	for i, o := range chunk {
		objects[i] = store.Object{Path: o.Path, Size: o.Bytes}
	}
	causes, err := s.trash.Add(ctx, objects, s.opts.GracePeriod)
	if err != nil {
		return nil, s.stagingError(err)
	}
	s.unstaged = s.unstaged[len(chunk):]

	for _, o := range chunk {
		switch cause := causes[o.Path]; {
		case cause == nil:
			s.batch = append(s.batch, o)
		case ctx.Err() != nil:
			s.unstaged = append(s.unstaged, o)
		case errors.Is(cause, store.ErrArchived): // The listing did not show it.
			s.archived++
			s.uncount(o)
		default:
			failures = append(failures, store.DeleteFailure{Path: o.Path, Err: cause})
		}
	}
	s.rep.Failed += len(failures)

	// If a whole chunk fails, the remaining chunks would probably fail too.
	if len(failures) == len(chunk) {
		return failures, s.stagingError(failures[0].Err)
	}
	return failures, context.Cause(ctx)
}

func (s *Orphans) stagingError(cause error) error {
	return outcome.Mark(outcome.ErrPartial,
		fmt.Errorf("move orphans of %s: %w; to delete them at once, set orphans.grace_period to 0", tablename.Of(s.tbl), cause))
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
