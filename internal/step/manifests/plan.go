package manifests

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// group is a set of manifests to merge. They have the same partition spec and content type.
type group struct {
	result.ManifestGroup
	manifests []iceberg.ManifestFile // sorted by lower partition bound, until plan.take reorders them
	content   iceberg.ManifestContent
}

// A manifest is small if it is below smallManifestRatio of the target size. Small manifests are merged only if that
// reduces their number by at least minManifestsSaved. A compaction of data files leaves two manifests, so with a lower
// limit, every compaction would trigger a merge.
const (
	smallManifestRatio = 0.75
	minManifestsSaved  = 2
)

// plan says which manifests of one snapshot are to be merged, and holds the counts for the report.
type plan struct {
	groups    []group
	emptyCode result.Code // the reason to report if groups is empty

	// total counts the snapshot's manifests, and matching those that the filter selects, if there is one. unwritable
	// counts those that need rewriting, but are encrypted or have a partition spec that compactor cannot write.
	total, matching, unwritable int
	where                       string // the filter that was applied, or ""
	waiting                     int    // the manifests that a merge would eliminate, if those are fewer than Options.MinSaved
	// malformed has the defect of each malformed manifest, by path. These are rewritten regardless of size.
	malformed map[string]string
}

// inputs returns all manifests that the plan merges.
func (p plan) inputs() (manifests []iceberg.ManifestFile) {
	for _, g := range p.groups {
		manifests = append(manifests, g.manifests...)
	}
	return manifests
}

// saved returns how many fewer manifests the snapshot is expected to have after the merge.
func (p plan) saved() (n int) {
	for _, g := range p.groups {
		n += len(g.manifests) - g.Expected
	}
	return n
}

// addTo replaces step.Manifests with the counts that the plan predicts. If there are malformed manifests, it also sets
// step.Detail to the defect of one of them.
func (p plan) addTo(step *result.Step) {
	rep := &result.Manifests{Before: p.total, Where: p.where, Matching: p.matching, Unwritable: p.unwritable, Malformed: len(p.malformed), Waiting: p.waiting}
	for _, g := range p.groups {
		rep.Groups = append(rep.Groups, g.ManifestGroup)
		rep.Rewritten += len(g.Manifests)
		rep.Created += g.Expected
	}
	rep.After = rep.Before + rep.Created - rep.Rewritten
	step.Manifests = rep

	if len(p.malformed) > 0 {
		step.Detail = p.malformed[slices.Max(slices.Collect(maps.Keys(p.malformed)))]
	}
}

