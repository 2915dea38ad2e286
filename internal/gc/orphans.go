package gc

import (
	"cmp"
	"context"
	"fmt"
	"path"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/outcome"
	"compactor/internal/ownership"
	"compactor/internal/planner"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/streams"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
	"compactor/internal/trash"
)

// MinOrphanAge is the lowest OrphanOptions.OlderThan that is accepted without RiskInFlight. Younger
// files may belong to a write that has not been committed yet.
const MinOrphanAge = 24 * time.Hour

// ratioCheckMinOrphans is the number of orphans in a root at which the ratio limit starts to apply.
const ratioCheckMinOrphans = 100

// candidateMemoryDivisor limits orphan candidates to a quarter of the memory budget.
const candidateMemoryDivisor = 4

// OrphanOptions configures FindOrphans. maintenance.OrphanOptions describes the fields.
type OrphanOptions struct {
	DeleteOptions

	OlderThan         time.Duration
	Cutoff            time.Time
	MaxRatio          float64
	RiskInFlight      bool
	StreamMaxAge      time.Duration
	AcceptLostRefs    []string
	DroppedTables     []string
	IncludeOtherFiles bool
	Memory            int64
	Scheduled         bool
	DryRun            bool
	MetadataOnly      bool
}

// Orphans is the plan to delete the files that a table does not reference. It is not safe for
// concurrent use. A file is in the plan only if it is:
//
//   - under a listed directory of this table and outside every other table's directories;
//   - not referenced, under any spelling, by a snapshot, statistics entry or metadata log entry of
//     the table as of the latest Recheck;
//   - not in use by another catalog entry, as far as ownership.Checker can tell;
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

	refs        *references
	history     refHistory
	uncommitted map[tablepath.Hash]bool // files that a streaming writer may still commit

	orphans   *fileQueue          // not yet deleted, apart from batch
	batch     []result.OrphanFile // the next files to delete
	batchSize int                 // how many of them one request deletes
	planned   int

	trash      *trash.Trash
	hasTrash   bool                // the listing found objects in it
	spared     []result.OrphanFile // referenced since planning
	overBudget int                 // orphans that were taken from the queue, but not copied to the trash

	unanswered []result.OrphanFile // whose delete was canceled, but can still be executed
	recheckErr error
}

// FindOrphans collects the files that tbl references, and then lists its directories. It only reads, and
// needs no claim. The plan keeps rep up to date, which is also valid after an error. The error wraps
// ErrSkipped if a safety check failed.
func FindOrphans(ctx context.Context, owner *ownership.Checker, tbl *table.Table, o OrphanOptions, rep *result.Orphans) (*Orphans, error) {
	s := &Orphans{
		owner: owner, opts: o, log: owner.Log(), rep: rep, uncommitted: map[tablepath.Hash]bool{}, batchSize: fileBlockSize,
	}
	if err := s.openForDelete(ctx, tbl); err != nil {
		return nil, err
	}
	s.trash, rep.Trash.IsUsed = trash.New(s.storage, tbl, o.Locations), o.GracePeriod > 0
	if err := s.find(ctx, tbl, s.storage); err != nil {
		return nil, err
	}
	return s, nil
}

// Remaining returns the number of orphans that are not yet deleted.
func (s *Orphans) Remaining() int { return len(s.batch) + s.orphans.count + s.overBudget }

// List adds the first planned deletes to the report, and logs the others.
func (s *Orphans) List() {
	for o := range s.orphans.all {
		if len(s.rep.Files) < result.MaxPaths {
			s.rep.Files = append(s.rep.Files, o)
		} else {
			logPlannedDelete(s.log, s.tbl, o.Path)
		}
	}
}

