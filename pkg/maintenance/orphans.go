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
	// Cutoff is an alternative to OlderThan: only files from before this time are removed. It must be in the past.
	Cutoff time.Time
	// RiskInFlight allows an age below MinOrphanAge, which can delete the files of uncommitted writes.
	RiskInFlight bool
	// MaxRatio is a safety limit between 0 and 1. If a larger fraction of the listed files look like orphans, the step
	// stops instead of removing them. The default is no limit if orphans go to the trash, and 0.5 if they are deleted
	// at once.
	MaxRatio float64 `key:"defaults.orphans.max_ratio"`
	// GracePeriod is how long files stay in the trash, from which [Maintainer.Restore] puts them back. The default
	// is 7 days. [Zero] deletes files at once.
	GracePeriod time.Duration `key:"defaults.orphans.grace_period"`
	// EmptyTrash also deletes the files of the trash whose grace period has not ended.
	EmptyTrash bool

	// Locations are directories to search for orphans, in addition to the table's own. They must contain only this
	// table's files, because other files would look like orphans.
	Locations []string
	// AcceptLostRefs names lost branches and tags that the caller gives up, so that their files may be removed. A
	// branch or tag is lost if it was created during an expiration, and was dropped along with its snapshot. The step
	// stops if it finds a lost branch or tag that is not listed here.
	AcceptLostRefs []string
	// DroppedTables are the UUIDs of tables that were dropped without purging, and have left files in this table's
	// directories. Those files may then be removed. Never list a table that another catalog still uses, because that
	// destroys it.
	DroppedTables []string
	// IncludeOtherFiles also deletes files that Iceberg does not write, such as a stream's checkpoints.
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

	Listed int       // the number of files in the searched directories, including live files
	Files  DeadFiles // the orphans among them
	Paths  []string  // the first 10,000 orphans; set only in a dry run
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
	o.StreamMaxAge = streamMaxAge(t.Policy)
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
	rep.Notes = append(rep.Notes, t.ShortenedRetention(result.StepOrphans)...)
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
