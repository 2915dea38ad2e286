package gc

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/avrofile"
	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
	"compactor/internal/textfmt"
	"compactor/internal/trash"
)

// MinOrphanAge is the lowest OrphanOptions.OlderThan that is accepted without RiskInFlight. Younger
// files may belong to a write that has not been committed yet.
const MinOrphanAge = 24 * time.Hour

// ratioCheckMinOrphans is the fewest orphans that a listed directory must have before OrphanOptions.MaxRatio is
// checked. Fewer orphans pass that check, whatever their fraction of the files.
const ratioCheckMinOrphans = 100

// candidateMemoryDivisor limits the list of possible orphans to a quarter of the memory budget.
const candidateMemoryDivisor = 4

// OrphanOptions configures Orphans. maintenance.OrphanOptions has the defaults and more details.
type OrphanOptions struct {
	DeleteOptions

	// Locations are directories to list in addition to the table's location.
	Locations []string
	// OlderThan is the minimum age of an orphan, by the object store's clock.
	OlderThan time.Duration
	// Cutoff, if not zero, also requires that an orphan was last modified before this time.
	Cutoff time.Time
	// MaxRatio stops the step if a listed directory has at least 100 orphans, and they exceed this fraction of its
	// files. Zero means no limit if the files go to the trash, and otherwise 0.5.
	MaxRatio float64
	// RiskInFlight allows an OlderThan below MinOrphanAge, which can delete the files of uncommitted writes. Without
	// it, such an age fails with ErrSkipped.
	RiskInFlight bool
	// StreamMaxAge is how long the files are kept that a stopped streaming writer has not committed yet, but may commit
	// when it is restored. Zero, or at least streams.DefaultMaxAge, means no limit. A negative value keeps no such file.
	StreamMaxAge time.Duration
	// AcceptLostRefs names lost branches and tags that the operator gives up, so that their files may be deleted. A ref
	// is lost if it was created during an expiration, and was dropped along with its snapshot. The step stops if it
	// finds a lost ref that is not listed here.
	AcceptLostRefs []string
	// DroppedTables are the UUIDs of tables that have left files in this table's directories, and that the operator has
	// declared as dropped. Their files count as orphans, instead of being kept as another table's.
	DroppedTables []string
	// TrashDroppedTables also removes the files of earlier tables in this location, if a complete search of the catalog
	// does not find those tables. Without it, their files are kept unless DroppedTables lists them.
	TrashDroppedTables bool
	// EmptyTrash makes the step purge the whole trash, and ignore the grace periods that unfinished expirations have
	// recorded. Without it, only the files whose grace period has ended are purged.
	EmptyTrash bool
	// IncludeOtherFiles also deletes unreferenced files that Iceberg does not write, such as a stream's checkpoints.
	// Without it, such files are kept and counted in the report.
	IncludeOtherFiles bool
	// DryRun reports the orphans without deleting them.
	DryRun bool
	// MetadataOnly makes a dry run only find out whether there is work. It skips the last safety checks, which cost
	// further requests.
	MetadataOnly bool

	// Measure makes a dry run also report how the table's storage is used: it calls Orphans.Measure instead of
	// Orphans.Find.
	Measure bool
	// Expiring holds, in a dry run, the files that the preceding expiration would have deleted. They are not reported
	// as orphans.
	Expiring result.PathHashes
}

