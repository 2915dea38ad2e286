package config

import (
	"errors"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strings"
	"unicode"

	"compactor/internal/catalog"
	"compactor/internal/tablename"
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

// Reading is another way to understand a pattern.
type Reading struct {
	Glob string
	// OmitsCatalog is true if the pattern's first name was taken for that of the catalog.
	OmitsCatalog bool
}

// Matches reports whether the reading matches namespace.table, in any case.
func (r Reading) Matches(table string) bool { return matchIgnoreCase(r.Glob, table) }

// Patterns in the syntax of a shell or a regular expression, such as hr.{people,pay}, and of SQL Server, such as [hr].[pay].
var (
	alternatives = regexp.MustCompile(`^(.*)[{(]([^{}()]+)[})](.*)$`)
	bracketed    = regexp.MustCompile(`(^|\.)\[\w{2,}\](\.|$)`)
)

// Readings returns what the author of a pattern may have meant, who is used to a query engine or another tool. For
// example, the readings of lake.`hr`.% include hr.*.
func (c *Config) Readings(pattern string) (readings []Reading) {
	unquoted := strings.TrimSpace(strings.NewReplacer("`", "", "'", "").Replace(pattern))
	globs := []string{pattern, unquoted}
	if m := alternatives.FindStringSubmatch(unquoted); m != nil {
		for item := range strings.FieldsFuncSeq(m[2], func(r rune) bool { return strings.ContainsRune(",| ", r) }) {
			globs = append(globs, m[1]+item+m[3])
		}
	}
	if columns, isCut := strings.CutSuffix(unquoted, ".*"); isCut && strings.Contains(columns, ".") {
		globs = append(globs, columns)
	}
	if bracketed.MatchString(unquoted) {
		globs = append(globs, strings.NewReplacer("[", "", "]", "").Replace(unquoted))
	}
	otherSyntax := strings.NewReplacer(`\..*`, ".*", "..", ".", `\.`, ".", "%", "*", "/", ".", "^", "", "$", "")
	for _, item := range strings.FieldsFunc(unquoted, func(r rune) bool { return strings.ContainsRune(",;|", r) || unicode.IsSpace(r) }) {
		if item := otherSyntax.Replace(item); strings.Contains(item, ".") {
			globs = append(globs, item)
		}
	}

	for _, glob := range slices.Compact(globs) {
		readings = append(readings, Reading{Glob: glob})
		// Each engine has its own name for the catalog, so any name may precede namespace.table.
		first, rest, _ := strings.Cut(glob, ".")
		if strings.Contains(rest, ".") || c.isCatalogName(strings.Trim(first, `"`)) {
			readings = append(readings, Reading{Glob: rest, OmitsCatalog: true})
		}
	}
	return readings
}

// isCatalogName reports whether the configuration gives this name to the catalog or its warehouse. The name "default"
// does not count, because it is also a common namespace.
func (c *Config) isCatalogName(name string) bool {
	isOwn := strings.EqualFold(name, c.Catalog.Name) || strings.EqualFold(name, c.Catalog.Warehouse)
	return isOwn && name != "" && name != catalog.DefaultName
}

// LooksMisspelled reports whether pattern would match namespace.table without a typo in each of its names. A name with
// other digits or another last character is more likely the next of a series, such as events_2028 or tenant_b.
func LooksMisspelled(pattern, table string) bool {
	return matchIgnoreCase(respell(pattern, table), table)
}

// respell replaces each name in pattern that looks like a typo with the corresponding name of namespace.table.
func respell(pattern, table string) string {
	digits := func(s string) string {
		return strings.Join(strings.FieldsFunc(s, func(r rune) bool { return !unicode.IsDigit(r) }), "")
	}
	parts, names := strings.Split(pattern, "."), strings.Split(table, ".")
	for i := range min(len(parts), len(names)) {
		part, name := parts[i], names[i]
		isNext := digits(part) != digits(name) || (part != "" && len(part) == len(name) && part[:len(part)-1] == name[:len(name)-1])
		if !IsGlob(part) && !isNext && isTypoOf(part, name, 1) {
			parts[i] = name
		}
	}
	return strings.Join(parts, ".")
}

// CorrectTypo returns the pattern that matches namespace.table once a single slip in one of its names is corrected: two
// swapped letters, a missing letter or an extra letter. It returns "" if there is none. Another letter or another digit is
// no slip, because related tables differ in that way, as us_orders and uk_orders do.
func CorrectTypo(pattern, table string) string {
	parts, names := strings.Split(pattern, "."), strings.Split(table, ".")
	for i := range min(len(parts), len(names)) {
		part := correctName(parts[i], names[i])
		if part == "" {
			continue
		}
		corrected := strings.Join(slices.Concat(parts[:i], []string{part}, parts[i+1:]), ".")
		if matchIgnoreCase(corrected, table) {
			return corrected
		}
	}
	return ""
}

// correctName returns one part of a pattern without the slip that keeps it from matching name, or "". The part may end in
// an asterisk. Only swapped letters then count within the start of the name, because orders_* is no slip of order_items.
func correctName(part, name string) string {
	literal, isPrefix := strings.CutSuffix(part, "*")
	typed, meant := []rune(strings.ToLower(literal)), []rune(strings.ToLower(name))
	switch {
	case IsGlob(literal):
		return ""
	case isSlipOf(typed, meant):
		return name + part[len(literal):]
	case isPrefix && len(typed) < len(meant) && isSlipOf(typed, meant[:len(typed)]):
		return string([]rune(name)[:len(typed)]) + "*"
	}
	return ""
}

// isSlipOf reports whether two names differ in one letter that only one of them has, or in the order of two adjacent letters.
func isSlipOf(a, b []rune) bool {
	if len(a) > len(b) {
		a, b = b, a
	}
	i := 0
	for i < len(a) && a[i] == b[i] {
		i++
	}

	switch {
	case i == len(b) || !unicode.IsLetter(b[i]):
		return false
	case len(a) < len(b):
		return slices.Equal(a[i:], b[i+1:])
	}
	return i+1 < len(a) && unicode.IsLetter(a[i]) && a[i] == b[i+1] && a[i+1] == b[i] && slices.Equal(a[i+2:], b[i+2:])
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
	if pattern == "" || strings.HasPrefix(pattern, ".") { // Typical of a template with an unset variable.
		return fmt.Errorf("%q matches no table, because a name is empty; write namespace.table, or * for all tables", pattern)
	}
	if !IsGlob(pattern) && !strings.Contains(pattern, ".") {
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
		decoded, n := tablename.CutEscaped(glob[i:])
		switch c := glob[i]; {
		case n > 0 && !quoted && (i == 0 || glob[i-1] == '.'):
			b.WriteString(toPathPattern(`"` + strings.ReplaceAll(decoded, `"`, `""`) + `"`))
			i += n - 1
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
