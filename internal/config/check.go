package config

import (
	"errors"
	"fmt"
	"net/url"
	"reflect"
	"regexp"
	"slices"
	"strings"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/textfmt"
)

func (k *key) check(ptr any) error {
	if n, ok := asNumber(ptr); ok {
		return k.checkRange(n, formatValue(ptr))
	}
	if dsn, ok := ptr.(*DSN); ok && k.validate == nil {
		return checkDSN(*dsn)
	}

	value := reflect.ValueOf(ptr).Elem()
	if value.Kind() != reflect.String {
		return nil
	}
	raw := value.String() // Reflection bypasses redaction.
	switch {
	case strings.ContainsFunc(raw, func(r rune) bool { return (r < ' ' && r != '\t') || r == 0x7f }):
		return errors.New("contains a control character, such as a line break")
	case raw == "":
		return nil
	case k.unsupported[raw] != "":
		return fmt.Errorf("%s is not supported: %s", raw, k.unsupported[raw])
	case len(k.enum) > 0 && !slices.Contains(k.enum, raw):
		return fmt.Errorf("%q is not one of %s%s", raw, strings.Join(k.enum, ", "), didYouMean("", raw, k.enum))
	}

	if k.validate == nil {
		return nil
	}
	return k.validate(raw)
}

func (k *key) checkRange(n float64, formatted string) error {
	low, hasLow := k.parseBound(k.low)
	high, hasHigh := k.parseBound(k.high)
	inRange := (!hasLow || n >= low) && (!hasHigh || n <= high)
	allowedZero := n == 0 && k.zeroDoc != ""
	if inRange || allowedZero {
		return nil
	}

	msg := fmt.Sprintf("%s is out of range: %s to %s", formatted, k.low, k.high)
	if k.zeroDoc != "" {
		msg += ", or 0 (" + k.zeroDoc + ")"
	}
	if k.lowReason != "" && n < low {
		msg += "; " + k.lowReason
	}
	return errors.New(msg)
}

// parseBound parses a range bound and reports whether it is set.
func (k *key) parseBound(raw string) (float64, bool) {
	ptr := k.newValue()
	if raw == "" || parseInto(ptr, raw) != nil {
		return 0, false
	}
	return asNumber(ptr)
}

// checkTokenURL is like checkURL but allows a query string.
func checkTokenURL(raw string) error {
	before, _, _ := strings.Cut(raw, "?")
	return checkURL(before)
}

func checkRealm(raw string) error {
	if strings.Contains(raw, `"`) {
		return errors.New("must not contain a double quote, which delimits the namespace in a lock key")
	}
	return nil
}

// checkDSN returns an error if dsn cannot be parsed.
func checkDSN(dsn DSN) error {
	switch {
	case dsn.String() != redacted:
		return nil
	case isPostgresURL(dsn.Reveal()):
		return errors.New("is not a URL: characters such as @ / # % in a password must be escaped, @ as %40")
	default:
		return errors.New("is neither a postgres:// URL nor keywords such as host=db dbname=lake user=compactor")
	}
}

// checkBookmarkKeys rejects a list in another syntax, or with a summary key that compactor's snapshots must not repeat.
func checkBookmarkKeys(raw string) error {
	for _, key := range textfmt.SplitList(raw) {
		if strings.ContainsAny(key, " \t;\"'[]") {
			return fmt.Errorf("%q does not look like a summary key; separate keys with commas, without quotes or brackets", key)
		}
		if err := bookmark.CheckRepeatable(key); err != nil {
			return err
		}
	}
	return nil
}

// locationStart matches the start of a URI or of an absolute path.
var locationStart = regexp.MustCompile(`^\s*(\w+://|file:/|/)`)

// ParseLocations splits a comma-separated list. Each element must be a URI or an absolute path, so a comma that
// precedes other text is part of a location.
func ParseLocations(raw string) (locations []string, _ error) {
	for part := range strings.SplitSeq(raw, ",") {
		switch {
		case strings.TrimSpace(part) == "":
		case locationStart.MatchString(part):
			locations = append(locations, part)
		case len(locations) > 0:
			locations[len(locations)-1] += "," + part
		default:
			return nil, fmt.Errorf("%q is not a location such as s3://bucket/prefix", part)
		}
	}
	for i := range locations {
		locations[i] = strings.TrimSpace(locations[i])
	}
	return locations, nil
}

var sparkRemote = regexp.MustCompile(`^sc://[^/;?#@]+(/(;[^;=]+=[^;]*)*)?$`)

func checkSparkRemote(raw string) error {
	if !sparkRemote.MatchString(raw) {
		return errors.New("must be a URL such as sc://host:15002 or sc://host:15002/;use_ssl=true")
	}
	return nil
}

// checkURL requires an HTTP or HTTPS URL with a host and no part that could contain a secret.
func checkURL(raw string) error {
	u, err := url.Parse(raw)
	formatted := URL(raw).String()
	if strings.Contains(raw, "@") {
		formatted = redacted
	}

	switch {
	case err != nil:
		return fmt.Errorf("%s is not a URL such as https://host:8181/path", formatted)
	case u.Scheme != "http" && u.Scheme != "https":
		return fmt.Errorf("%s must start with http:// or https://", formatted)
	case u.Hostname() == "":
		return fmt.Errorf("%s has no host", formatted)
	case u.User != nil:
		return errors.New("must not contain a user or a password")
	case u.RawQuery != "" || u.Fragment != "":
		return errors.New("must not contain a query or a fragment")
	}
	return nil
}
