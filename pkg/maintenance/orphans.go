package maintenance

import (
	"cmp"
	"context"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/runner"
	"compactor/internal/step/orphans"
)

// MinOrphanAge is the lowest OrphanOptions.OlderThan that is accepted without RiskInFlight: 24 hours.
// Younger files may belong to a write that has not been committed yet.
const MinOrphanAge = gc.MinOrphanAge

// OrphanOptions configures [Maintainer.Orphans]. A zero field leaves the choice to the table's policy.
type OrphanOptions struct {
	// OlderThan is the age that an unreferenced file must have before it is removed, by the object store's clock. The
	// default is 72 hours. [Zero] means any age. An age below [MinOrphanAge] requires RiskInFlight.
	OlderThan time.Duration
	// Cutoff, if not zero, removes only the orphans that were last modified before this time, which must be in the
	// past. It replaces OlderThan, and cannot be combined with it. A time less than [MinOrphanAge] ago requires
	// RiskInFlight.
	Cutoff time.Time
	// RiskInFlight permits an OlderThan or Cutoff that reaches files younger than [MinOrphanAge]. Such files may belong
	// to a write that has not been committed yet, which would then break the table. Without RiskInFlight, the step
	// removes no orphans with such an age, and fails with [ErrSkipped].
	RiskInFlight bool
	// MaxRatio is a safety limit between 0 and 1. If a searched directory has at least 100 orphans, and they exceed
	// this fraction of its files, the step stops instead of removing them. The default is no limit if orphans go to the
	// trash, and 0.5 if they are deleted at once.
	MaxRatio float64 `key:"defaults.orphans.max_ratio"`
	// GracePeriod is how long files stay in the trash, from which [Maintainer.Restore] puts them back. The default
	// is 7 days. [Zero] deletes files at once.
	GracePeriod time.Duration `key:"defaults.orphans.grace_period"`
	// EmptyTrash permanently deletes the files in the table's trash even if their grace period has not ended, so that
	// they can no longer be restored. Without it, the step deletes only the files whose grace period has ended.
	EmptyTrash bool

	// Locations are directories to search for orphans, in addition to the table's own. They must contain only this
	// table's files, because other files would look like orphans.
	Locations []string
	// AcceptLostRefs names lost branches and tags that the caller gives up, so that their files may be removed. A
	// branch or tag is lost if it was created during an expiration, and was dropped along with its snapshot. The step
	// stops if it finds a lost branch or tag that is not listed here.
	AcceptLostRefs []string
	// DroppedTables are the UUIDs of tables that were dropped without purging, and have left files in this table's
	// directories. The step treats the files of these tables as orphans. By default, it keeps the files of any other
	// table that it finds there. Never list a table that another catalog still uses, because that destroys it.
	DroppedTables []string
	// IncludeOtherFiles also removes unreferenced files that Iceberg does not write, such as a stream's checkpoints.
	// Without it, the step removes only metadata files, and files with an extension such as .parquet or .avro in the
	// table's data and metadata directories or in Locations.
	IncludeOtherFiles bool
}

func (o OrphanOptions) build() (runner.Operation, error) {
	var age *time.Duration
	switch {
	case !o.Cutoff.IsZero():
		age = new(time.Since(o.Cutoff).Truncate(time.Second))
	case o.OlderThan == Zero:
		age = new(time.Duration)
	case o.OlderThan != 0:
		age = &o.OlderThan
	}
	if age != nil && *age < 0 {
		return nil, outcome.Usagef("OrphanOptions: OlderThan is negative, or Cutoff is in the future")
	}

	return orphansOp{age: age, request: gc.OrphanOptions{
		Locations:         o.Locations,
		Cutoff:            o.Cutoff,
		RiskInFlight:      o.RiskInFlight,
		EmptyTrash:        o.EmptyTrash,
		AcceptLostRefs:    o.AcceptLostRefs,
		DroppedTables:     o.DroppedTables,
		IncludeOtherFiles: o.IncludeOtherFiles,
	}}, atMostOne("OrphanOptions: OlderThan and Cutoff", o.OlderThan != 0, !o.Cutoff.IsZero())
}

