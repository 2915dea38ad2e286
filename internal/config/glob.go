package config

import (
	"path"
	"slices"
	"strings"
)

// MatchTable reports whether glob matches namespace.table. The syntax is that of path.Match, except
// that * and ? also match slashes. Text in double quotes is literal, and a doubled quote inside it
// matches one quote. A malformed glob matches nothing.
func MatchTable(glob, table string) bool {
	noSlash := func(s string) string { return strings.ReplaceAll(s, "/", "\x00") }
	ok, err := path.Match(noSlash(toPathPattern(glob)), noSlash(table))
	return ok && err == nil
}

// Matches is like MatchTable but ignores case if c.IgnoreCase is set.
func (c *Config) Matches(glob, table string) bool {
	return MatchTable(glob, table) || c.IgnoreCase && matchIgnoreCase(glob, table)
}

// DependsOnCase reports whether ignoring case would make another table entry, or another of
// extraGlobs, match the table.
func (c *Config) DependsOnCase(table string, extraGlobs []string) bool {
	dependsOnCase := func(glob string) bool { return !c.Matches(glob, table) && matchIgnoreCase(glob, table) }
	return slices.ContainsFunc(extraGlobs, dependsOnCase) || slices.ContainsFunc(c.Tables, func(t TablePolicy) bool { return dependsOnCase(t.Match) })
}

func matchIgnoreCase(glob, table string) bool {
	return MatchTable(strings.ToLower(glob), strings.ToLower(table))
}

// CheckGlob returns an error if glob is malformed.
func CheckGlob(glob string) error {
	_, err := path.Match(toPathPattern(glob), "")
	return err //nolint:wrapcheck // The caller names the glob.
}

// toPathPattern converts a glob's quoted text to path.Match escapes.
func toPathPattern(glob string) string {
	var b strings.Builder
	quoted := false
	for i := 0; i < len(glob); i++ {
		switch c := glob[i]; {
		case c == '"' && quoted && strings.HasPrefix(glob[i+1:], `"`):
			b.WriteByte(c)
			i++
		case c == '"':
			quoted = !quoted
		case quoted && strings.IndexByte(`*?[\`, c) >= 0:
			b.WriteString(`\` + string(c))
		default:
			b.WriteByte(c)
		}
	}
	return b.String()
}

// GlobChars make a name a glob when they appear outside double quotes.
const GlobChars = `*?[`
