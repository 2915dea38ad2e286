package maintenance

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/tableio"
)

// prepareFunc plans a round on tbl, which was loaded under the claim, and writes the round's files.
// It returns nil if there is nothing to commit.
type prepareFunc func(ctx context.Context, tbl *table.Table, rep *result.Round) (*preparedCommit, error)

// preparedCommit is work whose files are written but not yet committed.
type preparedCommit struct {
	change change
	// stage writes the metadata files for a commit on tbl and builds the request. It is called for each
	// commit attempt and does not contact the catalog.
	stage func(ctx context.Context, tbl *table.Table) (table.TableCommit, error)
	// onCommit updates the report after a successful commit.
	onCommit func(commitResult)
	// rebaser is nil if the work needs no further checks and must be prepared again after a conflict.
	rebaser rebaser
	// writtenAt is when the first file was written. It is zero if that was during the round.
	writtenAt time.Time
}

// rebaser is prepared work that can be committed on a newer version of the table.
type rebaser interface {
	// verify checks the written files against the files they replace, before the first commit attempt.
	verify(ctx context.Context, tbl *table.Table) error
	// rebase checks the work against a newer version of the table and drops the parts that other
	// writers have invalidated. Its error wraps ErrConflict if the work must be prepared again.
	rebase(ctx context.Context, tbl *table.Table) error
	// unusedFiles returns the files to delete after the commit, given those written for failed attempts.
	unusedFiles(superseded []string) []string
}

// commitState holds the state shared by the attempts to commit one preparedCommit.
type commitState struct {
	claim  Claim
	report *result.Round
	retry  *conflictRetry

	written    *tableio.Files // all files written for the commit
	writtenAt  time.Time      // wall clock time before the first of them was written
	superseded []string       // files written for failed attempts
}

// runRound acquires the claim, makes at most one commit, and releases the claim. After a conflict
// that rebasing cannot resolve, it prepares the work again, within the retry limits.
func (s *step) runRound(ctx context.Context, n int, prepare prepareFunc) error {
	return s.withClaim(ctx, n, func(ctx context.Context, claim Claim, rep *result.Round) error {
		retry := s.newConflictRetry()
		for {
			state := &commitState{claim: claim, report: rep, retry: retry, written: tableio.New()}
			s.files = state.written
			err := s.prepareAndCommit(ctx, state, prepare)
			state.written.Close()
			if !errors.Is(err, outcome.ErrConflict) {
				return err
			}

			mayRetry := retry.wait(ctx)
			if !mayRetry {
				return err
			}
			s.Log.Warn().Err(err).Str("table", identString(s.ident)).Msg("commit conflict, planning the round again")
		}
	})
}

// startRound calls round unless ctx has ended or BeforeRound fails. It adds the round number to errors.
func (s *step) startRound(ctx context.Context, n int, round func() error) error {
	if ctx.Err() != nil {
		return fmt.Errorf("before round %d: %w", n, context.Cause(ctx))
	}
	if s.BeforeRound != nil {
		if err := s.BeforeRound(); err != nil {
			return fmt.Errorf("before round %d: %w", n, err)
		}
	}
	if err := round(); err != nil {
		return fmt.Errorf("round %d: %w", n, err)
	}
	return nil
}

// prepareAndCommit loads the table, prepares the work and commits it. It deletes the files that are
// known to be uncommitted, and reports as kept any file that a commit may reference.
func (s *step) prepareAndCommit(ctx context.Context, state *commitState, prepare prepareFunc) error {
	// The claim is held, so no writer that uses it can move the branch between this load and the commit.
	tbl, err := s.reload(ctx)
	if err != nil {
		return err
	}
	rep := state.report
	rep.Parent = currentHead(tbl)
	if rep.Round == 1 {
		s.rep.SnapshotBefore, s.rep.SnapshotAfter = rep.Parent, rep.Parent
	}

	started := wallClockNow()
	prepared, err := prepare(ctx, tbl, rep)
	if err == nil && prepared != nil {
		// A writer that bypasses the catalog causes no conflict, and may have committed during the work.
		err = s.checkCommitOwnership(ctx, tbl)
	}
	if err != nil {
		s.deleteUncommitted(ctx, tbl, state.written.Created())
		return err
	}
	if prepared == nil {
		return nil
	}
	state.writtenAt = started
	if !prepared.writtenAt.IsZero() {
		state.writtenAt = prepared.writtenAt
	}

	res, err := s.commitWithRebase(ctx, state, tbl, prepared)
	if err != nil {
		if res.notApplied {
			s.deleteUncommitted(ctx, tbl, state.written.Created())
		} else {
			s.rep.KeptFiles = append(s.rep.KeptFiles, state.written.Created()...)
		}
		return err
	}

	rep.Committed, rep.ConfirmedByReload = true, res.confirmedByReload
	prepared.onCommit(res)
	if prepared.rebaser == nil {
		return nil
	}

	// Without a success response, the attempt that was applied may be an earlier one, which references
	// files that the last attempt does not.
	unused := prepared.rebaser.unusedFiles(state.superseded)
	if res.confirmedByReload {
		s.rep.KeptFiles = append(s.rep.KeptFiles, unused...)
	} else {
		s.deleteUncommitted(ctx, tbl, unused)
	}
	return nil
}