// openForDelete opens the table's storage. It returns ErrSkipped if the table's properties, the
// catalog or the requested age forbid deletes.
func (s *Orphans) openForDelete(ctx context.Context, tbl *table.Table) error {
	if err := ownership.MayDelete(tbl.Properties()); err != nil {
		return err
	}
	if s.opts.OlderThan < MinOrphanAge && !s.opts.RiskInFlight {
		return fmt.Errorf("orphans younger than %s are not removed, because they may belong to a write that is not yet committed "+
			"(requested age: %s): %w", MinOrphanAge, s.opts.OlderThan, outcome.ErrSkipped)
	}
	files, err := tableio.Open(ctx, tbl)
	if err == nil && s.opts.isForbidden(files) {
		return outcome.WithLimitation(outcome.LimitationDeletesDisabled, fmt.Errorf("the catalog sends s3.delete-enabled=false and does not delete orphans itself; "+
			"to delete them, set storage.override_delete_disabled (--override-delete-disabled true): %w", outcome.ErrSkipped))
	}
	s.tbl, s.storage = tbl, files
	return err
}

func (s *Orphans) find(ctx context.Context, tbl *table.Table, files *store.FS) error {
	roots, unlisted, err := orphanRoots(tbl, s.opts.Locations)
	if err != nil {
		return err
	}
	rep := s.rep
	rep.Roots = roots

	// References are collected before the listing, so every live file under the roots should be
	// listed. Files committed later are protected by the minimum age and by Recheck.
	s.refs = newReferences(roots)
	if err := s.refs.load(ctx, tbl); err != nil {
		return fmt.Errorf("read references of %s: %w", tablename.Of(tbl), err)
	}
	if err := s.refs.checkExtraLocations(tbl, s.opts.Locations); err != nil {
		return err
	}
	rep.Unlisted = s.refs.unlistedDirs(unlisted)
	rep.References = len(s.refs.files)

	l := &listing{
		roots: roots, refs: s.refs, minAge: s.opts.OlderThan, cutoff: s.opts.Cutoff, memoryLimit: s.opts.Memory / candidateMemoryDivisor,
		trashDir: s.trash.Dir() + "/", partitionPrefixes: hiddenPartitionPrefixes(tbl.Metadata()), rep: rep, droppedUUIDs: s.opts.DroppedTables,
		pending: streams.NewPending(tbl, s.opts.StreamMaxAge, func(path string) { s.uncommitted[tablepath.Parse(path).Hash()] = true }),
	}
	s.log.Info().Str("table", tablename.Of(tbl)).Int("references", rep.References).Strs("roots", roots).Msg("listing files")
	if err := l.list(ctx, files); err != nil {
		return err
	}
	s.hasTrash = l.hasTrash

	// A file that this table does not reference may still belong to another table, to a streaming
	// writer's pending commit, or to another catalog entry for this table.
	otherTrees, err := l.findOtherTables(ctx, files, tbl)
	if err != nil {
		return err
	}
	s.orphans, err = l.orphans(otherTrees)
	if err != nil {
		return err
	}
	s.keepOtherFiles(tbl)
	if err := s.keepPending(ctx, files, l.pending); err != nil {
		return err
	}
	if err := s.confirmOwnership(ctx, tbl, files, l, otherTrees); err != nil {
		return err
	}

	s.orphans.sortIfShort()
	s.planned = s.Remaining()
	rep.Found = s.planned
	for o := range s.orphans.all {
		rep.FoundBytes += o.Bytes
	}
	if s.planned == 0 {
		return nil
	}

	// Stop on any sign that the references are incomplete: too many orphans, missing live files,
	// or a lost branch or tag.
	if err := s.checkOrphanRatio(l); err != nil {
		return err
	}
	if err := l.checkLiveFilesExist(ctx, files, s.owner.Reload); err != nil {
		return err
	}
	s.history = newRefHistory(l.metadataReads())
	return s.history.checkLostRefs(ctx, tbl, files, s.opts.AcceptLostRefs)
}

// checkOrphanRatio stops the step if the ratio of orphans suggests a mistake, such as a wrong location or a
// catalog that lost snapshots. A dry run stops too, but lists the files.
func (s *Orphans) checkOrphanRatio(l *listing) error {
	maxRatio := cmp.Or(s.opts.MaxRatio, 0.5)
	orphans := make([]int, len(l.roots))
	for o := range s.orphans.all {
		if metadatafile.IsName(o.Path) {
			continue // Old metadata files often outnumber all other files of a healthy table.
		}
		if i := slices.IndexFunc(l.roots, func(root string) bool { return tablepath.IsUnderAny(o.Path, []string{root}) }); i >= 0 {
			orphans[i]++
		}
	}

	for i, n := range orphans {
		exceedsRatio := float64(n) > maxRatio*float64(l.perRoot[i])
		if n >= ratioCheckMinOrphans && exceedsRatio {
			advice := "review them with --dry-run"
			if s.opts.DryRun {
				s.List()
				advice = "a real run would delete nothing; review the listed files"
			}
			return fmt.Errorf("%d of %d files in %s look like orphans, which exceeds the ratio limit of %g: "+
				"%s, and raise --max-orphan-ratio if they can be deleted: %w", n, l.perRoot[i], l.roots[i], maxRatio, advice, outcome.ErrSkipped)
		}
	}
	return nil
}

