package gc

import (
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/ownership"
	"compactor/internal/result"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
)

// Expired is a set of snapshots that were removed from a table but whose files may still exist.
type Expired struct {
	Snapshots []table.Snapshot
	Resumed   int // number of snapshots that an earlier run expired

	statistics []string // files of the snapshots
}

// NewExpired returns the set of snapshots, which meta still has.
func NewExpired(meta table.Metadata, snapshots []table.Snapshot) Expired {
	set := Expired{Snapshots: snapshots}
	expiring := history.IDSet(history.IDs(snapshots))
	for s := range meta.Statistics() {
		if expiring[s.SnapshotID] {
			set.statistics = append(set.statistics, s.StatisticsPath)
		}
	}
	for s := range meta.PartitionStatistics() {
		if expiring[s.SnapshotID] {
			set.statistics = append(set.statistics, s.StatisticsPath)
		}
	}
	return set
}

// IsEmpty reports whether the set has no snapshots.
func (e Expired) IsEmpty() bool { return len(e.Snapshots) == 0 }

// Merge returns the union of two sets.
func (e Expired) Merge(other Expired) Expired {
	return Expired{
		Snapshots: slices.Concat(e.Snapshots, other.Snapshots), Resumed: e.Resumed + other.Resumed,
		statistics: slices.Concat(e.statistics, other.statistics),
	}
}

// CleanupOptions configures a Cleanup.
type CleanupOptions struct {
	DeleteOptions

	// Batch is the number of manifest entries that one pass examines. Zero means one million.
	Batch int64
}

// Cleanup plans the deletion of files for one expiration. Each plan continues from what the previous
// plan has read. It is not safe for concurrent use.
type Cleanup struct {
	owner *ownership.Checker
	opts  CleanupOptions

	unresolved []*metadatafile.Outline // versions that another catalog may use
	predicted  *reachability           // what Predict has read, until the next plan takes it over
}

// NewCleanup returns a Cleanup for the table that owner checks.
func NewCleanup(owner *ownership.Checker, o CleanupOptions) *Cleanup {
	return &Cleanup{owner: owner, opts: o}
}

// CheckOwnership returns ErrSkipped unless an expiration may commit and then delete files. It records
// the versions whose files a sweep must keep.
func (c *Cleanup) CheckOwnership(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}
	if !c.opts.isForbidden(files) {
		neighbors, err := c.owner.Search(ctx, tbl, ownership.Nearest)
		if err != nil {
			return err
		}
		c.opts.useTrashFor(neighbors.Doubt)
	}
	found, err := c.owner.Check(ctx, tbl, ownership.Request{Commits: true, Deletes: !c.opts.isForbidden(files)})
	c.unresolved = found.Unresolved
	return err
}

// Unfinished returns the snapshots of an earlier expiration whose files were not all deleted. It
// returns none if deletes are disabled. Errors are only logged, because leftover files are harmless.
func (c *Cleanup) Unfinished(ctx context.Context, tbl *table.Table) Expired {
	if files, err := tableio.Open(ctx, tbl); err == nil && c.opts.isForbidden(files) {
		return Expired{}
	}

	pending, err := findUnfinishedCleanup(ctx, tbl, tablepath.TableDirs(tbl, c.opts.Locations))
	if err == nil {
		err = checkNotCorrupt(ctx, tbl, pending.Snapshots)
	}
	if err != nil {
		pending = Expired{}
		log := c.owner.Log()
		log.Warn().Err(err).Str("table", tablename.Of(tbl)).Msg("cannot resume the cleanup of an earlier expiration; keeping its files")
	}
	return pending
}

// Predict counts and lists the files that a sweep would delete. simulated is the table with the
// expiration applied in memory. It only reads, and fails wherever the sweep would fail to read.
func (c *Cleanup) Predict(ctx context.Context, simulated *table.Table, expired Expired, files *result.FileSweep) error {
	s, err := c.newSweep(ctx, simulated, simulated.Metadata().Snapshots(), expired)
	if err != nil {
		return err
	}
	c.predicted = s.scan
	return s.list(ctx, files)
}

// Plan plans the sweep after a commit. It only reads. current must have been loaded after the commit,
// so that it includes concurrent commits.
func (c *Cleanup) Plan(ctx context.Context, current *table.Table, expired Expired) (*Sweep, error) {
	// A commit that was in progress during the first check has been decided by now.
	if len(c.unresolved) > 0 {
		if err := c.CheckOwnership(ctx, current); err != nil {
			return nil, err
		}
	}

	// A catalog may omit snapshots from its response, and their files must not look unreachable.
	stored, err := readLoggedVersion(ctx, current, current.MetadataLocation())
	if err != nil {
		return nil, err
	}
	fromCatalog := current.Metadata().Snapshots()
	return c.newSweep(ctx, current, slices.Concat(fromCatalog, history.Without(stored.TableSnapshots(), history.IDs(fromCatalog))), expired)
}

func (c *Cleanup) newSweep(ctx context.Context, current *table.Table, retained []table.Snapshot, expired Expired) (_ *Sweep, err error) {
	// The table may have been restored since the commit.
	ids := history.IDSet(history.IDs(expired.Snapshots))
	for _, s := range retained {
		if ids[s.SnapshotID] {
			return nil, fmt.Errorf("expired snapshot %d is in the table again, so nothing was deleted", s.SnapshotID)
		}
	}

	s := &Sweep{
		opts: c.opts, log: c.owner.Log(), expired: expired, current: current, retained: retained, unresolved: c.unresolved,
		ownDirs: tablepath.TableDirs(current, c.opts.Locations), parents: expiredParents(current.Metadata()),
	}
	if s.storage, err = tableio.Open(ctx, current); err != nil {
		return nil, err
	}
	s.foreign = c.owner.ForeignDirs(s.storage, current, c.opts.Locations)
	if s.protected, err = filesOfVersions(ctx, s.storage, c.unresolved, retained); err != nil {
		return nil, err
	}
	earlier := c.predicted
	c.predicted = nil
	if s.scan, err = s.readManifestLists(ctx, earlier); err != nil {
		return nil, err
	}
	return s, nil
}
