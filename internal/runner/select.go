package runner

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/outcome"
	"compactor/internal/tablename"
)

// Tables selects tables by name, by glob or all at once.
type Tables struct {
	Names   []table.Identifier
	Globs   []string
	All     bool
	Exclude []string // globs
}

// Validate returns an error that wraps ErrUsage if nothing is selected, or if a name or a glob is malformed.
func (t Tables) Validate() error {
	if !t.All && len(t.Names)+len(t.Globs) == 0 {
		return outcome.Usagef("no table is selected")
	}
	for _, ident := range t.Names {
		if len(ident) < 2 || slices.Contains(ident, "") {
			return outcome.Usagef("table %q needs a namespace and a name, as separate elements", ident)
		}
	}
	for _, glob := range slices.Concat(t.Globs, t.Exclude) {
		if err := config.CheckGlob(glob); err != nil {
			return outcome.Mark(outcome.ErrUsage, err)
		}
	}
	return nil
}

// Selection is the list of tables that a command works on, as Runner.Select has expanded it from names and globs.
type Selection struct {
	Tables // the request, with the catalog's spelling of the names

	Chosen   []table.Identifier // the selected tables, without duplicates and exclusions
	Failures []ListFailure      // namespaces whose tables are unknown

	// matched records, for each glob, whether it matched a listed table, or could match a table in a namespace that is
	// excluded or cannot be listed. A glob that does neither may be misspelled.
	matched     map[string]bool
	hasUnlisted bool // some namespace is excluded or cannot be listed
}

// ListFailure is a namespace that could not be listed.
type ListFailure struct {
	// Name is a glob that matches the tables of the namespace that could not be listed, such as "sales.*".
	Name string
	Err  error
}

// Select returns the tables that a command works on. It expands globs and --all by listing the catalog, and removes
// duplicate and excluded tables. It does not check that explicitly named tables exist. It records in r the patterns that
// narrowly miss a chosen table, so that Target.ValidateProperties stops the steps that they could govern.
//
// The error wraps ErrUsage if a glob matches no table, if the exclusions leave none, or if an exclusion or an entry in
// the configuration's tables section names a namespace instead of its tables.
func (r *Runner) Select(ctx context.Context, tables Tables) (Selection, error) {
	s := Selection{Tables: tables}
	if err := tables.Validate(); err != nil {
		return s, err
	}
	s.Names = slices.Clone(s.Names)

	// Start recording which globs match. That includes the configuration's patterns within the selected globs.
	s.matched = map[string]bool{}
	for _, glob := range slices.Concat(s.included(), s.Exclude) {
		s.matched[glob] = false
	}
	for _, t := range r.Config.Tables {
		if s.covers(r.Config, t.Match) {
			s.matched[t.Match] = false
		}
	}

	seen := map[string]bool{}
	add := func(ident table.Identifier) {
		r.detectCaseSensitivity(ctx, ident, s.Exclude...)
		name := policyName(ident)
		matches := func(glob string) bool { return r.Config.Matches(glob, name) }
		s.recordMatches(matches)

		key := strings.Join(ident, "\x00")
		if !seen[key] && !slices.ContainsFunc(s.Exclude, matches) {
			s.Chosen = append(s.Chosen, ident)
		}
		seen[key] = true
	}

	// Add the named tables in the catalog's spelling, so that two spellings of one table count as duplicates.
	ForEachTable(catalog.ConcurrentLookups, s.Names, func(i int, typed table.Identifier) { s.Names[i] = r.lookUpName(ctx, typed) })
	for _, ident := range s.Names {
		add(ident)
	}

	// Add the tables that match a glob. Only the namespaces that could contain a match are listed.
	globs := s.included()
	var listed []table.Identifier
	if len(globs) > 0 {
		for ident, err := range r.Catalog.Walk(ctx, func(ns table.Identifier) bool {
			if !s.excludes(ns) {
				return canMatchWithin(globs, ns)
			}
			s.recordUnlisted(ns)
			return false
		}) {
			if err != nil && ident == nil {
				return s, fmt.Errorf("find tables: %w", err)
			}
			if err != nil {
				s.Failures = append(s.Failures, ListFailure{namespaceGlob(ident), err})
				s.recordUnlisted(ident)
				continue
			}
			listed = append(listed, ident)
			r.detectCaseSensitivity(ctx, ident, globs...)
			if s.covers(r.Config, policyName(ident)) {
				add(ident)
			}
		}
		r.Index.CoversAll = s.All
		if s.All && !s.hasUnlisted {
			r.Index.AddListing(listed)
		}
	}

	// A glob without a match is an error only if every namespace could be listed.
	for _, glob := range globs {
		switch {
		case len(s.Failures) > 0 || s.matched[glob]:
		case s.All:
			return s, outcome.Usagef("--all: the catalog has no tables; check catalog.uri and catalog.warehouse")
		default:
			return s, outcome.Usagef("TABLE %q matches no table", glob)
		}
	}
	if len(s.Chosen) == 0 && len(s.Failures) == 0 {
		return s, outcome.Usagef("--exclude leaves no table")
	}
	r.nearMisses = r.findNearMisses(ctx, s, slices.Concat(s.Names, listed))
	return s, r.rejectNamespacePatterns(ctx, s)
}

