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
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/result"
)

// group is a set of manifests to merge. They have the same partition spec and content type.
type group struct {
	result.ManifestGroup
	manifests []iceberg.ManifestFile // sorted by lower partition bound
	content   iceberg.ManifestContent
}

// A manifest is small if it is below smallManifestRatio of the target size. A merge must eliminate at
// least minManifestsSaved manifests. Otherwise every compaction, which leaves two, would trigger one.
const (
	smallManifestRatio = 0.75
	minManifestsSaved  = 2
)

// plan is the manifests to merge.
type plan struct {
	groups    []group
	emptyCode result.Code // why there may be no groups

	total, matching, unwritable int
	where                       string
	// malformed has the defect of each malformed manifest, by path. These are rewritten regardless of size.
	malformed map[string]string
}

// inputs returns the manifests of all groups.
func (p plan) inputs() (manifests []iceberg.ManifestFile) {
	for _, g := range p.groups {
		manifests = append(manifests, g.manifests...)
	}
	return manifests
}

// addTo sets the counts of a result to those that the plan predicts.
func (p plan) addTo(step *result.Step) {
	rep := &result.Manifests{Before: p.total, Where: p.where, Matching: p.matching, Unwritable: p.unwritable, Malformed: len(p.malformed)}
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

// newPlan groups the small and malformed manifests of the current snapshot. It opens a manifest
// only to validate or filter it. Repeated runs converge, because a rewrite leaves at most one manifest
// per group below the target size. If only is not nil, its paths replace the filter in o.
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
	return p, nil
}

// groupManifests groups manifests by partition spec and content type, and leaves out those that are too large
// for the rest. If merging a group would not eliminate enough manifests, only its malformed manifests are rewritten.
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

// tierSize measures a manifest in entries, because its length includes a header and removed files. The
// header counts as one.
func tierSize(m iceberg.ManifestFile) int64 { return 1 + int64(max(0, manifest.CountEntries(m))) }

// newGroup returns a group and estimates its number of output manifests from the live entries.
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

// take returns the leading part of the plan that costs about budget, and the paths of the other manifests.
//
// The manifests that earlier rounds created come last. Otherwise, each round could spend its budget on
// copying the output of the round before it.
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

// mergeCost estimates the work of merging a manifest, in bytes. Requests and entries take time
// however well they compress.
func mergeCost(m iceberg.ManifestFile) float64 {
	const perManifest, perEntry = 8 << 10, 100
	return perManifest + float64(m.Length()) + perEntry*(float64(m.AddedDataFiles())+float64(m.ExistingDataFiles()))
}
