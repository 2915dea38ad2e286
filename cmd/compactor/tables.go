package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/urfave/cli/v2"

	"compactor/internal/catalog"
	"compactor/internal/config"
	"compactor/internal/iceberg/tablename"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// globChars make a TABLE argument a glob when they appear outside double quotes.
const globChars = `*?[`

var errNoTable = errors.New("no TABLE given; name it as namespace.table")

func parseTableArgs(c *cli.Context) ([]table.Identifier, error) {
	if !c.Args().Present() {
		return nil, outcome.Mark(outcome.ErrUsage, errNoTable)
	}
	var out []table.Identifier
	for _, arg := range c.Args().Slice() {
		ident, err := parseSingleTable(arg)
		if err != nil {
			return nil, err
		}
		out = append(out, ident)
	}
	return out, nil
}

func parseTable(arg string) ([]string, error) {
	parts, err := splitTable(arg)
	if err != nil {
		return nil, err
	}
	if len(parts) < 2 {
		return nil, outcome.Usagef("TABLE %q has no namespace; write namespace.table", arg)
	}
	return parts, nil
}

// parseSingleTable is like parseTable but rejects globs.
func parseSingleTable(arg string) ([]string, error) {
	if isGlob(arg) {
		return nil, outcome.Usagef("TABLE %q is a glob, which this command does not accept; use namespace.table, and double-quote names that contain *, ? or [", arg)
	}
	return parseTable(arg)
}

func splitTable(arg string) ([]string, error) {
	parts, err := tablename.Parse(arg)
	if err != nil {
		return nil, outcome.Usagef("TABLE %q: %w", arg, err)
	}
	return parts, nil
}

// tableArgsUsage is the ArgsUsage of commands that accept multiple tables.
const tableArgsUsage = "TABLE..."

const tablesCategory = "Tables:"

func selectionFlags() []cli.Flag {
	return []cli.Flag{
		&cli.BoolFlag{Name: "all", Usage: "select every table in the catalog", Category: tablesCategory},
		&cli.StringSliceFlag{Name: "exclude", Usage: "skip tables that match `GLOB`; may be repeated", Category: tablesCategory},
	}
}

// maxDeletesFlag returns the flag that limits how many files a run deletes.
func maxDeletesFlag() cli.Flag {
	return &cli.IntFlag{Name: "max-deletes", Usage: "delete at most `N` files across all tables; the next run continues", DefaultText: "no limit", Category: tablesCategory}
}

// selection holds the command-line arguments that select tables.
type selection struct {
	idents  []table.Identifier // tables named explicitly
	globs   []string
	all     bool
	exclude []string
	// matched records, for each glob, whether it matched a listed table or could match a table in
	// an excluded namespace. Callers may add globs to track before calling resolve.
	matched map[string]bool
}

// selectTables parses the table arguments without contacting the catalog.
func selectTables(c *cli.Context) (selection, error) {
	s := selection{all: boolFlag(c, "all"), matched: map[string]bool{}}
	for _, arg := range c.StringSlice("exclude") {
		glob, err := parseGlob(arg)
		if err != nil {
			return s, outcome.Usagef("--exclude: %w", err)
		}
		s.exclude, s.matched[glob] = append(s.exclude, glob), false
	}

	args := c.Args().Slice()
	switch {
	case s.all && len(args) > 0:
		return s, outcome.Usagef("--all cannot be combined with a table name; remove %q or --all", args[0])
	case !s.all && len(args) == 0:
		return s, outcome.Usagef("%w, or use a glob or --all", errNoTable)
	}

	for _, arg := range args {
		if !isGlob(arg) {
			ident, err := parseTable(arg)
			if err != nil {
				return s, err
			}
			s.idents = append(s.idents, ident)
			continue
		}
		glob, err := parseGlob(arg)
		if err != nil {
			return s, err
		}
		s.globs = append(s.globs, glob)
	}
	return s, nil
}

// isGlob reports whether arg contains a glob character outside double quotes.
func isGlob(arg string) bool {
	for i, part := range strings.Split(arg, `"`) {
		if i%2 == 0 && strings.ContainsAny(part, globChars) {
			return true
		}
	}
	return false
}

// parseGlob validates a glob that matches namespace.table.
func parseGlob(arg string) (string, error) {
	if _, err := splitTable(arg); err != nil {
		return "", err
	}
	if err := config.CheckGlob(arg); err != nil {
		return "", outcome.Usagef("TABLE %q is not a glob: %w", arg, err)
	}
	return arg, nil
}

// listFailure records a namespace that could not be listed.
type listFailure struct {
	name string
	err  error
}

