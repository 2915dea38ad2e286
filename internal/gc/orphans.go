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

// ratioCheckMinOrphans is the number of orphans in a root at which the ratio limit starts to apply.
const ratioCheckMinOrphans = 100

// candidateMemoryDivisor limits orphan candidates to a quarter of the memory budget.
const candidateMemoryDivisor = 4

// OrphanOptions configures Orphans. maintenance.OrphanOptions and the settings of orphans describe the other fields.
type OrphanOptions struct {
	DeleteOptions

	Locations          []string
	OlderThan          time.Duration
	Cutoff             time.Time
	MaxRatio           float64
	RiskInFlight       bool
	StreamMaxAge       time.Duration
	AcceptLostRefs     []string
	DroppedTables      []string
	TrashDroppedTables bool
	EmptyTrash         bool
	IncludeOtherFiles  bool
	DryRun             bool
	MetadataOnly       bool // a dry run only reports that such a search is due, and skips the checks before a delete

	// Measure makes a dry run call Orphans.Measure instead of Orphans.Find.
	Measure bool
	// Expiring has the files that an expiration would have deleted by now, if this were not a dry run.
	Expiring result.PathHashes
}

// Orphans is the plan to delete the files that a table does not reference. It is not safe for
// concurrent use. A file is in the plan only if it is:
//
//   - under a listed directory of this table and outside every other table's directories;
//   - not referenced, under any spelling, by a snapshot, statistics entry or metadata log entry of
//     the table as of the latest Recheck;
//   - not in use by another catalog entry, as far as ownership.Checker and earlier repairs can tell;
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

	usage       *usageTally // nil unless Measure was called
	refs        *references
	history     refHistory
	uncommitted map[tablepath.Hash]bool // files that a streaming writer may still commit

	orphans   *fileQueue          // not yet deleted, apart from batch and unstaged
	batch     []result.OrphanFile // the next files to delete
	batchSize int                 // how many of them one request deletes
	planned   int

	trash    *trash.Trash
	archived int                 // orphans that cannot be copied to the trash until they are retrieved
	spared   []result.OrphanFile // referenced since planning
	unstaged []result.OrphanFile // orphans that were taken from the queue, but not copied to the trash

	unanswered []result.OrphanFile // whose delete was canceled, but can still be executed
	recheckErr error
}

// NewOrphans returns an empty plan for the table that owner checks.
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

// Notes describes what needs no action, but an operator may want to know.
func (o *Orphans) Notes() []string {
	if o.archived == 0 {
		return o.notes
	}
	return append(slices.Clip(o.notes), "kept "+textfmt.Count(o.archived, "unreferenced file")+
		" in an archive storage class, from which nothing can be copied to the trash; to delete such files, set orphans.grace_period to 0")
}

// isEstimate reports whether the caller only asks whether there is work.
func (o *Orphans) isEstimate() bool { return o.opts.DryRun && o.opts.MetadataOnly }

// Remaining returns the number of orphans that are not yet deleted.
func (o *Orphans) Remaining() int { return len(o.batch) + o.orphans.count + len(o.unstaged) }

// List adds the first planned deletes to the report, and logs the others.
func (o *Orphans) List() {
	for file := range o.orphans.all {
		if len(o.rep.Files) < result.MaxPaths {
			o.rep.Files = append(o.rep.Files, file)
		} else {
			logPlannedDelete(o.log, file.Path)
		}
	}
}

// openForDelete opens the table's storage. It returns ErrSkipped if the table's properties, the
// catalog or the requested age forbid deletes.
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

// Find fills the plan. It only reads, and needs no claim. The error wraps ErrBroken if live files are missing,
// and ErrSkipped if another safety check failed.
func (o *Orphans) Find(ctx context.Context, tbl *table.Table) error {
	if err := o.openForDelete(ctx, tbl); err != nil {
		return err
	}
	return o.search(ctx, tbl)
}