// OrphanResult describes an orphan removal.
type OrphanResult struct {
	Result

	Listed int // the number of files in the searched directories, including live files
	// Files counts the orphans that were found, and what the step did with them.
	Files DeadFiles
	Paths []string // the first 10,000 orphans; set only in a dry run
}

func newOrphanResult(s result.Step) OrphanResult {
	o := cmp.Or(s.Orphans, &result.Orphans{})
	out := OrphanResult{Result: newResult(s), Listed: o.Listed, Files: DeadFiles{
		Found: o.Found, FoundBytes: o.FoundBytes,
		Removed: o.Deleted, RemovedBytes: o.Bytes,
		TrashRun: o.Trash.Run, Purged: o.Trash.Purged,
	}}
	for _, file := range o.Files {
		out.Paths = append(out.Paths, file.Path)
	}
	return out
}

// Orphans moves unreferenced files under the table's location to its trash, and deletes the files of the trash whose
// grace period has ended. It searches without the claim. Under the claim, it reloads the table, keeps the files that
// have become referenced, and removes the others. It commits nothing.
//
// A crash can leave orphans but never loses a live file. The error wraps ErrSkipped if a safety check failed,
// ErrBroken if live files are missing, and ErrPartial if some deletes failed.
func (m *Maintainer) Orphans(ctx context.Context, ident table.Identifier, o OrphanOptions) (OrphanResult, error) {
	rep, err := m.applyOne(ctx, ident, o)
	return newOrphanResult(rep), err
}

// orphansOp is the runner.Operation of the orphans step. Its zero value follows the table's policy.
type orphansOp struct {
	request gc.OrphanOptions // the options that no policy can set; Run fills in the others
	age     *time.Duration   // if not nil, replaces the policy's minimum age, and may be lower than a policy permits
}

func (orphansOp) Traits() runner.Traits {
	return runner.Traits{Name: result.StepOrphans, Precheck: runner.ListsFiles}
}

// Run removes the orphan files of one table, with op's options and the table's policy. If the minimum age is shorter
// than the table's properties ask for, the result has a note that says so.
func (op orphansOp) Run(ctx context.Context, t runner.Target) (result.Step, error) {
	if op.age != nil {
		t.Policy.Orphans.OlderThan = config.Duration(*op.age)
	}

	o := op.request
	p := t.Policy.Orphans
	o.OlderThan = time.Duration(p.OlderThan)
	o.MaxRatio = p.MaxRatio
	o.TrashDroppedTables = p.TrashDroppedTables
	o.StreamMaxAge = runner.StreamMaxAge(t.Policy)
	o.DeleteOptions = deleteOptions(t)
	o.DryRun = t.DryRun
	o.MetadataOnly = t.ManifestsOnly

	// In a dry run, an earlier expiration has deleted nothing. Pass on the files that it would have deleted, so that
	// the prediction matches a real run.
	for _, earlier := range t.Earlier {
		if earlier.Expire != nil {
			o.Expiring = earlier.Expire.Files.Unreferenced
		}
	}

	rep, err := orphans.Run(ctx, commitConfig(t), t.Table, runner.Hooked(t.Runner, o))
	if rep.Orphans != nil {
		rep.Orphans.MinAge = o.OlderThan
	}
	rep.Notes = append(rep.Notes, t.RetentionNotes(result.StepOrphans)...)
	return explained(t, rep, err)
}

// Recurrence tells a scheduled run how often to search for orphans. A search reads the table's history and lists all of
// its files, so the hint lets runs skip it for up to a third of the minimum orphan age, even if the table changes.
// Skipping therefore delays the removal of an orphan by at most that time. A change of the step's settings or of
// gc.enabled causes a search at once.
func (orphansOp) Recurrence(t runner.Target) runner.Recurrence {
	return runner.Recurrence{
		Settings: []any{t.Policy.Orphans, t.Table.Properties()["gc.enabled"]},
		Interval: time.Duration(t.Policy.Orphans.OlderThan) / 3,
	}
}