// confirmOwnership checks ownership before orphan removal, and completes the plan. otherTrees are the
// listed directories that belong to other tables.
func (s *Orphans) confirmOwnership(ctx context.Context, tbl *table.Table, files *store.FS, l *listing, otherTrees []string) error {
	var versions []store.Object
	for dir, inDir := range l.metadata {
		if !tablepath.IsUnderAny(dir, otherTrees) {
			versions = append(versions, inDir...)
		}
	}
	hasOldMetadata := slices.ContainsFunc(versions, func(c store.Object) bool { return l.isOld(c) })
	if s.orphans.count == 0 && !hasOldMetadata && !l.hasTrash {
		return nil
	}

	found, err := s.owner.Check(ctx, tbl, ownership.Request{Deletes: true, ListedRoots: l.roots, Versions: versions, HintDirs: l.hintDirs})
	if err != nil {
		return err
	}
	neighbors, err := s.owner.Search(ctx, tbl, ownership.Nearest)
	if err != nil {
		return err
	}
	s.opts.useTrashFor(neighbors.Doubt)
	if err := rejectSharedDirectory(s.orphans, neighbors.Guests(tbl, l.roots)); err != nil {
		return err
	}

	// Old versions stay while a version is unresolved: the next run needs them to classify it.
	if len(found.Unresolved) > 0 {
		return s.keepUnresolved(ctx, tbl, files, found.Unresolved)
	}
	for _, c := range found.Obsolete {
		if l.isOld(c) && tablepath.InMetadataDir(tbl, c.Path) && !l.isHidden(path.Base(c.Path)) {
			s.orphans.add(orphanFile(c))
			s.rep.Kept.Metadata--
		}
	}
	return nil
}

// keepUnresolved removes the files of the given versions from the plan and reports why.
func (s *Orphans) keepUnresolved(ctx context.Context, tbl *table.Table, files *store.FS, versions []*metadatafile.Outline) error {
	protected, err := filesOfVersions(ctx, files, versions, tbl.Metadata().Snapshots())
	if err != nil {
		return err
	}

	rep := s.rep
	rep.Kept.OtherTables += s.orphans.removeFunc(func(f result.OrphanFile) bool { return protected.contains(f.Path) })
	for _, v := range versions {
		rep.Skipped = append(rep.Skipped, planner.Skip{Subject: v.Path, Reason: ownership.UnresolvedReason(tbl, []string{v.Path})})
	}
	return nil
}

// keepPending removes the files of pending commits from the plan.
func (s *Orphans) keepPending(ctx context.Context, files *store.FS, pending *streams.Pending) error {
	if s.orphans.count == 0 {
		return nil
	}
	if err := pending.Resolve(ctx, files, s.rep.Roots); err != nil {
		return fmt.Errorf("find the files that Flink has checkpointed but not committed: %w; nothing was deleted; %s", err, streams.OverrideHint)
	}
	if len(s.uncommitted) > 0 {
		s.rep.Kept.Uncommitted = s.orphans.removeFunc(func(f result.OrphanFile) bool { return s.uncommitted[tablepath.Parse(f.Path).Hash()] })
	}
	return nil
}

// rejectSharedDirectory returns ErrSkipped if an orphan is in a directory that another table writes to.
func rejectSharedDirectory(orphans *fileQueue, guests []ownership.Guest) error {
	for _, guest := range guests {
		for orphan := range orphans.all {
			if store.IsInDirectory(orphan.Path, guest.Dir) {
				return ownership.SharedLocationError(guest.Name, guest.Dir)
			}
		}
	}
	return nil
}