// resolve expands globs and --all, and removes duplicate and excluded tables. It does not check
// that explicitly named tables exist. Namespaces that cannot be listed are returned as failures.
func (s selection) resolve(ctx context.Context, sess *session) (chosen []table.Identifier, failures []listFailure, err error) {
	seen := map[string]bool{}
	add := func(ident table.Identifier) {
		sess.detectCaseSensitivity(ctx, ident, s.exclude...)
		name := strings.Join(ident, ".")
		s.recordMatches(func(glob string) bool { return sess.cfg.Matches(glob, name) })
		switch key := strings.Join(ident, "\x00"); {
		case seen[key]:
		case slices.ContainsFunc(s.exclude, func(glob string) bool { return sess.cfg.Matches(glob, name) }):
			seen[key] = true
		default:
			seen[key] = true
			chosen = append(chosen, ident)
		}
	}

	forEachTable(catalog.ConcurrentLookups, s.idents, func(i int, typed table.Identifier) { s.idents[i] = sess.lookUpName(ctx, typed) })
	for _, ident := range s.idents {
		add(ident)
	}

	globs := s.globs
	if s.all {
		globs = []string{"*"}
	}
	for _, glob := range globs {
		s.matched[glob] = false
	}
	if len(globs) > 0 {
		for ident, err := range sess.catalog.Walk(ctx, func(ns table.Identifier) bool {
			if !s.excludes(ns) {
				return canMatchWithin(globs, ns)
			}
			s.recordMatches(func(glob string) bool { return canMatchWithin([]string{glob}, ns) })
			return false
		}) {
			if err != nil && ident == nil {
				return nil, nil, fmt.Errorf("find tables: %w", err)
			}
			if err != nil {
				failures = append(failures, listFailure{tablename.String(ident) + ".*", err})
				continue
			}
			sess.detectCaseSensitivity(ctx, ident, globs...)
			if slices.ContainsFunc(globs, func(glob string) bool { return sess.cfg.Matches(glob, strings.Join(ident, ".")) }) {
				add(ident)
			}
		}
	}

	// A glob without a match is an error only if every namespace could be listed.
	for _, glob := range globs {
		switch {
		case len(failures) > 0 || s.matched[glob]:
		case s.all:
			return nil, nil, outcome.Usagef("--all: the catalog has no tables; check catalog.uri and catalog.warehouse")
		default:
			return nil, nil, outcome.Usagef("TABLE %q matches no table", glob)
		}
	}
	if len(chosen) == 0 && len(failures) == 0 {
		return nil, nil, outcome.Usagef("--exclude leaves no table")
	}
	return chosen, failures, nil
}

// recordMatches marks the globs for which matches returns true.
func (s selection) recordMatches(matches func(glob string) bool) {
	for glob := range s.matched {
		s.matched[glob] = s.matched[glob] || matches(glob)
	}
}

// warnUnmatchedGlobs warns about globs that match no listed table, since they may be misspelled.
func (s *session) warnUnmatchedGlobs(sel selection) {
	for _, glob := range sel.exclude {
		if !sel.matched[glob] && (sel.all || len(sel.globs) > 0) {
			s.log.Warn().Str("glob", glob).Msg("--exclude matches no table")
		}
	}
	for _, t := range s.cfg.Tables {
		if !sel.matched[t.Match] && sel.all {
			s.log.Warn().Str("glob", t.Match).Stringer("origin", t.Origin).Msg("a tables entry in the configuration matches no table")
		}
	}
}

// isNamed reports whether a table was named explicitly rather than matched by a glob.
func (s selection) isNamed(ident table.Identifier) bool {
	return slices.ContainsFunc(s.idents, func(named table.Identifier) bool { return slices.Equal(named, ident) })
}

// excludes reports whether --exclude covers a whole namespace, including nested namespaces.
func (s selection) excludes(ns table.Identifier) bool {
	return slices.ContainsFunc(s.exclude, func(glob string) bool {
		return strings.HasSuffix(glob, "*") && !strings.HasSuffix(glob, `\*`) && config.MatchTable(glob, strings.Join(ns, ".")+".")
	})
}

// canMatchWithin reports whether any glob could match a table in ns or a nested namespace. It ignores
// case, as the catalog may.
func canMatchWithin(globs []string, ns table.Identifier) bool {
	name := strings.ToLower(strings.Join(ns, ".")) + "."
	for _, glob := range globs {
		literal := strings.ToLower(glob)
		if i := strings.IndexAny(literal, globChars+`\"`); i >= 0 {
			literal = literal[:i]
		}
		if strings.HasPrefix(name, literal) || strings.HasPrefix(literal, name) {
			return true
		}
	}
	return false
}

// report returns the report entry and the error for the namespace.
func (f listFailure) report(ctx context.Context) (result.Table, error) {
	err := outcome.WithCancelCause(ctx, fmt.Errorf("list tables: %w", f.err))
	out := result.Table{Table: f.name, Steps: []result.Step{}, Error: err.Error()}
	out.Close(err)
	return out, err
}

// allNamespaces is the Walk filter that visits the whole catalog.
func allNamespaces(table.Identifier) bool { return true }
