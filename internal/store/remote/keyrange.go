package remote

import (
	"cmp"
	"slices"
)

// samplePages is how many pages of a range are listed before it is split. It is also the intended size
// of the new ranges. Each range wastes part of its last page, so smaller ranges cost more requests.
const samplePages = 4

// keyRange is the part of a listing with after < key <= upTo. The zero value contains every key.
type keyRange struct {
	after string
	upTo  string // empty: no upper bound
	token string // continuation token; if set, it is sent instead of after

	// The keys from sampleStart to after are already listed. They indicate how dense the range is.
	sampleStart  string
	sampledPages int
}

func (r *keyRange) endsBefore(key string) bool { return r.upTo != "" && r.upTo < key }

// advance removes a page of keys from the start of r.
func (r *keyRange) advance(page []string) {
	r.after = page[len(page)-1]
	r.sampleStart = cmp.Or(r.sampleStart, page[0])
	r.sampledPages++
}

// split divides r into adjacent ranges, given its latest page. The boundaries are guesses. A bad guess
// costs a request, but the result always covers exactly the keys of r.
func (r *keyRange) split(page []string) []keyRange {
	if r.sampledPages < samplePages {
		return []keyRange{*r}
	}

	var ranges []keyRange
	rest := *r
	for _, boundary := range guessBoundaries(r.sampleStart, r.after, page) {
		if isInside := rest.after < boundary && (r.upTo == "" || boundary < r.upTo); isInside {
			ranges = append(ranges, keyRange{after: rest.after, upTo: boundary})
			rest.after = boundary
			rest.token = ""
		}
	}

	// The last range keeps the sample. After one page, it is split again at a shorter prefix.
	return append(ranges, rest)
}

// guessBoundaries continues the step from first to last at the first character in which they differ.
// For "p=103/a" and "p=131/b", it returns "p=16", "p=19" and "p=1~", which follows the common prefix.
func guessBoundaries(first, last string, page []string) []string {
	at := 0
	for at < min(len(first), len(last)) && first[at] == last[at] {
		at++
	}

	var boundaries []string
	if at < min(len(first), len(last)) {
		alphabet := alphabetAt(page, at)
		from, _ := slices.BinarySearch(alphabet, first[at])
		to, _ := slices.BinarySearch(alphabet, last[at])
		step := max(1, to-from)
		for i := to + step; i < len(alphabet); i += step {
			boundaries = append(boundaries, last[:at]+string(alphabet[i:i+1]))
		}
	}
	return append(boundaries, last[:at]+"~")
}

// alphabetAt returns the sorted characters of the words that start at an offset of the keys. That
// distinguishes binary hashes, decimal numbers and hexadecimal UUIDs.
func alphabetAt(keys []string, offset int) []byte {
	var seen ['z' + 1]bool
	for _, key := range keys {
		for i := offset; i < len(key) && isAlphanumeric(key[i]); i++ {
			seen[key[i]] = true
		}
	}

	usesAllDigits := slices.Contains(seen['2':'9'+1], true)
	var alphabet []byte
	for c := byte('0'); c <= 'z'; c++ {
		if seen[c] || (usesAllDigits && c <= '9') {
			alphabet = append(alphabet, c)
		}
	}
	return alphabet
}

func isAlphanumeric(c byte) bool {
	return ('0' <= c && c <= '9') || ('A' <= c && c <= 'Z') || ('a' <= c && c <= 'z')
}
