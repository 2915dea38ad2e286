package maintenance

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/dustin/go-humanize/english"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// ManifestsOptions configures RewriteManifests.
type ManifestsOptions struct {
	TargetSize int64 // target manifest size in bytes; 0 means DefaultManifestSize
	Memory     int64 // memory budget in bytes for a batch of entries; 0 means 1 GiB
	DryRun     bool  // only plan, without acquiring the claim or writing
	// Where selects only the manifests that list a data or delete file that may match this filter. See
	// plan.Where for the syntax. Empty selects all manifests.
	Where string
	// MaxHold is about how long one round may hold the claim. 0 means a single round.
	MaxHold time.Duration
}

// DefaultManifestSize is Iceberg's default target manifest size, in bytes.
const DefaultManifestSize = 8 << 20

// manifestGroup is a set of manifests to merge. They have the same partition spec and content type.
type manifestGroup struct {
	result.ManifestGroup
	manifests []iceberg.ManifestFile // sorted by lower partition bound
	content   iceberg.ManifestContent
}

// RewriteManifests merges the small data and delete manifests of the current snapshot, separately for
// each partition spec, and clusters their entries by partition. Each round makes one commit under the
// claim. Data files are not touched. tbl may have been loaded without the claim: it only determines
// whether there is work.
//
// Before the commit, the new manifests are read back and their entries are compared with the originals.
// A mismatch is ErrIntegrity. The error may also wrap ErrClaimHeld, ErrClaimLost, ErrConflict, ErrAmbiguous,
// ErrSkipped or ErrStopped. The report is valid even with an error. Calling RewriteManifests again is
// safe, and does nothing after a success.
func (m *Maintainer) RewriteManifests(ctx context.Context, tbl *table.Table, o ManifestsOptions) (result.Step, error) {
	o.TargetSize, o.Memory = cmp.Or(o.TargetSize, DefaultManifestSize), cmp.Or(o.Memory, 1<<30)
	s := &manifestStep{step: m.newStep(result.StepManifests, tbl), opts: o}
	s.rep.Manifests = &result.Manifests{}
	rep, err := s.end(ctx, s.run(ctx, tbl))

	// The counts come from the plan. Except in a dry run, they apply only if it was committed.
	if commits, _ := rep.Committed(); commits == 0 && rep.Status != outcome.Planned {
		counts := rep.Manifests
		counts.After, counts.Rewritten, counts.Created = counts.Before, 0, 0
	}
	return rep, err
}

type manifestStep struct {
	step

	opts ManifestsOptions

	budget float64 // total mergeCost of the next round
	// pending holds the paths that the next round may merge, and is nil before the first commit. Later
	// rounds ignore what other writers have added since, so that the step ends.
	pending map[string]bool
	created map[string]int64 // entry counts of the step's manifests that are still in the table, by path
}

func (s *manifestStep) run(ctx context.Context, tbl *table.Table) error {
	plan, err := planManifests(ctx, tbl, s.opts, nil)
	if err != nil {
		return err
	}
	s.reportPlan(plan)
	if len(plan.groups) == 0 {
		return s.setStatus(outcome.NothingToDo, plan.reason)
	}
	if err := s.checkWritable(ctx, tbl); err != nil {
		return err
	}
	if s.opts.DryRun {
		return s.setStatus(outcome.Planned, fmt.Sprintf("would merge %s into about %d",
			english.Plural(s.rep.Manifests.Rewritten, "manifest", ""), s.rep.Manifests.Created)+plan.malformedNote())
	}

	if err := s.runRounds(ctx); err != nil || s.rep.Status != "" {
		return err
	}
	return s.setStatus(outcome.Done, s.mergedReason()+plan.malformedNote())
}

func (s *manifestStep) mergedReason() string {
	return fmt.Sprintf("%s merged into %d", english.Plural(s.rep.Manifests.Rewritten, "manifest", ""), s.rep.Manifests.Created)
}