// commitWithRebase commits prepared work on tbl. If another writer commits first, it rebases the work
// and tries again. The parent of every attempt is a snapshot that was loaded under the claim.
//
// The result has notApplied set only if none of the attempts was applied or can still be applied.
func (s *step) commitWithRebase(ctx context.Context, state *commitState, tbl *table.Table, prepared *preparedCommit) (commitResult, error) {
	loadedAt := time.Now()
	inDoubt := false // the catalog could still apply a request that was already sent

	for isRetry := false; ; isRetry = true {
		filesBefore := len(state.written.Created())
		staged, err := prepared.checkAndStage(ctx, tbl, isRetry)
		if err != nil {
			return commitResult{notApplied: !inDoubt}, err
		}

		commit := s.commitUnlessStale
		if isRetry {
			commit = s.commitWithStatistics
		}
		state.retry.start()
		res, err := commit(ctx, state, commitRequest{
			base: tbl, staged: staged, change: prepared.change, written: state.written, writtenAt: state.writtenAt,
		})
		state.report.Attempts++
		state.report.CommitWindow = result.Seconds(time.Since(loadedAt))

		// Only a concurrent commit that is visible in the table justifies a rebase. Any other result,
		// including success, is final.
		if res.current == nil {
			state.retry.inDoubt = !res.notApplied
			res.notApplied = res.notApplied && !inDoubt
			return res, err
		}
		s.recordConcurrentCommits(tbl, res.current)

		// Every request asserts the branch's head. Once that has moved, no request sent so far can apply.
		// Until then one still could, but the same assertion keeps it and a retry from both applying.
		headMoved := headString(tbl) != headString(res.current)
		inDoubt = !headMoved && (inDoubt || !res.notApplied)
		res.notApplied = res.notApplied && !inDoubt

		if prepared.rebaser == nil {
			return res, err
		}
		mayRetry := state.retry.wait(ctx)
		if !mayRetry {
			return res, err
		}

		// This attempt's files are deleted only after the commit, because a later attempt may reuse them.
		state.superseded = append(state.superseded, state.written.Created()[filesBefore:]...)

		// The table was just loaded to resolve the conflict. After a backoff, that copy is likely stale.
		loadedAt, tbl = time.Now(), res.current
		if state.retry.needsBackoff() {
			if tbl, err = s.reload(ctx); err != nil {
				return commitResult{notApplied: !inDoubt}, err
			}
		}
		state.report.Parent = currentHead(tbl)
	}
}

// checkAndStage verifies the work, or rebases it for a retry, and builds a commit request on tbl.
func (p *preparedCommit) checkAndStage(ctx context.Context, tbl *table.Table, isRetry bool) (table.TableCommit, error) {
	if p.rebaser != nil {
		check := p.rebaser.verify
		if isRetry {
			check = p.rebaser.rebase
		}
		if err := check(ctx, tbl); err != nil {
			return table.TableCommit{}, err
		}
	}

	staged, err := p.stage(ctx, tbl)
	if err != nil {
		return table.TableCommit{}, fmt.Errorf("stage commit of %s: %w", tableName(tbl), err)
	}
	return staged, nil
}

// deleteUncommitted deletes files that no commit can reference. If that fails, it reports them as kept.
func (s *step) deleteUncommitted(ctx context.Context, tbl *table.Table, paths []string) {
	if len(paths) == 0 {
		return
	}

	ctx, cancel := cleanupContext(ctx)
	defer cancel()
	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		_, err = files.DeleteFiles(ctx, paths)
	}
	if err != nil {
		s.Log.Warn().Err(err).Str("table", tableName(tbl)).Msg("uncommitted files are left behind")
		s.rep.KeptFiles = append(s.rep.KeptFiles, paths...)
	}
}
