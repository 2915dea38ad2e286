// Package textfmt formats counts, splits lists, quotes shell words and wraps text for terminal output.
package textfmt

import (
	"fmt"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/dustin/go-humanize"
	"github.com/dustin/go-humanize/english"
)

// Count formats n followed by the singular or plural of noun, as in "1 file" and "1,200 files".
func Count[N int | int64](n N, noun string) string {
	return humanize.Comma(int64(n)) + " " + Noun(n, noun)
}

// CountIrregular is like Count for a phrase whose plural is given, as in "2 files have".
func CountIrregular(n int, singular, plural string) string {
	return english.Plural(n, singular, plural)
}

// Noun returns the form of noun that follows the count n.
func Noun[N int | int64](n N, noun string) string { return english.PluralWord(int(n), noun, "") }

// These patterns match what Wrap keeps on one line, each with the punctuation around it.
const (
	quotedWord = `'[^']*'(?:\\''[^']*')*` // a result of ShellQuote
	// A command ends with the first comma, semicolon or parenthesis that is not quoted.
	commandLine  = `\(?compactor (?:check|claim|compact|expire|orphans|repair|restore|run|ttl)(?: (?:\$?` + quotedWord + `|[^\s,;()']+))+`
	sizeWithUnit = `\(?[\d.]+ (?:[KMGTP]i)?B\b`
)

var unbreakable = regexp.MustCompile(`(?:` + commandLine + `|` + sizeWithUnit + `|` + quotedWord + `)\S*|\S+`)

// Wrap breaks s at spaces into lines of at most width characters, each of which is a part of s.
// Longer words, sizes, quoted shell words and commands stay whole, so that they can be read and copied.
// If width is not positive, s is unchanged.
func Wrap(s string, width int) (lines []string) {
	if width <= 0 {
		return []string{s}
	}
	words := unbreakable.FindAllStringIndex(s, -1)
	if len(words) == 0 {
		return []string{s}
	}

	start, end := words[0][0], words[0][1]
	for _, word := range words[1:] {
		if utf8.RuneCountInString(s[start:word[1]]) > width {
			lines = append(lines, s[start:end])
			start = word[0]
		}
		end = word[1]
	}
	return append(lines, s[start:end])
}

// Bytes formats a size in binary units, as in "1.5 MiB".
func Bytes(n int64) string { return humanize.IBytes(uint64(max(n, 0))) }

var plainWord = regexp.MustCompile(`^[\w./-]+$`)

// ShellQuote makes an untrusted name safe to paste into a shell.
func ShellQuote(s string) string {
	if plainWord.MatchString(s) {
		return s
	}
	return "'" + strings.ReplaceAll(s, "'", `'\''`) + "'"
}

// JoinTruncated joins the first items of list with commas and counts the rest.
func JoinTruncated(list []string) string { return JoinFirst(20, list) }

// JoinFirst is like JoinTruncated, with a limit for the items that it joins.
func JoinFirst(limit int, list []string) string {
	if len(list) <= limit {
		return strings.Join(list, ", ")
	}
	return fmt.Sprintf("%s and %s more", strings.Join(list[:limit], ", "), humanize.Comma(int64(len(list)-limit)))
}

// Numbers formats each number in decimal.
func Numbers(numbers []int64) []string {
	out := make([]string, len(numbers))
	for i, n := range numbers {
		out[i] = strconv.FormatInt(n, 10)
	}
	return out
}

// SplitList returns the nonempty elements of a comma-separated list, without surrounding spaces.
func SplitList(raw string) (elements []string) {
	for element := range strings.SplitSeq(raw, ",") {
		element = strings.TrimSpace(element)
		if element != "" {
			elements = append(elements, element)
		}
	}
	return elements
}

// Time formats t in UTC: as a date at midnight, and otherwise with the time of day.
func Time(t time.Time) string {
	t = t.UTC()
	if t.Equal(t.Truncate(24 * time.Hour)) {
		return t.Format(time.DateOnly)
	}
	return t.Format("2006-01-02 15:04 MST")
}

// ExactTime formats t in UTC, to the second. It is for commits and files, among which a reader may have to choose.
func ExactTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04:05 MST") }

// Age formats a duration in minutes, or in hours or days if it has at least two of those.
func Age(d time.Duration) string {
	const day = 24 * time.Hour
	switch {
	case d >= 2*day:
		return Count(int64(d/day), "day")
	case d >= 2*time.Hour:
		return Count(int64(d/time.Hour), "hour")
	case d >= time.Minute:
		return Count(int64(d/time.Minute), "minute")
	default:
		return "under a minute"
	}
}
