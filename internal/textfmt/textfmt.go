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

// unbreakable matches a result of ShellQuote with any punctuation after it, or else a word.
var unbreakable = regexp.MustCompile(`'[^']*'(?:\\''[^']*')*\S*|\S+`)

// Wrap breaks s at spaces into lines of at most width characters, keeping existing line breaks.
// Longer words and quoted shell words stay whole so that they can be copied.
// If width is not positive, s is unchanged.
func Wrap(s string, width int) []string {
	if width <= 0 {
		return []string{s}
	}

	var lines []string
	for paragraph := range strings.SplitSeq(s, "\n") {
		line := ""
		for _, word := range unbreakable.FindAllString(paragraph, -1) {
			switch {
			case line == "":
				line = word
			case utf8.RuneCountInString(line)+1+utf8.RuneCountInString(word) > width:
				lines = append(lines, line)
				line = word
			default:
				line += " " + word
			}
		}
		lines = append(lines, line)
	}
	return lines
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
func JoinTruncated(list []string) string {
	const limit = 20
	if len(list) <= limit {
		return strings.Join(list, ", ")
	}
	return fmt.Sprintf("%s and %d more", strings.Join(list[:limit], ", "), len(list)-limit)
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