func (s *manifestStep) reportPlan(p manifestPlan) {
	rep := &result.Manifests{Before: p.total, After: p.total}
	for _, g := range p.groups {
		rep.Groups = append(rep.Groups, g.ManifestGroup)
		rep.Rewritten += len(g.Manifests)
		rep.Created += g.Expected
	}
	rep.After += rep.Created - rep.Rewritten
	s.rep.Manifests = rep
}

// merge is the step's prepareFunc.
func (s *manifestStep) merge(ctx context.Context, tbl *table.Table, rep *result.Round) (*preparedCommit, error) {
	plan, err := planManifests(ctx, tbl, s.opts, s.pending)
	if err != nil {
		return nil, err
	}
	if s.pending == nil {
		s.reportPlan(plan)
	}
	if len(plan.groups) == 0 {
		status, reason := outcome.NothingToDo, plan.reason
		if s.pending != nil {
			status, reason = outcome.Done, s.mergedReason()
		}
		s.pending = nil
		return nil, s.setStatus(status, reason)
	}

	plan, rest := plan.take(max(s.budget, minRoundCost), s.created)
	round := manifestRoundName(rep.Round)
	w, err := newManifestRewrite(ctx, tbl, s.files, s.opts)
	if err == nil {
		err = w.rewrite(ctx, plan)
	}
	if err != nil {
		return nil, fmt.Errorf("rewrite manifests of %s: %w", tableName(tbl), err)
	}

	return &preparedCommit{
		change:  snapshotChange{round: round},
		rebaser: w,
		stage: func(ctx context.Context, tbl *table.Table) (table.TableCommit, error) {
			return w.stage(ctx, tbl, s.files.InBackground(ctx), time.Now(), s.snapshotSummary(round))
		},
		onCommit: func(res commitResult) {
			rep.SnapshotID = &res.snapshotID
			s.recordRound(plan, w, rest)
		},
	}, nil
}

// roundManifests is the SummaryRound value of a manifest rewrite. It distinguishes the snapshot from
// those of the same run's compaction rounds, which are numbered.
const roundManifests = "manifests"

// A manifest is small if it is below smallManifestRatio of the target size. A merge must eliminate at
// least minManifestsSaved manifests. Otherwise every compaction, which leaves two, would trigger one.
const (
	smallManifestRatio = 0.75
	minManifestsSaved  = 2
)

type manifestPlan struct {
	groups []manifestGroup
	total  int
	reason string // why there is nothing to do
	// Malformed manifests are rewritten regardless of size. The reason describes one of them.
	malformed       map[string]string
	malformedReason string
}

// malformedNote returns a suffix for the step's reason, or "" if no manifest is malformed.
func (p manifestPlan) malformedNote() string {
	if len(p.malformed) == 0 {
		return ""
	}
	return fmt.Sprintf("; %d malformed: %s", len(p.malformed), p.malformedReason)
}