// rejectNamespacePatterns returns ErrUsage if an exclusion or an entry in the configuration's tables section names a
// namespace, such as "sales" instead of "sales.*". Such a pattern matches no table, so the tables that it was meant for
// would be maintained without it. Only the namespaces that contain a chosen table, at any depth, are checked.
func (r *Runner) rejectNamespacePatterns(ctx context.Context, s Selection) error {
	seen := map[string]bool{}
	for _, ident := range s.Chosen {
		for depth := 1; depth < len(ident); depth++ {
			name := policyName(ident[:depth])
			if seen[name] {
				continue
			}
			seen[name] = true

			if r.Config.DependsOnCase(name, s.Exclude) {
				r.Config.IgnoreCase = r.Catalog.IsCaseInsensitive(ctx, ident)
			}
			if err := r.rejectPatternsOf(ctx, ident[:depth], s.Exclude); err != nil {
				return err
			}
		}
	}
	return nil
}

// rejectPatternsOf returns ErrUsage if a pattern in exclude or in the configuration's tables section is the name of the
// namespace ns, and no table has that name. Patterns with wildcards are never rejected: a glob such as *_tmp may be
// meant for tables that come and go.
func (r *Runner) rejectPatternsOf(ctx context.Context, ns table.Identifier, exclude []string) error {
	isName := func(pattern string) bool { return !config.IsGlob(pattern) && r.Config.Matches(pattern, policyName(ns)) }
	var source, pattern string
	if i := slices.IndexFunc(exclude, isName); i >= 0 {
		source, pattern = "--exclude", exclude[i]
	}
	for _, entry := range r.Config.Tables {
		if isName(entry.Match) {
			source, pattern = entry.Origin.String(), entry.Match
		}
	}
	if pattern == "" {
		return nil
	}

	if parent := ns[:len(ns)-1]; len(parent) > 0 {
		for ident, err := range r.Catalog.ListTables(ctx, parent) {
			if err != nil && !errors.Is(err, icebergcatalog.ErrNoSuchNamespace) {
				return fmt.Errorf("%s: check whether %s is a table as well as a namespace: %w", source, pattern, err)
			}
			if r.Config.Matches(pattern, policyName(ident)) {
				return nil
			}
		}
	}
	return outcome.Usagef("%s: %w", source, config.NamespacePatternError(pattern))
}

// included returns the globs that select tables, as opposed to those that exclude them. For --all, that is "*".
func (s Selection) included() []string {
	if s.All {
		return []string{"*"}
	}
	return s.Globs
}

// covers reports whether --all or one of the command's globs matches name. It ignores exclusions. name is the name of a
// table, or a pattern from the configuration, which is then treated as a plain name.
func (s Selection) covers(cfg *config.Config, name string) bool {
	return slices.ContainsFunc(s.included(), func(glob string) bool { return cfg.Matches(glob, name) })
}

// recordMatches records each glob for which matches returns true as matched, so that the glob is not reported as
// matching no table.
func (s Selection) recordMatches(matches func(glob string) bool) {
	for glob := range s.matched {
		s.matched[glob] = s.matched[glob] || matches(glob)
	}
}

// recordUnlisted notes that the tables of ns are unknown, because ns is excluded or cannot be listed. Every glob that
// could match a table in ns then counts as matched.
func (s *Selection) recordUnlisted(ns table.Identifier) {
	s.hasUnlisted = true
	s.recordMatches(func(glob string) bool { return canMatchWithin([]string{glob}, ns) })
}

// unmatchedEntries returns the entries in the configuration's tables section that match no table, and may be
// misspelled. It considers only the entries that fall within the command's globs, because other tables may not have
// been listed.
func (s Selection) unmatchedEntries(cfg *config.Config) (unmatched []config.TablePolicy) {
	for _, entry := range cfg.Tables {
		if s.covers(cfg, entry.Match) && !s.matched[entry.Match] {
			unmatched = append(unmatched, entry)
		}
	}
	return unmatched
}

// UnmatchedEntries lists the catalog and returns the entries in the configuration's tables section that match no table.
func (r *Runner) UnmatchedEntries(ctx context.Context) ([]config.TablePolicy, error) {
	all, err := r.Select(ctx, Tables{All: true})
	if err != nil {
		return nil, err
	}
	if ctx.Err() != nil {
		return nil, fmt.Errorf("find tables: %w", context.Cause(ctx))
	}
	return all.unmatchedEntries(r.Config), nil
}

