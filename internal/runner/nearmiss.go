package runner

import (
	"context"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/config"
	"compactor/internal/result"
	"compactor/internal/tablename"
)

// findNearMisses returns the exclusions and tables entries that match no table, but would match a chosen table if they
// were written differently, for example in another case or without a typo. known lists tables that exist. The catalog is asked only about
// a pattern that matches none of them, and that resembles a chosen table. The other such patterns go to r.unmatched.
func (r *Runner) findNearMisses(ctx context.Context, s Selection, known []table.Identifier) (misses []config.NearMiss) {
	r.unmatched = nil
	check := func(pattern string, entry *config.TablePolicy) {
		if slices.ContainsFunc(known, func(ident table.Identifier) bool { return r.Config.Matches(pattern, policyName(ident)) }) {
			return
		}

		var found []config.NearMiss
		for _, reading := range r.Config.Readings(pattern) {
			if i := slices.IndexFunc(s.Chosen, func(ident table.Identifier) bool { return reading.Matches(policyName(ident)) }); i >= 0 {
				found = append(found, config.NearMiss{Pattern: pattern, Meant: reading, Example: tablename.String(s.Chosen[i]), Entry: entry})
			}
		}
		for _, ident := range s.Chosen {
			if meant := config.CorrectTypo(pattern, policyName(ident)); meant != "" {
				found = append(found, config.NearMiss{Kind: config.Typo, Pattern: pattern, Meant: config.Reading{Glob: meant}, Example: tablename.String(ident), Entry: entry})
			}
		}
		if len(found) == 0 {
			r.unmatched = append(r.unmatched, config.NearMiss{Kind: config.Typo, Pattern: pattern, Entry: entry})
			return
		}

		hasTable, hasNamespace := r.lookUpPattern(ctx, pattern)
		for _, miss := range found {
			// archive.hr.people is a table that does not exist yet if there is a namespace archive.hr.
			isFutureTable := miss.Meant.OmitsCatalog && hasNamespace
			isKnown := slices.ContainsFunc(misses, func(m config.NearMiss) bool { return m.Entry == entry && m.Pattern == pattern && m.Meant == miss.Meant })
			if !hasTable && !isFutureTable && !isKnown {
				misses = append(misses, miss)
			}
		}
	}

	for _, pattern := range s.Exclude {
		check(pattern, nil)
	}
	for i, entry := range r.Config.Tables {
		check(entry.Match, &r.Config.Tables[i])
	}
	return misses
}

// lookUpPattern reports whether a pattern matches any table of the catalog, and whether the part before its last dot
// matches a namespace. What cannot be listed counts as absent, so that a doubt keeps the data.
func (r *Runner) lookUpPattern(ctx context.Context, pattern string) (hasTable, hasNamespace bool) {
	namespace := pattern[:max(0, strings.LastIndexByte(pattern, '.'))]
	for ident, err := range r.Catalog.Walk(ctx, func(ns table.Identifier) bool {
		hasNamespace = hasNamespace || r.Config.Matches(namespace, policyName(ns))
		return canMatchWithin([]string{pattern}, ns)
	}) {
		if err == nil && r.Config.Matches(pattern, policyName(ident)) {
			return true, true
		}
	}
	return false, hasNamespace
}

// warnAboutResemblances logs the patterns that match no table but resemble this one, if op expires its snapshots. A table
// that does not exist yet can have such a name too, so they stop no step. A typo can cost history, so --quiet does not
// hide the warning.
func (t Target) warnAboutResemblances(ctx context.Context, op Operation) {
	if op.Traits().Name != result.StepExpire {
		return
	}
	r, log := t.Runner, t.Runner.Log
	if r.QuietWarnings {
		log = log.Level(zerolog.WarnLevel)
	}
	for _, miss := range r.unmatched {
		pattern := miss.Pattern
		if !config.LooksMisspelled(pattern, policyName(t.Table.Identifier())) || r.wasWarned(unmatchedPattern(pattern)) {
			continue
		}
		if hasTable, _ := r.lookUpPattern(ctx, pattern); !hasTable {
			log.Warn().Str("glob", pattern).Str("table", t.Name).Msg("a pattern matches no table, but resembles one whose snapshots expire")
		}
	}
}

// unmatchedPattern is the key under which a run remembers that it has warned about a pattern.
type unmatchedPattern string