// planManifests groups the small and malformed manifests of the current snapshot. It opens a manifest
// only to validate or filter it. Repeated runs converge, because a rewrite leaves at most one manifest
// per group below the target size. If only is not nil, its paths replace the filter in o.
func planManifests(ctx context.Context, tbl *table.Table, o ManifestsOptions, only map[string]bool) (manifestPlan, error) {
	snap := tbl.CurrentSnapshot()
	if snap == nil {
		return manifestPlan{reason: "the table has no snapshot"}, nil
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, snap)
	if err != nil {
		return manifestPlan{}, err
	}

	plan := manifestPlan{total: len(manifests), reason: fmt.Sprintf("too few small manifests to merge (%d in total)", len(manifests))}
	if only != nil {
		manifests = slices.DeleteFunc(manifests, func(m iceberg.ManifestFile) bool { return !only[m.FilePath()] })
	} else if o.Where != "" {
		if manifests, err = matchingManifests(ctx, tbl, o.Where, manifests); err != nil {
			return plan, err
		}
		plan.reason = fmt.Sprintf("too few small manifests to merge (%d of %d may match %q)", len(manifests), plan.total, o.Where)
	}

	malformed, err := manifest.FindMalformed(ctx, tbl, manifests)
	if err != nil {
		return manifestPlan{}, fmt.Errorf("check manifests of snapshot %d: %w", snap.SnapshotID, err)
	}
	plan.malformed = malformed
	for _, path := range slices.Sorted(maps.Keys(malformed)) {
		plan.malformedReason = malformed[path]
	}

	var small []iceberg.ManifestFile
	specs, unwritable := manifest.NewSpecs(tbl.Metadata()), 0
	for _, m := range manifests {
		switch {
		case malformed[m.FilePath()] == "" && float64(m.Length()) >= smallManifestRatio*float64(o.TargetSize):
		case specs.UnwritableReason(int(m.PartitionSpecID())) != "" || len(m.KeyMetadata()) > 0:
			unwritable++
		default:
			small = append(small, m)
		}
	}
	if unwritable > 0 {
		plan.reason += fmt.Sprintf("; %d cannot be rewritten", unwritable)
	}
	reader.SortByPartition(small)
	plan.groups = groupManifests(small, malformed, o.TargetSize)
	return plan, nil
}

func matchingManifests(ctx context.Context, tbl *table.Table, where string, manifests []iceberg.ManifestFile) ([]iceberg.ManifestFile, error) {
	condition, err := filter.Parse(where, tbl.Schema(), time.Now())
	if err != nil {
		return nil, fmt.Errorf("where %q: %w: %w", where, err, outcome.ErrSkipped)
	}
	if manifests, err = filter.MatchingManifests(ctx, tbl, condition, manifests); err != nil {
		return nil, fmt.Errorf("choose manifests: %w", err)
	}
	return manifests, nil
}

// groupManifests groups manifests by partition spec and content type. If merging a group would not
// eliminate enough manifests, only its malformed manifests are rewritten.
func groupManifests(small []iceberg.ManifestFile, malformed map[string]string, target int64) []manifestGroup {
	type kind struct {
		spec    int
		content iceberg.ManifestContent
	}
	byKind := map[kind][]iceberg.ManifestFile{}
	for _, m := range small {
		k := kind{int(m.PartitionSpecID()), m.ManifestContent()}
		byKind[k] = append(byKind[k], m)
	}

	var groups []manifestGroup
	for k, list := range byKind {
		g := newManifestGroup(k.spec, k.content, list, target)
		if len(list)-g.Expected < minManifestsSaved {
			list = slices.DeleteFunc(list, func(m iceberg.ManifestFile) bool { return malformed[m.FilePath()] == "" })
			g = newManifestGroup(k.spec, k.content, list, target)
		}
		if len(list) > 0 {
			groups = append(groups, g)
		}
	}

	slices.SortFunc(groups, func(a, b manifestGroup) int {
		return cmp.Or(cmp.Compare(a.content, b.content), cmp.Compare(a.SpecID, b.SpecID))
	})
	return groups
}

// newManifestGroup returns a group and estimates its number of output manifests from the live entries.
func newManifestGroup(spec int, content iceberg.ManifestContent, manifests []iceberg.ManifestFile, target int64) manifestGroup {
	g := manifestGroup{result.ManifestGroup{SpecID: spec, Content: content.String(), Manifests: filePaths(manifests)}, manifests, content}

	var live float64
	for _, m := range g.manifests {
		g.Bytes += m.Length()
		added, existing, deleted := m.AddedDataFiles(), m.ExistingDataFiles(), m.DeletedDataFiles()
		switch all := float64(added) + float64(existing) + float64(deleted); {
		case added < 0 || existing < 0 || deleted < 0: // The counts are optional in format version 1.
			live += float64(m.Length())
		case all > 0:
			live += float64(m.Length()) * float64(added+existing) / all
		}
	}
	if live > 0 {
		g.Expected = int(live)/int(target) + 1
	}
	return g
}
