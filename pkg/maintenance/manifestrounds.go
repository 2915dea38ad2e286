package maintenance

import (
	"context"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
)

// mergeCost estimates the work of merging a manifest, in bytes. Requests and entries take time
// however well they compress.
func mergeCost(m iceberg.ManifestFile) float64 {
	const perManifest, perEntry = 8 << 10, 100
	return perManifest + float64(m.Length()) + perEntry*(float64(m.AddedDataFiles())+float64(m.ExistingDataFiles()))
}

const (
	// assumedMergeCostPerSecond sizes the first round. It amounts to about 10,000 entries.
	assumedMergeCostPerSecond = 2 << 20
	// minRoundCost keeps a very short MaxHold from causing a commit for every few manifests.
	minRoundCost = 1 << 20
	// minRoundManifests ensures progress: a round leaves at most one small manifest per group.
	minRoundManifests = 4
	// A round aims at holdShare of MaxHold, and does at most maxRoundGrowth times the work of the last.
	holdShare      = 0.8
	maxRoundGrowth = 4
)

// runRounds merges the planned manifests in rounds that each hold the claim for about MaxHold at most.
func (s *manifestStep) runRounds(ctx context.Context) error {
	s.budget = math.Inf(1)
	if s.opts.MaxHold > 0 {
		s.budget = assumedMergeCostPerSecond * s.opts.MaxHold.Seconds()
	}

	for n := 1; ; n++ {
		round := func() error { return s.runRound(ctx, n, s.merge) }
		var err error
		if n == 1 {
			err = round()
		} else {
			err = s.startRound(ctx, n, round)
		}
		if err != nil || len(s.pending) == 0 {
			return err
		}

		held := time.Duration(s.rep.Rounds[len(s.rep.Rounds)-1].ClaimHold)
		s.budget = max(s.budget, minRoundCost) * min(maxRoundGrowth, holdShare*s.opts.MaxHold.Seconds()/held.Seconds())
	}
}

// take returns the leading part of the plan that costs about budget, and the paths of the other manifests.
//
// The manifests that earlier rounds created come last. Otherwise, each round could spend its budget on
// copying the output of the round before it.
func (p manifestPlan) take(budget float64, created map[string]int64) (manifestPlan, map[string]bool) {
	var groups []manifestGroup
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
		g.Manifests = filePaths(g.manifests)

		n := 0
		for n < len(g.manifests) && (budget > 0 || n > 0 && n < minRoundManifests) {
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
			g.manifests, g.Manifests = slices.Clip(g.manifests[:n]), slices.Clip(g.Manifests[:n])
			groups = append(groups, g)
		}
	}
	p.groups = groups
	return p, rest
}

// recordRound adds a committed round to the report and leaves rest to the next one.
func (s *manifestStep) recordRound(plan manifestPlan, w *manifestRewrite, rest map[string]bool) {
	counts := s.rep.Manifests
	if s.created == nil { // Replace the estimates.
		s.created, counts.Rewritten = make(map[string]int64), 0
	}

	// A manifest that one round writes and another merges counts as neither created nor rewritten.
	counts.Entries += w.inputChecksum.n
	for path := range w.replaced {
		if entries, isOurs := s.created[path]; isOurs {
			counts.Entries -= entries
			delete(s.created, path)
		} else {
			counts.Rewritten++
		}
		if plan.malformed[path] != "" {
			s.rep.ManifestsRepaired++
		}
	}

	for _, m := range w.written {
		s.created[m.Path] = int64(m.ExistingFiles)
		if len(rest) > 0 {
			rest[m.Path] = true
		}
	}
	counts.Created, counts.After = len(s.created), plan.total-len(w.replaced)+len(w.written)
	s.pending = rest
}

// manifestRoundName returns the SummaryRound value of a round. Each has its own, so that an earlier
// commit is never mistaken for one whose outcome is unknown.
func manifestRoundName(n int) string {
	if n == 1 {
		return roundManifests
	}
	return fmt.Sprintf("%s-%d", roundManifests, n)
}