// newPlan selects the small and the malformed manifests of tbl's current snapshot, and groups them for merging. It
// opens a manifest only to validate or filter it. If only is not nil, newPlan considers just the manifests with those
// paths, and ignores o.Where.
//
// Repeated runs do not merge the same entries forever, because a merge fills its outputs to the target size. Per
// partition spec and content type, only the last output stays small, and possibly a separate manifest for small data
// files.
func newPlan(ctx context.Context, tbl *table.Table, o Options, only map[string]bool) (plan, error) {
	snap := tbl.CurrentSnapshot()
	if snap == nil {
		return plan{emptyCode: result.NoSnapshot}, nil
	}
	reader, manifests, err := manifest.OpenSnapshot(ctx, tbl, snap)
	if err != nil {
		return plan{}, err
	}

	p := plan{total: len(manifests), emptyCode: result.TooFewManifests}
	if only != nil {
		manifests = slices.DeleteFunc(manifests, func(m iceberg.ManifestFile) bool { return !only[m.FilePath()] })
	} else if o.Where != "" {
		condition, err := filter.Parse(o.Where, tbl.Schema(), time.Now())
		if err != nil {
			return p, fmt.Errorf("where %q: %w: %w", o.Where, err, outcome.ErrSkipped)
		}
		if manifests, err = filter.MatchingManifests(ctx, tbl, condition, manifests); err != nil {
			return p, fmt.Errorf("choose manifests: %w", err)
		}

		p.where = o.Where
		p.matching = len(manifests)
	}

	malformed, err := manifest.FindMalformed(ctx, tbl, manifests)
	if err != nil {
		return plan{}, fmt.Errorf("check manifests of snapshot %d: %w", snap.SnapshotID, err)
	}
	p.malformed = malformed

	// Collect the candidates. A malformed manifest is a candidate whatever its size.
	var small []iceberg.ManifestFile
	specs := manifest.NewSpecs(tbl.Metadata())
	for _, m := range manifests {
		switch {
		case malformed[m.FilePath()] == "" && float64(m.Length()) >= smallManifestRatio*float64(o.TargetSize):
		case specs.UnwritableReason(int(m.PartitionSpecID())) != "" || len(m.KeyMetadata()) > 0:
			p.unwritable++
		default:
			small = append(small, m)
		}
	}
	reader.SortByPartition(small)
	p.groups = groupManifests(small, malformed, o.TargetSize)

	// Later rounds finish what the first has begun.
	repairs := slices.ContainsFunc(small, func(m iceberg.ManifestFile) bool { return malformed[m.FilePath()] != "" })
	if saved := p.saved(); only == nil && !repairs && saved < o.MinSaved && !slices.ContainsFunc(p.inputs(), listsOldDeletion(tbl)) {
		p.groups = nil
		p.waiting = saved
	}
	return p, nil
}

// listsOldDeletion returns a test for the manifests that list data files which a delete removed over a day ago. Such
// an entry has the bounds of deleted rows, which routine erasure expects a merge to drop. The delay keeps the frequent
// overwrites of a writer from causing a commit in every run.
func listsOldDeletion(tbl *table.Table) func(iceberg.ManifestFile) bool {
	return func(m iceberg.ManifestFile) bool {
		if manifest.HasDeletes(m) || m.DeletedDataFiles() <= 0 {
			return false
		}
		s := tbl.SnapshotByID(m.SnapshotID())
		return s == nil || (history.MayDeleteRows(s) && time.Since(time.UnixMilli(s.TimestampMs)) > 24*time.Hour)
	}
}

// groupManifests decides which of the candidates in small are merged, and returns one group per partition spec and
// content type. malformed has the candidates that must be rewritten in any case, by path. target is the desired size in
// bytes.
//
// Two rules avoid merges that cost more than they gain. The largest manifest is held back as long as it has more than
// twice as many entries as the others together, as in the tiers of data files. And if merging the rest would eliminate
// fewer than minManifestsSaved manifests, only the malformed ones are rewritten.
//
// For example, take a target of 8 MiB, one manifest of 4 MiB with 40,000 entries, and ten of 8 KiB with 5 entries each.
// Each header counts as one more entry, which gives 40,001 and ten times 6. The large manifest is held back, because
// 40,001 exceeds 2 × 60. The other ten become one manifest, which eliminates nine. If there were only two of them, a
// merge would eliminate just one, so there would be no group.
func groupManifests(small []iceberg.ManifestFile, malformed map[string]string, target int64) []group {
	type kind struct {
		spec    int
		content iceberg.ManifestContent
	}
	byKind := map[kind][]iceberg.ManifestFile{}
	for _, m := range small {
		k := kind{int(m.PartitionSpecID()), m.ManifestContent()}
		byKind[k] = append(byKind[k], m)
	}

	var groups []group
	for k, list := range byKind {
		_, tooLarge := planner.SplitByTier(list, tierSize)
		list = slices.DeleteFunc(list, func(m iceberg.ManifestFile) bool {
			return malformed[m.FilePath()] == "" && slices.Contains(tooLarge, m)
		})

		g := newGroup(k.spec, k.content, list, target)
		if len(list)-g.Expected < minManifestsSaved {
			list = slices.DeleteFunc(list, func(m iceberg.ManifestFile) bool { return malformed[m.FilePath()] == "" })
			g = newGroup(k.spec, k.content, list, target)
		}
		if len(list) > 0 {
			groups = append(groups, g)
		}
	}

	slices.SortFunc(groups, func(a, b group) int {
		return cmp.Or(cmp.Compare(a.content, b.content), cmp.Compare(a.SpecID, b.SpecID))
	})
	return groups
}

