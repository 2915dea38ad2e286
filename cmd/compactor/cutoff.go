package main

import (
	"errors"
	"regexp"
	"strings"
	"time"

	"github.com/urfave/cli/v2"

	"compactor/cmd/compactor/internal/cmdline"
	"compactor/internal/outcome"
)

// olderThanFlag takes a duration or a timestamp.
const olderThanFlag = "older-than"

var yearPrefix = regexp.MustCompile(`^\d{4}-`)

// looksLikeTimestamp reports whether value starts like a date. No valid duration does.
func looksLikeTimestamp(value string) bool { return yearPrefix.MatchString(value) }

// cutoffFlag returns the timestamp in --older-than, or the zero time if the flag is unset or holds a
// duration.
func cutoffFlag(c *cli.Context, now time.Time) (time.Time, error) {
	value, _ := cmdline.String(c, olderThanFlag)
	if !looksLikeTimestamp(value) {
		return time.Time{}, nil
	}

	cutoff, err := parseCutoff(value, now)
	if err != nil {
		return time.Time{}, outcome.Usagef("--%s %q: %w", olderThanFlag, value, err)
	}
	return cutoff, nil
}

// parseCutoff parses a date, or an RFC 3339 or SQL timestamp. The default time zone is UTC.
func parseCutoff(value string, now time.Time) (time.Time, error) {
	value = strings.Replace(value, " ", "T", 1)
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04:05", "2006-01-02T15:04", time.DateOnly} {
		cutoff, err := time.Parse(layout, value)
		if err != nil {
			continue
		}

		// A future cutoff is probably a typo, and would select everything.
		if cutoff.After(now) {
			return time.Time{}, errors.New("timestamp is in the future; the default time zone is UTC")
		}
		if cutoff.Unix() < 0 {
			return time.Time{}, errors.New("timestamp is before 1970")
		}
		return cutoff, nil
	}
	return time.Time{}, errors.New("invalid timestamp; use a format such as 2026-12-01 or 2026-12-01T08:00:00Z")
}
