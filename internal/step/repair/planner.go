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

// Drops permits the fixes that change query results or give up history.
type Drops struct {
	DropMissingFiles       bool // remove missing data files, which loses their rows
	DropMissingDeleteFiles bool // remove missing delete files, which brings deleted rows back
	DropMissingManifests   bool // remove missing manifests, which loses the rows of their files
	DropDuplicateFiles     bool // keep one entry of each file that is listed several times
	AcceptLostDeletes      bool // stop reporting the lost deletes, whose rows the operator has corrected
	ExpireBroken           bool // expire the broken history, which also permits undoing the rewrites that wrote missing files
	IgnoreVersions         bool // give up rows or commits, and accept overwritten files, even if files can be restored
	// MaxMissingRatio is the fraction of missing data files above which the repair stops instead of
	// removing files. 0 means a tenth, or half if at most 10 files are missing.
	MaxMissingRatio float64
}

// planner plans the repair of one branch. It identifies files by path, so the branch may have moved
// since the check. It is not safe for concurrent use.
type planner struct {
	opts       Drops
	expiration *expiration
	findings   []check.Finding
	suspects   map[fileID]bool // the files of findings
	hasCopy    map[string]bool // by path
	search     check.CopySearch
	cannotUndo map[int64]bool // the rewrites whose inputs cannot be put back, by snapshot ID
	emptyDirs  map[string]bool
	scans      map[string]*manifestScan // by path; later plans read only new manifests

	hasDuplicates bool // of data files
}

// newPlanner takes the report on the head of one branch.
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

// Plan plans a repair of tbl's current snapshot. The plan fixes nothing unless the expiration can follow. It only reads.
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

// Unchanged returns a plan that fixes nothing.
func (p *planner) Unchanged(obstacle string) *plan {
	plan := &plan{Repair: p.newReport()}
	plan.Obstacle = obstacle
	for _, f := range p.findings {
		plan.Remaining = append(plan.Remaining, newProblem(f, p.advice(f)))
	}
	return plan
}

func (p *planner) newReport() result.Repair {
	rep := result.Repair{Fixes: []result.Problem{}, Remaining: []result.Problem{}}
	if p.search.Err != nil {
		rep.Notes = []string{"recoverable versions may exist: " + p.search.Err.Error()}
	}
	return rep
}

// advice returns what the operator can do about a finding that remains.
func (p *planner) advice(f check.Finding) string {
	if f.MayHaveInputs() && p.cannotUndo[f.AddedBy.ID] {
		return f.FixWithoutInputs
	}
	return f.Fix
}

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