// warnUnmatchedGlobs warns about exclusions and entries in the configuration's tables section that match no listed
// table, since they may be misspelled.
func (r *Runner) warnUnmatchedGlobs(sel Selection) {
	if r.QuietWarnings {
		return // The patterns that resemble a table get their warning from warnAboutResemblances.
	}
	for _, glob := range sel.Exclude {
		if !sel.matched[glob] && (sel.All || len(sel.Globs) > 0) {
			r.wasWarned(unmatchedPattern(glob))
			r.Log.Warn().Str("glob", glob).Msg("--exclude matches no table")
		}
	}
	for _, t := range sel.unmatchedEntries(r.Config) {
		r.wasWarned(unmatchedPattern(t.Match))
		r.Log.Warn().Str("glob", t.Match).Stringer("origin", t.Origin).Msg("a tables entry in the configuration matches no table")
	}
}

// Gone returns a function that reports whether the named table is known to have been dropped or excluded. The metrics
// use it to discard the values of such tables. A selected table is gone if its error says that it or its namespace does
// not exist. Any other table is gone if the command's globs match its name, unless its namespace could not be listed.
//
// outcomes has the error, or nil, of each table and each ListFailure of the selection, by name.
func (r *Runner) Gone(s Selection, outcomes map[string]error) func(name string) bool {
	return func(name string) bool {
		if err, selected := outcomes[name]; selected {
			return errors.Is(err, icebergcatalog.ErrNoSuchTable) || errors.Is(err, icebergcatalog.ErrNoSuchNamespace)
		}

		ident, err := tablename.Parse(name)
		if err != nil {
			return s.All
		}
		for depth := 1; depth < len(ident); depth++ {
			if outcomes[namespaceGlob(ident[:depth])] != nil {
				return false
			}
		}
		return s.covers(r.Config, policyName(ident))
	}
}

// namespaceGlob returns the glob that matches all tables of ns, such as "sales.*". Reports use it as the name of a
// namespace that could not be listed.
func namespaceGlob(ns table.Identifier) string { return tablename.String(ns) + ".*" }

// IsNamed reports whether a table was named explicitly rather than matched by a glob.
func (s Selection) IsNamed(ident table.Identifier) bool {
	return slices.ContainsFunc(s.Names, func(named table.Identifier) bool { return slices.Equal(named, ident) })
}

// excludes reports whether --exclude covers a whole namespace, including nested namespaces.
func (s Selection) excludes(ns table.Identifier) bool {
	return slices.ContainsFunc(s.Exclude, func(glob string) bool {
		return strings.HasSuffix(glob, "*") && !strings.HasSuffix(glob, `\*`) && config.MatchTable(glob, strings.Join(ns, ".")+".")
	})
}

// canMatchWithin reports whether any glob could match a table in ns or a nested namespace. It ignores case, because
// some catalogs do.
func canMatchWithin(globs []string, ns table.Identifier) bool {
	name := strings.ToLower(strings.Join(ns, ".")) + "."
	for _, glob := range globs {
		literal := strings.ToLower(glob)
		if i := strings.IndexAny(literal, config.GlobChars+`\"`); i >= 0 {
			literal = literal[:i]
		}
		if strings.HasPrefix(name, literal) || strings.HasPrefix(literal, name) {
			return true
		}
	}
	return false
}

// CanonicalName returns the table name as the catalog lists it, falling back to the name as typed.
// Two spellings of the same table would otherwise get separate claims and policies.
func (r *Runner) CanonicalName(ctx context.Context, typed table.Identifier) table.Identifier {
	ident := r.lookUpName(ctx, typed)
	r.detectCaseSensitivity(ctx, ident)
	return ident
}

// lookUpName returns the table name as the catalog lists it. If the lookup fails, it logs a warning and returns the
// name as typed. Unlike CanonicalName, it is safe for concurrent use.
func (r *Runner) lookUpName(ctx context.Context, typed table.Identifier) table.Identifier {
	ident, err := r.Catalog.CanonicalName(ctx, typed)
	if err != nil {
		r.Log.Warn().Err(err).Str("table", tablename.String(typed)).
			Msg("cannot resolve the table's canonical name; using the name as typed for its claim")
	}
	return ident
}

// detectCaseSensitivity makes globs and policies ignore the case of table names (Config.IgnoreCase) if the catalog
// does. It asks the catalog only if the answer matters: a pattern in the configuration or in extraGlobs must match
// ident except for case.
func (r *Runner) detectCaseSensitivity(ctx context.Context, ident table.Identifier, extraGlobs ...string) {
	if r.Config.DependsOnCase(policyName(ident), extraGlobs) {
		r.Config.IgnoreCase = r.Catalog.IsCaseInsensitive(ctx, ident)
	}
}
