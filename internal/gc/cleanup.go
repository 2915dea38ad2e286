package gc

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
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

	// UseTrash is the operator's explicit choice for or against the trash, or nil if there is none.
	//
	//   - nil: GracePeriod decides. A file that the trash cannot hold is deleted at once.
	//   - true: the trash is used even if GracePeriod is zero. A file that the trash cannot hold is kept.
	//   - false: files are deleted at once, even those for which an earlier run has recorded a grace period.
	UseTrash *bool
	// IsOutOfTime, if not nil, reports whether the run's time is up. Cleanup.Sweep then stops moving files to the
	// trash, and leaves the rest to the next run.
	IsOutOfTime func() bool
	// Batch limits the memory of Cleanup.Sweep: it is how many live entries of expired manifests are held at a time. If
	// there are more, the retained manifests are read once for each batch of that size. Zero means one million.
	Batch int64
	// DryRun is true if the step only shows the result of Cleanup.Predict to the operator. Predict then looks up files
	// in the store to make its counts more exact, and tests the trash without writing to it.
	DryRun bool
}

// Cleanup deletes the files that compactor's own expirations have made unreachable, and no others.
//
// Before each commit, it stores a pending delete in the table's cleanup record, _compactor/cleanup.json. A pending
// delete lists the snapshots that the commit expires, so that a later run can finish deleting their files after a
// crash. An expiration calls:
//
//  1. Resume and Validate, to take over the pending deletes that earlier runs have not finished.
//  2. CheckOwnership, Predict and CheckTrash, before anything changes.
//  3. Record before the commit. After it, either CheckLostRefs and Confirm, or Abandon.
//  4. Sweep, to delete the files.
//  5. Close, to remove the finished pending deletes from the record.
//
// If the record cannot be written, all of this still works, and the files that an interruption leaves wait for orphan
// removal. A Cleanup is not safe for concurrent use.
type Cleanup struct {
	owner *ownership.Checker
	opts  CleanupOptions
	log   zerolog.Logger

	// intent is the entry of _compactor/cleanup.json for the commit that this run is about to make. Record sets it, and
	// Confirm or Abandon clears it.
	intent *pendingDelete
	// due holds the entries of _compactor/cleanup.json whose files the next Sweep deletes.
	due []*pendingDelete
	// obsolete holds the entries that are finished, abandoned or invalid. The next update of _compactor/cleanup.json
	// removes them.
	obsolete []*pendingDelete
	// lost holds the entries that name a lost branch or tag, whose files every Sweep keeps.
	lost []*pendingDelete
	// outside has the paths of the expired files that _compactor/cleanup.json lists as kept, because they are outside
	// the directories in which compactor may delete.
	outside map[string]bool
	// recordErr is why the latest update of _compactor/cleanup.json failed, or nil.
	recordErr error

	// others knows who else uses the table's files. It is nil until CheckOwnership has passed.
	others *otherUsers
	// predicted holds the manifests that Predict has read, so that the next Sweep need not read them again.
	predicted *reachability
	trash     *trash.Trash

	swept  result.FileSweep // the counts of all sweeps so far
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

// Notes returns messages for the step's report. They explain why files were kept, or why files were deleted at once
// although the options ask for the trash.
func (c *Cleanup) Notes() []string { return slices.Concat(c.notes, c.others.notes()) }

// Advice returns advice for the operator about files of expired snapshots that were kept because they are outside the
// directories in which compactor may delete. It covers the files of this run and of earlier runs, and is the zero value
// if there are none.
func (c *Cleanup) Advice() OutsideAdvice { return c.advice }

// note adds a message to Notes, unless it is already there.
func (c *Cleanup) note(text string) {
	if !slices.Contains(c.notes, text) {
		c.notes = append(c.notes, text)
	}
}

// Unfinished returns the number of expired snapshots whose files the next Sweep will delete.
func (c *Cleanup) Unfinished() (snapshots int) {
	for _, r := range c.due {
		snapshots += len(r.Snapshots)
	}
	return snapshots
}

// IsPending reports whether the next Sweep has work.
func (c *Cleanup) IsPending() bool { return len(c.due) > 0 }

// Resume reads _compactor/cleanup.json, in which earlier expirations have recorded the deletes that they have not
// finished, and queues those deletes for the next Sweep. It only reads, and sends one request if there is no record. A
// failed read is an error, because the record may name a lost ref whose files must be kept.
//
// isExpiring says whether the step will expire more snapshots, and so will call Sweep in any case. If it is false,
// Resume does not queue deletes that are still blocked: an earlier Sweep has kept the files because of a metadata file
// that another catalog may use, and that metadata file still exists.
func (c *Cleanup) Resume(ctx context.Context, tbl *table.Table, isExpiring bool) error {
	c.due = nil
	c.obsolete = nil
	c.lost = nil
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	if c.opts.isForbidden(files) {
		return nil // The catalog forbids deletes, so there is nothing to resume.
	}
	_, pending, err := readPendingDeletes(ctx, tbl)
	if err != nil {
		return fmt.Errorf("look up the files that earlier expirations have kept: %w", err)
	}

	for _, r := range pending {
		// Tables that share a location also share the record.
		if r.TableUUID != catalog.IdentityOf(tbl).UUID() {
			continue
		}

		r.isResumed = true
		if r.LostRef != nil {
			c.lost = append(c.lost, r)
			continue
		}

		// Files that are all still out of scope cannot be deleted. They only need advice for the operator.
		if len(r.Outside) > 0 && !slices.ContainsFunc(r.Outside, func(path string) bool { return files.CheckScope(path) == nil }) {
			for _, path := range r.Outside {
				c.outside[path] = true
			}
			continue
		}

		// While an unresolved version exists, another sweep would only keep the same files again.
		if len(r.KeptFor) > 0 && !isExpiring {
			if remaining, err := filterExisting(ctx, files, r.KeptFor); err == nil && len(remaining) > 0 {
				c.note("kept expired files for " + remaining[0] + ": " + ownership.UnresolvedReason(ctx, tbl, remaining))
				continue
			}
		}
		c.due = append(c.due, r)
	}
	c.adviseOutside(ctx, tbl, nil)
	return nil
}

// Validate compares the unfinished deletes that Resume has queued with the current table, because anyone who can write
// to the table can forge their record, _compactor/cleanup.json. It drops an entry for expired snapshots unless their
// commit is known to have applied without losing a branch or tag. It also drops an entry that names corrupt manifests,
// or presents a live data or delete file as metadata. Close later removes the dropped entries from the record. An entry
// that cannot be checked leaves the queue too, but stays in the record for a later run.
//
// Validate also finds the refs that an interrupted expiration has lost, and releases the lost refs that no longer await
// recovery. It fails if a request fails that a later run could repeat to find such a ref.
//
// Validate only reads, and must precede Predict and Sweep.
func (c *Cleanup) Validate(ctx context.Context) error {
	if len(c.due)+len(c.lost) == 0 {
		return nil
	}
	// Load the table after the record was read. An older version could predate a commit that the record describes.
	current, err := c.owner.Reload(ctx)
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
		case errors.Is(err, errIncompleteHistory):
			return err
		case err != nil:
			c.note("the cleanup of earlier expirations was not resumed: " + outcome.OneLine(err))
		case isValid:
			r.UnconfirmedOn = ""
			c.due = append(c.due, r)
		default:
			c.obsolete = append(c.obsolete, r)
			c.keepFilesOf(current, r.lostByCommit)
		}
	}
	return c.releaseLostRefs(ctx, current)
}

