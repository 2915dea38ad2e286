package tablename

import (
	"cmp"
	"slices"
	"strings"

	"github.com/xrash/smetrics"
)

// maxSimilarLength limits the length of compared names, because edit distance takes quadratic time.
const maxSimilarLength = 100

// Nearest returns the candidate that is most similar to name, or "" if none is a plausible match.
func Nearest(name string, candidates []string) string {
	if matches := Similar(name, candidates, 1); len(matches) > 0 {
		return matches[0]
	}
	return ""
}

// Similar returns up to limit candidates that are spelled like name, ignoring case. The closest
// match comes first.
func Similar(name string, candidates []string, limit int) []string {
	if len(name) > maxSimilarLength {
		return nil
	}

	distances := map[string]int{}
	for _, c := range candidates {
		d := smetrics.WagnerFischer(strings.ToLower(name), strings.ToLower(c), 1, 1, 1)
		if d < min(len(name)/3+2, max(len(name), len(c))*2/3+1) {
			distances[c] = d
		}
	}

	matches := slices.DeleteFunc(slices.Clone(candidates), func(c string) bool { _, ok := distances[c]; return !ok })
	slices.SortFunc(matches, func(a, b string) int { return cmp.Or(cmp.Compare(distances[a], distances[b]), cmp.Compare(a, b)) })
	return matches[:min(len(matches), limit)]
}
