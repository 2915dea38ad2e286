package gc

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/trash"
)

// CleanupOptions configures a Cleanup.
type CleanupOptions struct {
	DeleteOptions

	// UseTrash is the operator's explicit choice, which overrides the GracePeriod of this run and of the runs that it
	// resumes. If it is true, a file that the trash cannot hold is kept. If it is nil, that file is deleted at once.
	UseTrash *bool
	// IsOutOfTime, if not nil, reports whether the files that are not in the trash yet must wait for the next run.
	IsOutOfTime func() bool
	// Batch is the number of manifest entries that one pass examines. Zero means one million.
	Batch int64
	// DryRun is true if the result of Predict is reported, which justifies further requests.
	DryRun bool
}

// Cleanup deletes the files that compactor's own expirations have made unreachable, and no others. A step calls:
//
//  1. Resume and Validate, for the pending deletes that earlier runs have recorded and not finished.
//  2. CheckOwnership, Predict and CheckTrash, before anything changes.
//  3. Record before the commit, and Confirm or Abandon after it.
//  4. Sweep.
//  5. Close.
//
// If the record cannot be written, all of this still works, and the files that an interruption leaves wait for
// orphan removal. A Cleanup is not safe for concurrent use.
type Cleanup struct {
	owner *ownership.Checker
	opts  CleanupOptions
	log   zerolog.Logger

	intent    *pendingDelete   // recorded, but not yet confirmed
	due       []*pendingDelete // for the next sweep
	obsolete  []*pendingDelete // to be removed from the record
	outside   map[string]bool  // the recorded files that wait for the operator's permission
	recordErr error            // of the latest update of the record

	verdict   ownership.Verdict
	guests    []ownership.Guest
	predicted *reachability // what Predict has read, until the next sweep takes it over
	trash     *trash.Trash

	swept  result.FileSweep
	notes  []string
	advice OutsideAdvice
}

// NewCleanup returns a Cleanup for the table that owner checks.
func NewCleanup(owner *ownership.Checker, o CleanupOptions, log zerolog.Logger) *Cleanup {
	switch {
	case o.skipsTrash():
		o.GracePeriod = 0
	case o.requiresTrash():
		o.GracePeriod = cmp.Or(o.GracePeriod, trash.DefaultGracePeriod)
	}
	return &Cleanup{owner: owner, opts: o, log: log, outside: map[string]bool{}}
}

// Notes explains why files are kept, or are deleted although the options ask for the trash.
func (c *Cleanup) Notes() []string { return c.notes }

// Advice covers the files that this run or an earlier one has kept because they are out of scope.
func (c *Cleanup) Advice() OutsideAdvice { return c.advice }

func (c *Cleanup) note(text string) {
	if !slices.Contains(c.notes, text) {
		c.notes = append(c.notes, text)
	}
}

// Unfinished counts the snapshots whose files the next Sweep deletes.
func (c *Cleanup) Unfinished() (snapshots int) {
	for _, r := range c.due {
		snapshots += len(r.Snapshots)
	}
	return snapshots
}

// IsPending reports whether the next Sweep has work.
func (c *Cleanup) IsPending() bool { return len(c.due) > 0 }

// Resume reads the record, and adds the pending deletes that are due to Unfinished. It only reads. Without a record, it
// sends one request. isExpiring says whether the step will expire more snapshots, and so sweep in any case.
// If the record cannot be read, Notes says so, because leftover files are harmless.
func (c *Cleanup) Resume(ctx context.Context, tbl *table.Table, isExpiring bool) {
	c.due = nil
	files, err := tableio.Open(ctx, tbl)
	if err != nil || c.opts.isForbidden(files) {
		return
	}
	_, pending, err := readPendingDeletes(ctx, tbl)
	if err != nil {
		c.noteUnresumed(err)
		return
	}

	for _, r := range pending {
		if r.TableUUID != catalog.IdentityOf(tbl).UUID() {
			continue
		}
		if len(r.Outside) > 0 && !slices.ContainsFunc(r.Outside, func(path string) bool { return files.CheckScope(path) == nil }) {
			for _, path := range r.Outside {
				c.outside[path] = true
			}
			continue
		}
		if len(r.KeptFor) > 0 && !isExpiring {
			if remaining, err := filterExisting(ctx, files, r.KeptFor); err == nil && len(remaining) > 0 {
				c.note("kept expired files for " + remaining[0] + ": " + ownership.UnresolvedReason(tbl, remaining))
				continue
			}
		}
		r.isResumed = true
		c.due = append(c.due, r)
	}
	c.adviseOutside(ctx, tbl, nil)
}