// Orphans is the plan to delete the files that a table does not reference. A step calls Find to fill the plan, and
// CopyToTrash to copy a chunk of it to the trash. Under the claim, it then calls Recheck and DeleteBatch. It repeats
// these three calls as needed, and ends with Close. An Orphans is not safe for concurrent use.
//
// A file is deleted only if it is:
//
//   - under a listed directory of this table and outside every other table's directories;
//   - not referenced, under any spelling, by a snapshot, statistics entry or metadata log entry of the table as of the
//     latest Recheck;
//   - not needed by anyone else (otherUsers);
//   - not waiting to be committed by a streaming writer;
//   - neither a version hint nor hidden;
//   - a kind of file that Iceberg writes, unless IncludeOtherFiles is set; and
//   - older than the minimum age, by the object store's clock at the time of the listing.
type Orphans struct {
	owner   *ownership.Checker
	opts    OrphanOptions
	log     zerolog.Logger
	tbl     *table.Table
	storage *store.FS
	rep     *result.Orphans
	notes   []string

	// usage adds up how the table's storage is used. It is nil unless Measure was called.
	usage *usageTally
	refs  *references // the files that the table references, as of the latest Recheck
	// history caches the branches and tags of the table's earlier metadata files. They reveal a ref that a concurrent
	// expiration has dropped, whose files must not be deleted.
	history     refHistory
	lostRefs    []namedRef              // the lost refs that _compactor/cleanup.json lists
	uncommitted map[tablepath.Hash]bool // files that a streaming writer may still commit
	others      *otherUsers             // nil while there are no orphans

	// orphans queues the files to delete. They leave the queue for batch or, on their way to the trash, for unstaged.
	orphans *fileQueue
	// batch holds the next files to delete. If the trash is used, they have already been copied to it.
	batch []result.OrphanFile
	// batchSize is the most files that one request deletes. It is halved after a canceled request.
	batchSize int
	// planned is the number of orphans to delete in total, including those that are already deleted.
	planned int

	trash *trash.Trash
	// archived counts the orphans that are kept because they are in an archive storage class, from which they cannot be
	// copied to the trash.
	archived int
	spared   []result.OrphanFile // files that are kept after all, because a commit since Find references them
	unstaged []result.OrphanFile // orphans that were taken from the queue, but not copied to the trash

	unanswered []result.OrphanFile   // files whose delete was canceled, but which the store may still delete
	undeleted  []store.DeleteFailure // the deletes that have failed
	recheckErr error                 // the first error of Recheck, which every later call returns
}

// NewOrphans prepares orphan removal for the table that owner checks. The result knows no orphans until Find is called.
func NewOrphans(owner *ownership.Checker, o OrphanOptions, log zerolog.Logger) *Orphans {
	return &Orphans{
		owner: owner, opts: o, log: log, rep: &result.Orphans{Roots: []string{}, DryRun: o.DryRun},
		orphans: &fileQueue{}, uncommitted: map[tablepath.Hash]bool{}, batchSize: fileBlockSize,
	}
}

// Counts returns what was found and deleted so far. It is also valid after an error.
func (o *Orphans) Counts() result.Orphans {
	counts := *o.rep
	counts.Trash.IsUsed = o.opts.GracePeriod > 0
	return counts
}

// Notes returns messages for the step's report, such as why some unreferenced files were kept. They require no action.
func (o *Orphans) Notes() []string {
	notes := slices.Concat(o.notes, o.others.notes())
	if o.archived == 0 {
		return notes
	}
	return append(notes, "kept "+textfmt.Count(o.archived, "unreferenced file")+
		" in an archive storage class, from which nothing can be copied to the trash; to delete such files, set orphans.grace_period to 0")
}

// isEstimate reports whether this is a dry run that only asks whether there are orphans, and so can skip the last
// safety checks, which only protect deletes.
func (o *Orphans) isEstimate() bool { return o.opts.DryRun && o.opts.MetadataOnly }

// Remaining returns the number of orphans that still wait to be deleted. It excludes those whose delete, or whose copy
// to the trash, has failed.
func (o *Orphans) Remaining() int { return len(o.batch) + o.orphans.count + len(o.unstaged) }

// List adds the first result.MaxPaths orphans that Find has found to the report of a dry run, and writes the others to
// the debug log.
func (o *Orphans) List() {
	for file := range o.orphans.all {
		if len(o.rep.Files) < result.MaxPaths {
			o.rep.Files = append(o.rep.Files, file)
		} else {
			logPlannedDelete(o.log, file.Path)
		}
	}
}