// tierSize returns the size that decides whether a manifest is so much larger than the others that it is held back from
// a merge: the number of live entries, plus one for the header. The length in bytes would mislead, because it includes
// the header and the entries of removed files.
func tierSize(m iceberg.ManifestFile) int64 { return 1 + int64(max(0, manifest.CountEntries(m))) }

// newGroup returns the group that merges the given manifests. It sets Expected, the estimated number of output
// manifests of target bytes each. The estimate counts only the share of each input that its live entries take up,
// because a merge drops the entries of removed files.
func newGroup(spec int, content iceberg.ManifestContent, manifests []iceberg.ManifestFile, target int64) group {
	g := group{result.ManifestGroup{SpecID: spec, Content: content.String(), Manifests: manifest.Paths(manifests)}, manifests, content}

	var live float64
	for _, m := range g.manifests {
		g.Bytes += m.Length()
		added := m.AddedDataFiles()
		existing := m.ExistingDataFiles()
		deleted := m.DeletedDataFiles()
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

// take selects the work of one round. budget is the amount of work that the round should do, as mergeCost estimates it.
// take returns a plan with the first manifests of p whose costs add up to about budget, and the paths of the manifests
// that are left for later rounds.
//
// created has the paths of the manifests that earlier rounds wrote. Those come last in their group. Otherwise, each
// round could spend its budget on copying the output of the round before it.
//
// For example, a manifest of 100 KiB with 1,000 entries costs 8,192 + 102,400 + 100,000 = 210,592. If a round may hold
// the claim for 15 seconds, the first budget is 30 MiB, which pays for 149.4 such manifests. Of a group of 400, the
// round takes 150 and leaves 250. Of a group of 151, it takes all, because no later round would merge a single
// manifest.
func (p plan) take(budget float64, created map[string]int64) (plan, map[string]bool) {
	var groups []group
	rest := make(map[string]bool)
	for _, g := range p.groups {
		var original, ours []iceberg.ManifestFile
		for _, m := range g.manifests {
			if _, isOurs := created[m.FilePath()]; isOurs {
				ours = append(ours, m)
			} else {
				original = append(original, m)
			}
		}
		g.manifests = slices.Concat(original, ours)
		g.Manifests = manifest.Paths(g.manifests)

		// Take manifests until the budget is spent. Once a group is started, take at least minRoundManifests of it.
		n := 0
		for n < len(g.manifests) && (budget > 0 || (n > 0 && n < minRoundManifests)) {
			budget -= mergeCost(g.manifests[n])
			n++
		}
		if n > 0 && len(g.manifests)-n < minManifestsSaved { // No later round would merge so few.
			n = len(g.manifests)
		}

		for _, path := range g.Manifests[n:] {
			rest[path] = true
		}
		if n > 0 {
			g.manifests = slices.Clip(g.manifests[:n])
			g.Manifests = slices.Clip(g.Manifests[:n])
			groups = append(groups, g)
		}
	}
	p.groups = groups
	return p, rest
}

// mergeCost estimates the work of merging a manifest, for dividing a merge into rounds. The unit is bytes: the
// manifest's length, plus a fixed amount for the request and for each live entry, which take time however well the
// entries compress.
func mergeCost(m iceberg.ManifestFile) float64 {
	const perManifest, perEntry = 8 << 10, 100
	return perManifest + float64(m.Length()) + perEntry*(float64(m.AddedDataFiles())+float64(m.ExistingDataFiles()))
}
