package runner

import (
	"context"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/config"
	"compactor/internal/outcome"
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

		var found []resemblance
		for _, reading := range r.Config.Readings(pattern) {
			if i := slices.IndexFunc(s.Chosen, func(ident table.Identifier) bool { return reading.Matches(policyName(ident)) }); i >= 0 {
				found = append(found, resemblance{kind: config.OtherSyntax, meant: reading, ident: s.Chosen[i]})
			}
		}
		for _, ident := range s.Chosen {
			if meant := config.CorrectTypo(pattern, policyName(ident)); meant != "" {
				found = append(found, resemblance{kind: config.Typo, meant: config.Reading{Glob: meant}, ident: ident})
			}
		}
		if len(found) == 0 {
			r.unmatched = append(r.unmatched, config.NearMiss{Kind: config.Typo, Pattern: pattern, Entry: entry})
			return
		}

		lookup := r.lookUpPattern(ctx, pattern)
		for _, f := range found {
			miss := config.NearMiss{Kind: f.kind, Pattern: pattern, Meant: f.meant, Example: tablename.String(f.ident), Entry: entry}
			isKnown := slices.ContainsFunc(misses, func(m config.NearMiss) bool { return m.Entry == entry && m.Pattern == pattern && m.Meant == miss.Meant })
			if !isKnown && !lookup.isForOthers(r.Config, f.ident) {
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

// resemblance is a way in which a pattern could have been meant for the table ident.
type resemblance struct {
	kind  config.MissKind
	meant config.Reading
	ident table.Identifier
}

// patternLookup is what the catalog has for a pattern. What cannot be listed counts as absent, so that a doubt keeps the
// data.
type patternLookup struct {
	namespace    string // the part of the pattern before its last dot
	hasNamespace bool   // namespace matches a namespace
	hasTable     bool   // the pattern matches a table
}

// isForOthers reports whether the pattern is meant for other tables than ident: it matches a table, or it names a
// namespace that exists and does not contain ident. For example, log.* is no typo of logs.* if there is a namespace log,
// and archive.hr.people does not mean hr.people if there is a namespace archive.hr.
func (p patternLookup) isForOthers(cfg *config.Config, ident table.Identifier) bool {
	return p.hasTable || (p.hasNamespace && !cfg.Matches(p.namespace+".*", policyName(ident)))
}

// lookUpPattern lists the namespaces in which a pattern could match a table.
func (r *Runner) lookUpPattern(ctx context.Context, pattern string) patternLookup {
	p := patternLookup{namespace: pattern[:max(0, strings.LastIndexByte(pattern, '.'))]}
	for ident, err := range r.Catalog.Walk(ctx, func(ns table.Identifier) bool {
		p.hasNamespace = p.hasNamespace || r.Config.Matches(p.namespace, policyName(ns))
		return canMatchWithin([]string{pattern}, ns)
	}) {
		if err == nil && r.Config.Matches(pattern, policyName(ident)) {
			p.hasTable = true
			break
		}
	}
	return p
}

// warnAboutResemblances logs the patterns that match no table but resemble this one, if op expires its snapshots and the
// pattern would prevent a deletion. A table that does not exist yet can have such a name too, so they stop no step. A
// typo can cost history, so --quiet does not hide the warning.
func (t Target) warnAboutResemblances(ctx context.Context, op Operation) {
	if op.Traits().Name != result.StepExpire {
		return
	}
	r := t.Runner
	ident := t.Table.Identifier()
	for _, miss := range r.unmatched {
		isSuspect := config.LooksMisspelled(miss.Pattern, policyName(ident)) && r.Config.WouldKeepMore(miss, policyName(ident), t.Table.Properties())
		if !isSuspect || r.wasWarned(unmatchedPattern(miss.Pattern)) {
			continue
		}
		if !r.lookUpPattern(ctx, miss.Pattern).isForOthers(r.Config, ident) {
			r.Alert().Str("glob", miss.Pattern).Str("table", t.Name).Msg("a pattern matches no table, but resembles one whose snapshots expire")
		}
	}
}

// unmatchedPattern is the key under which a run remembers that it has warned about a pattern.
type unmatchedPattern string

// MissedTTL returns a failed result of the step ttl if the table has no such policy, but an entry that has one was
// probably meant for it. A scheduled run would otherwise leave out the step without a word. The error is nil otherwise.
func (t Target) MissedTTL() (result.Step, error) {
	props := t.Table.Properties()
	if _, isDisabled := t.Runner.tableDisabled(t.Table.Identifier(), props); isDisabled || t.Policy.TTL.Enabled {
		return result.Step{}, nil
	}
	err := t.Runner.Config.CheckMissedTTL(policyName(t.Table.Identifier()), props, t.missedEntries())
	if err == nil {
		return result.Step{}, nil
	}
	return result.Step{Step: result.StepTTL, Status: outcome.Failed, Reason: err.Error()}, outcome.Mark(outcome.ErrUsage, err)
}