// openForDelete checks that orphans of tbl may be deleted, and sets o.tbl and o.storage. It returns ErrSkipped if the
// table's properties or the catalog forbid deletes, if the minimum age is unsafely low, or if compactor may not delete
// files in the table's location.
func (o *Orphans) openForDelete(ctx context.Context, tbl *table.Table) error {
	if err := ownership.MayDelete(tbl.Properties()); err != nil {
		return err
	}
	if o.opts.OlderThan < MinOrphanAge && !o.opts.RiskInFlight {
		return fmt.Errorf("orphans younger than %s are not removed, because they may belong to a write that is not yet committed "+
			"(requested age: %s): %w", MinOrphanAge, o.opts.OlderThan, outcome.ErrSkipped)
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	if o.opts.isForbidden(files) {
		return outcome.WithLimitation(outcome.LimitationDeletesDisabled, fmt.Errorf("the catalog sends s3.delete-enabled=false and does not delete orphans itself; "+
			"to delete them, set storage.override_delete_disabled (--override-delete-disabled true): %w", outcome.ErrSkipped))
	}
	o.tbl = tbl
	o.storage = files
	return checkLocation(ctx, o.owner, files, tbl)
}

// Find lists the directories of tbl, and remembers the orphans that it finds there, for DeleteBatch to delete. It
// writes only the record of importers, and needs no claim. The error wraps ErrBroken if a branch or tag lacks a live
// file, and ErrSkipped if another safety check failed. After an error, nothing may be deleted.
func (o *Orphans) Find(ctx context.Context, tbl *table.Table) error {
	if err := o.openForDelete(ctx, tbl); err != nil {
		return err
	}
	return o.search(ctx, tbl)
}

// search does the work of Find and Measure: it lists the table's directories, selects the orphans to delete, and runs
// the safety checks. The caller must have opened o.storage.
func (o *Orphans) search(ctx context.Context, tbl *table.Table) error {
	// List the files, and stop if a live file is missing. Its path in the manifest may be corrupt, and the real file
	// would then look like an orphan.
	l, err := o.list(ctx, tbl)
	if err != nil {
		return err
	}
	if o.usage != nil {
		o.rep.Usage = &o.usage.Usage
	}
	unlisted, err := o.checkAbsent(ctx, l.absentFromRoots())
	if err != nil {
		return err
	}

	// A file that this table does not reference may still belong to another table, to a streaming
	// writer's pending commit, or to another catalog entry for this table.
	others, err := o.owner.FindOtherTables(ctx, o.storage, o.tbl, ownership.Listing{
		Roots: l.roots, Metadata: l.metadata, Dropped: o.opts.DroppedTables, Reads: l.metadataReads(),
	})
	if err != nil {
		return err
	}
	otherTrees := l.excludeOtherTables(o.tbl, others.Nested)
	if o.orphans, err = l.orphans(otherTrees); err != nil {
		return err
	}
	if err := o.planPredecessors(ctx, l, others.Predecessors); err != nil {
		return err
	}
	o.keepOtherFiles(o.tbl)
	if err := o.keepUncommitted(ctx, l); err != nil {
		return err
	}
	if err := o.keepUnfinishedCleanup(ctx); err != nil {
		return err
	}
	if err := o.planVersions(ctx, l, otherTrees); err != nil {
		return err
	}

	// An archived file cannot be copied to the trash, so it stays.
	if o.opts.GracePeriod > 0 && len(l.archived) > 0 {
		o.archived = o.orphans.removeFunc(func(f result.OrphanFile) bool { return l.archived[tablepath.Parse(f.Path).Hash()] })
	}

	// The plan is complete. Count it for the report.
	o.orphans.sortIfShort()
	o.planned = o.Remaining()
	o.rep.Found = o.planned
	for file := range o.orphans.all {
		o.rep.FoundBytes += file.Bytes
		if !metadatafile.IsName(file.Path) { // Old metadata files are routine, and no snapshot references them.
			o.trash.MarkAsOrphans()
		}
	}
	if o.usage != nil {
		o.countOrphans(l, otherTrees, others.Predecessors)
	}

	// A file stays an orphan for as long as someone else needs it, so look at the known users before the catalog.
	if err := o.keepUsed(ctx, o.others.recordedUserOf); err != nil {
		return err
	}

	// The remaining checks protect deletes, so they are skipped if there is nothing to delete or the caller only asks
	// whether there is work.
	switch {
	case o.planned == 0 || o.isEstimate():
		return nil
	case unlisted != "":
		return otherNameError(unlisted)
	}
	return o.checkPlan(ctx, l, others.Predecessors)
}

// list collects the files that tbl references, lists its directories, and returns the listing with the possible
// orphans. The references come first, so that every referenced file already exists when the listing starts. Files that
// are committed later are protected by the minimum age and by Recheck.
func (o *Orphans) list(ctx context.Context, tbl *table.Table) (*listing, error) {
	roots, unlisted, err := orphanRoots(tbl, o.opts.Locations)
	if err != nil {
		return nil, err
	}
	o.trash = trash.New(o.storage, tbl)
	o.rep.Roots = roots

	if o.refs, o.tbl, err = loadReferences(ctx, o.owner, tbl, roots); err != nil {
		return nil, err
	}
	if err := o.refs.checkExtraLocations(o.tbl, o.opts.Locations); err != nil {
		return nil, err
	}
	o.rep.Unlisted = o.refs.unlistedDirs(tbl.Location(), unlisted)
	o.rep.References = len(o.refs.files)

	l := &listing{
		roots: roots, refs: o.refs, minAge: o.opts.OlderThan, cutoff: o.opts.Cutoff, memoryLimit: o.opts.Memory / candidateMemoryDivisor,
		trashDir: o.trash.Dir() + "/", partitionPrefixes: hiddenPartitionPrefixes(o.tbl.Metadata()), rep: o.rep, expiring: o.opts.Expiring, usage: o.usage,
		pending: streams.NewUncommitted(o.tbl, o.opts.StreamMaxAge, func(path string) { o.uncommitted[tablepath.Parse(path).Hash()] = true }),
	}
	o.log.Debug().Int("references", len(o.refs.files)).Strs("roots", roots).Msg("listing files")
	return l, l.list(ctx, o.storage)
}

// checkPlan runs the last safety checks before orphans are deleted. They cost requests, so they run only if there are
// orphans. It returns an error if another table may use the files, if a live file is missing, if too many files look
// like orphans, or if a branch or tag was lost. predecessors are the earlier tables in this location.
//
// It also takes the files that someone else needs out of the plan. Unless EmptyTrash is set, it raises the
// grace period to the longest one that an unfinished expiration has recorded.
func (o *Orphans) checkPlan(ctx context.Context, l *listing, predecessors []*ownership.Predecessor) error {
	// Only the catalog reveals a second name of this table, or a table that writes here but has its metadata elsewhere.
	neighbors, err := o.others.searchCatalog(ctx)
	if err == nil {
		err = o.rejectRenamed(neighbors, predecessors)
	}
	if err != nil {
		return err
	}

	// Such a table leaves its files here when it moves out, and only the record then leads to it. If it is unreadable,
	// keepUsed reports that.
	_ = o.others.importers.remember(ctx, neighbors.Writers(o.tbl))
	if err := o.others.guests.checkOrphans(ctx, o.orphans); err != nil {
		return err
	}

	// The files of an unfinished cleanup are among the orphans, and keep the grace period that they were promised.
	_, pending, err := readPendingDeletes(ctx, o.tbl)
	if err != nil {
		return err
	}
	for _, r := range pending {
		if !o.opts.EmptyTrash {
			o.opts.GracePeriod = max(o.opts.GracePeriod, r.GracePeriod)
		}
	}

	// A lost ref stops the step, so that the operator decides about it.
	if o.lostRefs, err = o.others.awaitingRecovery(ctx); err != nil {
		return err
	}
	o.history = newRefHistory(l.metadataReads())
	if err := o.history.checkLostRefs(ctx, o.tbl, o.storage, o.lostRefs, o.opts.AcceptLostRefs); err != nil {
		return err
	}
	if err := o.keepUsed(ctx, o.others.of); err != nil || o.planned == 0 {
		return err
	}

	// A live file outside the roots may be a listed file under another path, or its path may be corrupt. The listed
	// file would look like an orphan in both cases.
	absent, err := l.absentOutsideRoots(ctx, o.storage)
	if err != nil {
		return err
	}
	if _, err := o.checkAbsent(ctx, absent); err != nil {
		return err
	}

	// Stop if the table's metadata may have lost references to files that are still wanted.
	return o.checkOrphanRatio(l)
}

// checkOrphanRatio returns ErrSkipped if so many files of a listed directory look like orphans that a mistake is
// likely, such as a wrong location or a catalog that lost snapshots. A dry run stops too, but lists the files. A
// healthy table can have any ratio, so the default limit of 0.5 applies only to deletes without the trash.
//
// For example, 160 orphans among 300 listed files exceed a limit of 0.5. 90 orphans among 100 files pass, because the
// check starts at 100 orphans. Old metadata files do not count as orphans here.
func (o *Orphans) checkOrphanRatio(l *listing) error {
	if o.opts.MaxRatio == 0 && o.opts.GracePeriod > 0 {
		return nil
	}

	maxRatio := cmp.Or(o.opts.MaxRatio, 0.5)
	orphans := make([]int, len(l.roots))
	for file := range o.orphans.all {
		if metadatafile.IsName(file.Path) {
			continue // Old metadata files often outnumber all other files of a healthy table.
		}
		if i := slices.IndexFunc(l.roots, func(root string) bool { return tablepath.IsUnderAny(file.Path, []string{root}) }); i >= 0 {
			orphans[i]++
		}
	}

	for i, n := range orphans {
		exceedsRatio := float64(n) > maxRatio*float64(l.perRoot[i])
		if n >= ratioCheckMinOrphans && exceedsRatio {
			advice := "review them with compactor orphans --dry-run"
			if o.opts.DryRun {
				o.List()
				advice = "a real run would delete nothing; review the listed files"
			}
			return fmt.Errorf("%d of %d files in %s look like orphans, which exceeds the ratio limit of %g: "+
				"%s, and set orphans.max_ratio (--max-orphan-ratio) to 1 if they can be deleted: %w", n, l.perRoot[i], l.roots[i], maxRatio, advice, outcome.ErrSkipped)
		}
	}
	return nil
}

// keepUnfinishedCleanup excludes all Avro files from orphan removal while an expiration has not finished deleting its
// files. It does so only if the table may have files outside its location. Orphan removal may not find such files. The
// expiration finds them through its manifest lists and manifests, which are Avro files and now look like orphans.
func (o *Orphans) keepUnfinishedCleanup(ctx context.Context) error {
	if o.orphans.count == 0 || len(o.rep.Unlisted)+len(o.storage.Locations()) == 0 {
		return nil
	}
	_, pending, err := readPendingDeletes(ctx, o.tbl)
	isUnfinished := func(r *pendingDelete) bool {
		return len(r.Snapshots) > 0 && r.TableUUID == catalog.IdentityOf(o.tbl).UUID()
	}
	if err != nil || !slices.ContainsFunc(pending, isUnfinished) {
		return err
	}

	if kept := o.orphans.removeFunc(func(f result.OrphanFile) bool { return avrofile.HasExtension(f.Path) }); kept > 0 {
		o.notes = append(o.notes, "kept "+textfmt.Count(kept, "unreferenced Avro file")+" until the next expiration has finished its cleanup")
	}
	return nil
}

// keepUncommitted excludes from orphan removal the files that a stopped Flink or Kafka Connect job has written, and may
// commit when it is restored. Deleting them would leave the table with missing files.
func (o *Orphans) keepUncommitted(ctx context.Context, l *listing) error {
	if o.orphans.count == 0 {
		return nil
	}
	if err := l.pending.Resolve(ctx, o.storage, l.roots); err != nil {
		return fmt.Errorf("find the files that Flink has checkpointed but not committed: %w; nothing was deleted; %s", err, streams.OverrideAdvice)
	}
	if len(o.uncommitted) > 0 {
		o.rep.Kept.Uncommitted = o.orphans.removeFunc(func(f result.OrphanFile) bool { return o.uncommitted[tablepath.Parse(f.Path).Hash()] })
	}
	return nil
}