func (c *Cleanup) noteUnresumed(err error) {
	c.note("the cleanup of earlier expirations was not resumed: " + outcome.OneLine(err))
}

// Validate compares the resumed pending deletes with the table, and takes those that it cannot confirm out of Unfinished.
// It only reads, and must precede Predict and Sweep.
func (c *Cleanup) Validate(ctx context.Context) error {
	if len(c.due) == 0 {
		return nil
	}
	current, err := c.owner.Reload(ctx) // It must be newer than the record.
	if err != nil {
		return err
	}
	retained, err := allSnapshots(ctx, current)
	if err != nil {
		return err
	}

	resumed := c.due
	c.due = nil
	for _, r := range resumed {
		switch isValid, err := r.isValid(ctx, current, retained); {
		case err != nil:
			c.noteUnresumed(err)
		case isValid:
			r.UnconfirmedOn = ""
			c.due = append(c.due, r)
		default:
			c.obsolete = append(c.obsolete, r)
		}
	}
	return nil
}

// CheckOwnership returns ErrSkipped unless the step may delete files and, if commits is true, commit first.
func (c *Cleanup) CheckOwnership(ctx context.Context, tbl *table.Table, commits bool) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	deletes := !c.opts.isForbidden(files)
	if c.verdict, err = c.owner.Check(ctx, tbl, ownership.Request{Commits: commits, Deletes: deletes}); err != nil || !deletes {
		return err
	}
	if err := checkLocation(ctx, c.owner, files, tbl); err != nil {
		return err
	}

	if c.verdict.HasAbandonedOutputs {
		c.note("kept the files that an interrupted compaction has written; orphan removal deletes them")
	}

	neighbors, err := c.owner.Search(ctx, tbl, ownership.Nearest)
	if err != nil {
		return err
	}
	c.guests = neighbors.Guests(tbl, []string{tbl.Location()})
	return nil
}

// Predict counts and lists the files that Sweep would delete after the expiring snapshots are removed from tbl.
// simulated is that result. It only reads, and fails wherever the sweep would fail to read.
func (c *Cleanup) Predict(ctx context.Context, tbl, simulated *table.Table, expiring []table.Snapshot) (files result.FileSweep, _ error) {
	pending := slices.Clone(c.due)
	if len(expiring) > 0 {
		pending = append(pending, newPendingDelete(tbl, expiring, c.opts.GracePeriod))
	}
	s, err := c.newSweep(ctx, simulated, simulated.Metadata().Snapshots(), pending)
	if err == nil && c.opts.DryRun {
		err = s.confirmTrash(ctx)
	}
	if err != nil {
		return files, err
	}

	c.predicted = s.scan
	err = s.list(ctx, &files)
	c.adviseOutside(ctx, s.current, s.outside)
	return files, err
}

// Record notes the intent to delete the files of the expiring snapshots, before the commit that removes them from
// base is sent. It replaces the intent of an earlier attempt.
func (c *Cleanup) Record(ctx context.Context, base *table.Table, expiring []table.Snapshot) {
	c.Abandon()
	if len(expiring) > 0 {
		c.intent = newPendingDelete(base, expiring, c.opts.GracePeriod)
		c.save(ctx, base, c.intent)
	}
}

// Disclaim takes the place of Record before a commit that keeps the files of the expiring snapshots. A killed
// run may have recorded the same snapshots, and the commit would then pass for its own.
func (c *Cleanup) Disclaim(ctx context.Context, base *table.Table, expiring []table.Snapshot) error {
	_, pending, err := readPendingDeletes(ctx, base)
	if err == nil {
		err = updatePendingDeletes(ctx, base, nil, slices.DeleteFunc(pending, func(r *pendingDelete) bool { return !r.hasAny(history.IDs(expiring)) }))
	}
	if err != nil {
		return fmt.Errorf("ensure that no later run deletes the kept files: %w", err)
	}
	return nil
}

// Abandon withdraws the recorded intent, because its commit has failed or has lost a ref.
func (c *Cleanup) Abandon() {
	if c.intent != nil {
		c.obsolete = append(c.obsolete, c.intent)
		c.intent = nil
	}
}

// Confirm adds the recorded intent to Unfinished. Its commit must have applied and passed CheckLostRefs.
func (c *Cleanup) Confirm(ctx context.Context, tbl *table.Table) {
	if r := c.intent; r != nil {
		c.intent = nil
		r.UnconfirmedOn = ""
		c.due = append(c.due, r)
		c.save(ctx, tbl, r)
	}
}