// search is Find for a table whose storage is open.
func (o *Orphans) search(ctx context.Context, tbl *table.Table) error {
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
	if err := o.keepImported(ctx); err != nil {
		return err
	}
	if err := o.keepPending(ctx, l); err != nil {
		return err
	}
	if err := o.keepUnfinishedCleanup(ctx); err != nil {
		return err
	}
	if err := o.planVersions(ctx, l, otherTrees); err != nil {
		return err
	}
	if o.opts.GracePeriod > 0 && len(l.archived) > 0 {
		o.archived = o.orphans.removeFunc(func(f result.OrphanFile) bool { return l.archived[tablepath.Parse(f.Path).Hash()] })
	}

	o.orphans.sortIfShort()
	o.planned = o.Remaining()
	o.rep.Found = o.planned
	for file := range o.orphans.all {
		o.rep.FoundBytes += file.Bytes
	}
	if o.usage != nil {
		o.countOrphans(l, otherTrees, others.Predecessors)
	}
	switch {
	case o.planned == 0 || o.isEstimate():
		return nil
	case unlisted != "":
		return otherNameError(unlisted)
	}
	return o.checkPlan(ctx, l, others.Predecessors)
}

// list collects the table's references and then lists its directories. In that order, every live file under the
// roots should be listed. Files that are committed later are protected by the minimum age and by Recheck.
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
	o.rep.Unlisted = o.refs.unlistedDirs(unlisted)
	o.rep.References = len(o.refs.files)

	l := &listing{
		roots: roots, refs: o.refs, minAge: o.opts.OlderThan, cutoff: o.opts.Cutoff, memoryLimit: o.opts.Memory / candidateMemoryDivisor,
		trashDir: o.trash.Dir() + "/", partitionPrefixes: hiddenPartitionPrefixes(o.tbl.Metadata()), rep: o.rep, expiring: o.opts.Expiring, usage: o.usage,
		pending: streams.NewPending(o.tbl, o.opts.StreamMaxAge, func(path string) { o.uncommitted[tablepath.Parse(path).Hash()] = true }),
	}
	o.log.Debug().Int("references", len(o.refs.files)).Strs("roots", roots).Msg("listing files")
	return l, l.list(ctx, o.storage)
}

// checkPlan runs the checks whose requests only a plan with files justifies. It stops on evidence of another
// user or of incomplete references.
func (o *Orphans) checkPlan(ctx context.Context, l *listing, predecessors []*ownership.Predecessor) error {
	neighbors, err := o.searchCatalog(ctx, predecessors, ownership.Nearest)
	if err != nil {
		return err
	}

	if err := newGuestFiles(neighbors.Guests(o.tbl, l.roots)).checkOrphans(ctx, o.orphans); err != nil {
		return err
	}

	absent, err := l.absentOutsideRoots(ctx, o.storage)
	if err != nil {
		return err
	}
	if _, err := o.checkAbsent(ctx, absent); err != nil {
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

	if err := o.checkOrphanRatio(l); err != nil {
		return err
	}
	o.history = newRefHistory(l.metadataReads())
	return o.history.checkLostRefs(ctx, o.tbl, o.storage, o.opts.AcceptLostRefs)
}

// checkOrphanRatio stops the step if the ratio of orphans suggests a mistake, such as a wrong location or a
// catalog that lost snapshots. A dry run stops too, but lists the files. A healthy table can have any ratio,
// so the default limit applies only to deletes that cannot be undone.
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

// keepUnfinishedCleanup keeps manifests and manifest lists until an expiration has finished its cleanup, if the table may have
// files outside the roots. Only those manifests lead to such files, so they would otherwise stay forever.
func (o *Orphans) keepUnfinishedCleanup(ctx context.Context) error {
	if o.orphans.count == 0 || len(o.rep.Unlisted)+len(catalog.Locations(ctx)) == 0 {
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

// keepPending removes the files of pending commits from the plan.
func (o *Orphans) keepPending(ctx context.Context, l *listing) error {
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
