package check

import (
	"regexp"
	"strings"

	"compactor/internal/tablename"
)

var plainIdentifier = regexp.MustCompile(`^[A-Za-z_]\w*$`)

// sparkName converts a table name to Spark SQL. Procedures parse their table argument the same way.
func sparkName(name string) string {
	parts := nameParts(name)
	for i, part := range parts {
		if !plainIdentifier.MatchString(part) {
			parts[i] = quoteIdentifier(part, "`")
		}
	}
	return strings.Join(parts, ".")
}

func nameParts(name string) []string {
	if parts, err := tablename.Parse(name); err == nil {
		return parts
	}
	return []string{name}
}

func quoteIdentifier(s, quote string) string {
	return quote + strings.ReplaceAll(s, quote, quote+quote) + quote
}
