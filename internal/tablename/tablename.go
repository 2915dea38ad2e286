// Package tablename formats and parses table and namespace names in command-line syntax. Catalogs
// may allow almost any character in a name.
package tablename

import (
	"errors"
	"slices"
	"strings"
)

// specialChars are literal only inside double quotes: the separator, the quote and glob characters.
const specialChars = `."*?[\`

// String joins the parts of a name with dots. It quotes ambiguous parts, so that Parse(String(parts))
// returns parts. Control characters are the exception: they are escaped to keep the name on one line,
// and such a name does not round-trip.
func String(parts []string) string {
	out := make([]string, len(parts))
	for i, p := range parts {
		out[i] = quoteIfNeeded(p)
	}
	return strings.Join(out, ".")
}

func quoteIfNeeded(part string) string {
	escaped := Escape(part)
	if part != "" && escaped == part && !strings.ContainsAny(part, specialChars) {
		return part
	}
	return `"` + strings.ReplaceAll(escaped, `"`, `""`) + `"`
}

// Errors returned by Parse.
var (
	errControlCharacter = errors.New("contains a control character")
	errUnclosedQuote    = errors.New("a double quote is not closed")
	errEmpty            = errors.New("an empty name is not allowed; write namespace.table")
)

// Parse splits a name at its dots. A part that contains a dot must be in double quotes. Inside
// quotes, "" stands for a literal quote.
func Parse(arg string) ([]string, error) {
	var parts []string
	var part strings.Builder
	inQuotes, wasQuoted := false, false
	for i := 0; i < len(arg); i++ {
		switch ch := arg[i]; {
		case inQuotes && ch == '"' && i+1 < len(arg) && arg[i+1] == '"':
			part.WriteByte('"')
			i++
		case ch == '"' && (inQuotes || (part.Len() == 0 && !wasQuoted)):
			inQuotes = !inQuotes
			wasQuoted = true
		case ch < ' ' || ch == 0x7f:
			return nil, errControlCharacter
		case ch == '.' && !inQuotes:
			parts = append(parts, part.String())
			part.Reset()
			wasQuoted = false
		default:
			part.WriteByte(ch)
		}
	}
	parts = append(parts, part.String())

	if inQuotes {
		return nil, errUnclosedQuote
	}
	if slices.Contains(parts, "") {
		return nil, errEmpty
	}
	return parts, nil
}

// Of is like String for the identifier of a table.
func Of(tbl interface{ Identifier() []string }) string { return String(tbl.Identifier()) }