// CheckOwnership returns ErrSkipped if another catalog entry or system controls the files of tbl, or if the step would
// delete files and tbl's location is not known to belong to it. commits says whether the step will also commit, which
// needs further checks.
//
// It also finds the other tables, and the metadata files that another catalog may use, that can still reference files
// of the expired snapshots. Predict and Sweep keep such files.
func (c *Cleanup) CheckOwnership(ctx context.Context, tbl *table.Table, commits bool) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	deletes := !c.opts.isForbidden(files)
	c.others, err = findOtherUsers(ctx, c.owner, tbl, ownership.Request{Commits: commits, Deletes: deletes}, c.opts.DryRun)
	if err != nil || !deletes {
		return err
	}
	if err := checkLocation(ctx, c.owner, files, tbl); err != nil {
		return err
	}

	if c.others.verdict.HasAbandonedOutputs {
		c.note("kept the files that an interrupted compaction has written; orphan removal deletes them")
	}
	_, err = c.others.searchCatalog(ctx)
	return err
}

// Predict counts the files that Sweep would delete once the expiring snapshots are removed from tbl, and lists the
// first result.MaxPaths of them. simulated is an in-memory copy of tbl without those snapshots. The result includes the
// files that earlier runs have left.
//
// Predict writes only the record of importers, and nothing in a dry run. It fails on any manifest or importer that
// Sweep could not read either, so that the caller can stop before the commit.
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

// Record notes in _compactor/cleanup.json that the files of the expiring snapshots are to be deleted, so that a later
// run can finish the work after a crash. Call it before sending the commit that removes the snapshots from base. It
// replaces the entry of an earlier commit attempt.
//
// A failure to write the file does not stop the expiration. A crash would then leave the files to orphan removal.
func (c *Cleanup) Record(ctx context.Context, base *table.Table, expiring []table.Snapshot) {
	c.Abandon()
	if len(expiring) > 0 {
		c.intent = newPendingDelete(base, expiring, c.opts.GracePeriod)
		c.save(ctx, base, c.intent)
	}
}