// Sweep deletes the files of the Unfinished snapshots. Running out of budget or time is not an error. It returns the counts
// of all sweeps so far, also with an error. It needs no claim, because later commits build only on retained snapshots.
func (c *Cleanup) Sweep(ctx context.Context) (result.FileSweep, error) {
	err := c.sweep(ctx)
	if len(c.due) > 0 && c.recordErr != nil {
		c.swept.LeftCode = result.LeftForOrphanRemoval
	}
	return c.swept, err
}

func (c *Cleanup) sweep(ctx context.Context) error {
	current, err := c.owner.Reload(ctx)
	if err != nil {
		return err
	}

	// A commit that was in progress during the first check has been decided by now.
	if len(c.verdict.Unresolved) > 0 {
		if err := c.CheckOwnership(ctx, current, false); err != nil {
			return err
		}
	}

	// Earlier runs' pending deletes are stored again, because Validate may have confirmed them.
	ready := c.due
	if slices.ContainsFunc(ready, func(r *pendingDelete) bool { return r.isResumed }) {
		c.save(ctx, current, ready...)
	}

	// Compare with the table as it is now: the prediction has not seen concurrent commits.
	var s *sweep
	err = ReadStable(ctx, c.owner.Reload, current, func(current *table.Table) error {
		retained, err := allSnapshots(ctx, current)
		if err == nil {
			s, err = c.newSweep(ctx, current, retained, ready)
		}
		return err
	})
	if err != nil {
		return err
	}

	// Delete. An incomplete sweep stays in the record, from which the next run resumes it.
	isComplete, err := s.execute(ctx, &c.swept)
	c.adviseOutside(ctx, s.current, s.outside)
	c.recordOutside(ctx, s)
	if !isComplete {
		return err
	}

	// Files that were kept for an unresolved version are swept again once it is settled.
	c.due = nil
	if !s.hasKeptUnresolved {
		c.obsolete = append(c.obsolete, ready...)
		return nil
	}
	for _, r := range ready {
		r.KeptFor = c.verdict.UnresolvedFiles()
	}
	c.save(ctx, current, ready...)
	return nil
}

// adviseOutside notes how to delete the files that are out of scope: the recorded ones, and those that a sweep has found.
func (c *Cleanup) adviseOutside(ctx context.Context, tbl *table.Table, found []string) {
	if files := slices.AppendSeq(slices.Clone(found), maps.Keys(c.outside)); len(files) > 0 {
		c.advice = newOutsideAdvice(ctx, c.owner, tbl, files)
	}
}

// recordOutside remembers the files that a sweep has found out of scope, because no manifest leads to them
// once the operator follows the advice.
func (c *Cleanup) recordOutside(ctx context.Context, s *sweep) {
	r := &pendingDelete{ID: rand.Text(), TableUUID: catalog.IdentityOf(s.current).UUID()}
	for _, path := range s.outside {
		switch {
		case c.outside[path]:
		case len(c.outside) >= maxOutsideFiles:
			c.note("too many kept files to record; only an orphan removal that searches their location can find the others")
		default:
			c.outside[path] = true
			r.Outside = append(r.Outside, path)
		}
	}
	if len(r.Outside) > 0 {
		c.save(ctx, s.current, r)
	}
}

// Close removes the finished and abandoned pending deletes from the record, even if ctx is done. A dry run must not call it.
func (c *Cleanup) Close(ctx context.Context, tbl *table.Table) {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	c.save(ctx, tbl)
}

// save stores pending deletes in the record and removes the obsolete ones. It records nothing if no sweep may delete files.
func (c *Cleanup) save(ctx context.Context, tbl *table.Table, pending ...*pendingDelete) {
	if files, err := tableio.Open(ctx, tbl); err == nil && c.opts.isForbidden(files) {
		return
	}
	if c.recordErr = updatePendingDeletes(ctx, tbl, pending, c.obsolete); c.recordErr != nil {
		c.log.Debug().Err(c.recordErr).Msg("cannot record the cleanup")
		return
	}
	c.obsolete = nil
}

// allSnapshots returns the snapshots in the catalog's response and in the metadata file. A catalog may omit
// snapshots from its response, and their files must not look unreachable.
func allSnapshots(ctx context.Context, tbl *table.Table) ([]table.Snapshot, error) {
	stored, err := readLoggedVersion(ctx, tbl, tbl.MetadataLocation())
	if err != nil {
		return nil, err
	}
	fromCatalog := tbl.Metadata().Snapshots()
	return slices.Concat(fromCatalog, history.Without(stored.TableSnapshots(), history.IDs(fromCatalog))), nil
}
