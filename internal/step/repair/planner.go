package repair

import (
	"cmp"
	"context"
	"fmt"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/result"
	"compactor/internal/store"
)

// Drops holds the operator's permissions for the fixes that change query results or give up history. The zero value
// permits none of them.
type Drops struct {
	DropMissingFiles       bool // remove missing data files, which loses their rows
	DropMissingDeleteFiles bool // remove missing delete files, which brings deleted rows back
	DropMissingManifests   bool // remove missing manifests, which loses the rows of their files
	DropDuplicateFiles     bool // keep one entry of each file that is listed several times
	AcceptLostDeletes      bool // stop reporting deletes that a rewrite has lost; the operator has fixed the rows
	ExpireBroken           bool // expire broken old snapshots, and undo the rewrites that wrote missing files
	// IgnoreVersions repairs the table as if the trash and the bucket had no earlier versions of its files. The repair
	// then restores nothing, may give up rows or commits, and accepts overwritten files. Without it, the repair
	// restores exact copies, and does none of the rest while an earlier version may exist.
	IgnoreVersions bool
	// MaxMissingRatio is the largest fraction of the branch's data files that may be missing for the repair to still
	// remove files. More missing files suggest a wrong endpoint rather than a loss. 0 means 0.1, or 0.5 if at most 10
	// files are missing.
	MaxMissingRatio float64
}

// planner turns the findings of one call of check.Table into plans for repairing one branch. It identifies files by
// path, so it can plan again after other writers have committed to the branch. It is not safe for concurrent use.
type planner struct {
	opts       Drops
	expiration *expiration
	findings   []check.Finding
	suspects   map[fileID]bool // the files whose manifest entries a plan may change
	hasCopy    map[string]bool // paths of the broken files that have a copy in a trash or an S3 version
	// search tells whether the search for copies of broken files, in a trash or among S3 versions, was complete. If it
	// failed, no file is dropped without Drops.IgnoreVersions.
	search     check.CopySearch
	cannotUndo map[int64]bool // the rewrites whose inputs cannot be put back, by snapshot ID
	// emptyDirs is true for each local directory of a missing file that is empty or cannot be listed. That suggests a
	// volume that is not mounted, rather than lost files.
	emptyDirs map[string]bool
	// scans has what was read from each manifest, by path, so that later plans read only new manifests.
	scans map[string]*manifestScan

	hasDuplicates bool // a data file is listed more than once
}

// newPlanner returns a planner for the findings in checked, which must be the result of checking only the current
// snapshot of one branch.
func newPlanner(ctx context.Context, files *store.FS, checked check.Report, o Drops) *planner {
	p := &planner{
		opts: o, findings: checked.Findings, suspects: map[fileID]bool{}, hasCopy: map[string]bool{},
		search: checked.Copies, emptyDirs: findEmptyDirs(ctx, files, checked.Findings), scans: map[string]*manifestScan{},
	}
	for _, f := range p.findings {
		if f.Copy != nil {
			p.hasCopy[f.File] = true
		}
		if f.FileType == check.DataFile {
			p.suspects[fileID{path: f.File}] = true
			p.hasDuplicates = p.hasDuplicates || f.Kind == check.Duplicate
		}
		for _, e := range f.Entries {
			p.suspects[fileID{e.File, e.Offset}] = true
		}
	}
	return p
}

// Plan plans a repair of tbl's current snapshot. It only reads. If the repair would be unsafe, the plan fixes nothing,
// and its Obstacle says why. That is also the case if the repair should go on to expire the broken snapshots, but that
// expiration would be rejected.
func (p *planner) Plan(ctx context.Context, tbl *table.Table) (*plan, error) {
	plan, err := p.planFixes(ctx, tbl)
	if err != nil {
		return nil, err
	}
	if obstacle := p.expiration.findObstacle(tbl, &plan.Repair); obstacle != "" {
		return p.Unchanged(obstacle), nil
	}
	return plan, nil
}

// planFixes plans the fixes of tbl's current snapshot, without considering whether the broken snapshots can expire
// afterward. If a safety check rejects the fixes, it returns a plan that fixes nothing and has an Obstacle.
func (p *planner) planFixes(ctx context.Context, tbl *table.Table) (*plan, error) {
	if obstacle := findObstacle(p.findings); obstacle != "" || !slices.ContainsFunc(p.findings, func(f check.Finding) bool { return f.Repairable }) {
		return p.Unchanged(obstacle), nil
	}

	inputs, err := p.findPutBack(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("plan repair: %w", err)
	}
	head, err := p.readSnapshot(ctx, tbl)
	if err != nil {
		return nil, fmt.Errorf("plan repair: %w", err)
	}
	plan := &plan{Repair: p.newReport(), planner: p, tbl: tbl, head: head, putBack: inputs, rewrite: map[int]bool{}}
	plan.decide()
	if obstacle := cmp.Or(plan.checkDrops(), plan.checkCorrections()); obstacle != "" {
		plan = p.Unchanged(obstacle)
		plan.Notes = append(plan.Notes, inputs.notes...)
	}
	return plan, nil
}

// Unchanged returns a plan that fixes nothing and reports every finding as remaining. obstacle tells the operator why
// the repair does not proceed, and may be "".
func (p *planner) Unchanged(obstacle string) *plan {
	plan := &plan{Repair: p.newReport()}
	plan.Obstacle = obstacle
	for _, f := range p.findings {
		plan.Remaining = append(plan.Remaining, newProblem(f, p.advice(f)))
	}
	return plan
}

// newReport returns a report without fixes or problems. It has a note if the search for copies of broken files, in the
// trash and among S3 object versions, was incomplete.
func (p *planner) newReport() result.Repair {
	rep := result.Repair{Fixes: []result.Problem{}, Remaining: []result.Problem{}}
	if p.search.Err != nil {
		rep.Notes = []string{"recoverable versions may exist: " + p.search.Err.Error()}
	}
	return rep
}

// advice returns what the operator can do about a finding that the repair does not fix.
func (p *planner) advice(f check.Finding) string {
	if f.MayHaveInputs() && p.cannotUndo[f.AddedBy.ID] {
		return f.FixWithoutInputs
	}
	return f.Fix
}

// newProblem converts a finding for the report. action is the fix that was applied or, for a problem that remains, the
// advice.
func newProblem(f check.Finding, action string) result.Problem {
	problem := result.Problem{
		Kind: string(f.Kind), Severity: string(f.Severity), FileType: string(f.FileType), File: f.File, Message: f.Message,
		Partition: f.Partition, Rows: f.Rows, Action: action,
	}
	if f.Copy != nil {
		problem.Version = &f.Copy.ObjectVersion
	}
	return problem
}
