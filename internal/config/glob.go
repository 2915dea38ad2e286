package config

import (
	"errors"
	"fmt"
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
	return MatchTable(glob, table) || (c.IgnoreCase && matchIgnoreCase(glob, table))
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

// IsGlob reports whether pattern contains a glob character outside double quotes.
func IsGlob(pattern string) bool {
	for i, part := range strings.Split(pattern, `"`) {
		if i%2 == 0 && strings.ContainsAny(part, GlobChars) {
			return true
		}
	}
	return false
}

// ErrNamespacePattern means that a pattern names a namespace. It would leave the namespace's tables
// without the policy or the exclusion that was meant for them.
var ErrNamespacePattern = errors.New("names a namespace, not a table")

// NamespacePatternError returns an ErrNamespacePattern that suggests the correct pattern.
func NamespacePatternError(pattern string) error {
	return fmt.Errorf("%s %w; write %s.* for its tables, or namespace.table", pattern, ErrNamespacePattern, strings.TrimSuffix(pattern, "."))
}

// CheckGlob returns an error if pattern is malformed, or if it lacks a namespace or a table, like
// "sales" and "sales.eu.". Only the catalog knows whether "sales.eu" is a table.
func CheckGlob(pattern string) error {
	if _, err := path.Match(toPathPattern(pattern), ""); err != nil {
		return fmt.Errorf("%q is not a glob: %w", pattern, err)
	}
	if pattern != "" && !IsGlob(pattern) && !strings.Contains(pattern, ".") {
		return fmt.Errorf("%[1]s matches no table, because it has only one name; write NAMESPACE.%[1]s for a table, or %[1]s.* for a namespace", pattern)
	}
	if strings.HasSuffix(pattern, ".") {
		return NamespacePatternError(pattern)
	}
	return nil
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
