package tablename

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Escape escapes the characters in s that are invisible or could control a terminal.
func Escape(s string) string {
	if utf8.ValidString(s) && strings.IndexFunc(s, needsEscape) < 0 {
		return s
	}

	var b strings.Builder
	for _, r := range s {
		if needsEscape(r) || r == utf8.RuneError {
			quoted := fmt.Sprintf("%+q", r)
			b.WriteString(quoted[1 : len(quoted)-1])
			continue
		}
		b.WriteRune(r)
	}
	return b.String()
}

func needsEscape(r rune) bool {
	return unicode.IsControl(r) || (!unicode.IsPrint(r) && r != utf8.RuneError)
}

// EscapeMultiline is like Escape, but preserves line breaks. Use it for multiline strings, such as errors
// that quote a catalog's response.
func EscapeMultiline(s string) string {
	lines := strings.Split(s, "\n")
	for i, line := range lines {
		lines[i] = Escape(line)
	}
	return strings.Join(lines, "\n")
}

// EscapeAndJoinLines is like EscapeMultiline, but joins the lines with semicolons.
func EscapeAndJoinLines(s string) string { return strings.ReplaceAll(EscapeMultiline(s), "\n", "; ") }