// Disclaim ensures that no later expiration deletes the files of the expiring snapshots. Call it instead of Record
// before a commit that must keep those files, as with --keep-files. After an error, the commit must not be sent.
//
// It removes from _compactor/cleanup.json, the record of unfinished deletes, every entry that lists one of the
// snapshots. A run that was killed before its commit may have left such an entry. A later run would take this commit
// for the killed run's, and delete the files.
func (c *Cleanup) Disclaim(ctx context.Context, base *table.Table, expiring []table.Snapshot) error {
	_, pending, err := readPendingDeletes(ctx, base)
	if err == nil {
		ids := history.IDs(expiring)
		var toRemove []*pendingDelete
		for _, entry := range pending {
			if entry.hasAny(ids) {
				toRemove = append(toRemove, entry)
			}
		}
		err = updatePendingDeletes(ctx, base, nil, toRemove)
	}
	if err != nil {
		return fmt.Errorf("ensure that no later run deletes the kept files: %w", err)
	}
	return nil
}

// Abandon undoes Record, so that Sweep does not delete the files of the snapshots that were to expire. Call it if the
// commit has failed. It sends no request: the next update of _compactor/cleanup.json, as by Close, removes the entry.
func (c *Cleanup) Abandon() {
	if c.intent != nil {
		c.obsolete = append(c.obsolete, c.intent)
		c.intent = nil
	}
}

// Confirm queues the snapshots that were passed to Record, so that the next Sweep deletes their files. It also tries to
// note in _compactor/cleanup.json that their commit has applied. Call it only after that commit has applied and
// CheckLostRefs has passed. It does nothing if Record was given no snapshots, or was undone by Abandon.
func (c *Cleanup) Confirm(ctx context.Context, tbl *table.Table) {
	if r := c.intent; r != nil {
		c.intent = nil
		r.UnconfirmedOn = ""
		c.due = append(c.due, r)
		c.save(ctx, tbl, r)
	}
}

// Sweep deletes the files of the expired snapshots that Resume and Confirm have queued, or moves them to the trash. If
// the catalog forbids deletes, it only counts them. Running out of delete budget or time is not an error: a later run
// removes the rest. Sweep returns the total counts of all calls so far, also with an error. It needs no claim, because
// later commits build only on retained snapshots.
func (c *Cleanup) Sweep(ctx context.Context) (result.FileSweep, error) {
	err := c.sweep(ctx)
	if len(c.due) > 0 && c.recordErr != nil {
		c.swept.LeftCode = result.LeftForOrphanRemoval
	}
	return c.swept, err
}

// sweep does the work of Sweep, and adds the counts to c.swept. It empties the queue of pending deletes only if no file
// is left to delete.
func (c *Cleanup) sweep(ctx context.Context) error {
	current, err := c.owner.Reload(ctx)
	if err != nil {
		return err
	}

	// An unresolved version may have been a commit in progress. That commit has succeeded or failed by now, so check
	// again.
	if c.others != nil && len(c.others.verdict.Unresolved) > 0 {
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

	// The pending deletes are finished, unless files were kept for an unresolved version. In that case they stay in the
	// record, and a later run sweeps them again.
	c.due = nil
	if !s.hasKeptUnresolved {
		c.obsolete = append(c.obsolete, ready...)
		return nil
	}
	for _, r := range ready {
		r.KeptFor = c.others.verdict.UnresolvedFiles()
	}
	c.save(ctx, current, ready...)
	return nil
}

// adviseOutside sets the result of Advice, which tells the operator how to permit deleting expired files outside the
// table's directories. The advice covers the paths in found, which Predict or Sweep has just come across, and the paths
// that earlier calls and runs have recorded (c.outside).
func (c *Cleanup) adviseOutside(ctx context.Context, tbl *table.Table, found []string) {
	if files := slices.AppendSeq(slices.Clone(found), maps.Keys(c.outside)); len(files) > 0 {
		c.advice = newOutsideAdvice(ctx, c.owner, tbl, files)
	}
}

// recordOutside stores in _compactor/cleanup.json the paths of the expired files that s has kept because they are
// outside the table's directories, up to maxOutsideFiles. A later run can then delete them, once the operator has
// permitted their location. It could not find them otherwise, because the manifests that list them are gone by then.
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

// Close removes the finished, abandoned and invalid entries from _compactor/cleanup.json, the table's record of
// unfinished deletes, even if ctx is done. A failure is only logged. A dry run must not call it, because it writes.
func (c *Cleanup) Close(ctx context.Context, tbl *table.Table) {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()
	c.save(ctx, tbl)
}

// save writes pending and the lost refs that this run has found to _compactor/cleanup.json, the table's record of
// unfinished deletes, and removes the entries in c.obsolete from it. A failure is only logged and kept in c.recordErr,
// because an expiration works without the record. save does nothing if the catalog forbids deletes.
func (c *Cleanup) save(ctx context.Context, tbl *table.Table, pending ...*pendingDelete) {
	if files, err := tableio.Open(ctx, tbl); err == nil && c.opts.isForbidden(files) {
		return
	}

	// Resumed entries are already in the record.
	newlyLost := slices.DeleteFunc(slices.Clone(c.lost), func(r *pendingDelete) bool { return r.isResumed })
	c.recordErr = updatePendingDeletes(ctx, tbl, slices.Concat(pending, newlyLost), c.obsolete)
	if c.recordErr != nil {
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
