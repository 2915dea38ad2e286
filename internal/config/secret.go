package config

import (
	"fmt"
	"io"
	"maps"
	"net/url"
	"regexp"
	"slices"
	"strings"

	"compactor/internal/redact"
)

const (
	// redacted replaces a secret in output.
	redacted = "(redacted)"
	// urlRedacted replaces a secret inside a URL, where parentheses would be escaped.
	urlRedacted = "REDACTED"
)

// Secret is a string that is redacted in fmt, JSON and YAML output.
type Secret string

// Reveal returns the unredacted value.
func (s Secret) Reveal() string { return string(s) }

// String returns a placeholder, or "" if s is empty.
func (s Secret) String() string {
	if s == "" {
		return ""
	}
	return redacted
}

// Format prints the placeholder for every verb.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, s.String()) }

// MarshalText returns the placeholder.
func (s Secret) MarshalText() ([]byte, error) { return []byte(s.String()), nil }

// URL is a URL whose credentials and query values are redacted in output.
type URL string

// unescapedPassword matches a PostgreSQL URL whose password contains a character that ends a URL's host.
var unescapedPassword = regexp.MustCompile(`(?i)^(?:jdbc:)?postgres[\w+]*[:/]+[^/:]*:.*[?#].*@`)

// uriPassword matches a password in a URI's user information or parameters.
var uriPassword = regexp.MustCompile(`(?i)://[^/:@]*:.+@|password=`)

// passwordParameter matches the start of a password among a connection string's parameters.
var passwordParameter = regexp.MustCompile(`(?i)(?:password|pwd)\s*=`)

// String returns the URL with its credentials, query values and fragment redacted.
func (u URL) String() string {
	if unescapedPassword.MatchString(string(u)) {
		return redacted
	}

	raw, _, fragment := strings.Cut(string(u), "#")
	raw, query, _ := strings.Cut(raw, "?")
	out := redactURL(raw)
	if parsed, ok := parseURL(raw); ok && parsed.User != nil && !hasPassword(parsed) {
		parsed.User = url.User(urlRedacted)
		out = parsed.String()
	}
	if isConnectionString := !strings.Contains(out, "://") || strings.HasPrefix(out, "jdbc:"); isConnectionString || passwordParameter.MatchString(out) {
		out = redact.Address(out)
	}

	if query != "" {
		pairs := strings.Split(query, "&")
		for i, pair := range pairs {
			name, _, found := strings.Cut(pair, "=")
			pairs[i] = urlRedacted // A parameter without "=" may itself be a secret.
			if found {
				pairs[i] = name + "=" + urlRedacted
			}
		}
		out += "?" + strings.Join(pairs, "&")
	}
	if fragment {
		out += "#" + urlRedacted
	}
	return out
}

// Format prints the redacted URL for every verb.
func (u URL) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, u.String()) }

// MarshalText returns the redacted URL.
func (u URL) MarshalText() ([]byte, error) { return []byte(u.String()), nil }

// Properties are passed to the catalog unchanged. Values whose names suggest a secret are redacted
// in output.
type Properties map[string]string

// Reveal returns an unredacted copy of p.
func (p Properties) Reveal() map[string]string { return maps.Clone(map[string]string(p)) }

// String returns sorted name=value pairs with secrets redacted.
func (p Properties) String() string {
	parts := make([]string, 0, len(p))
	for _, name := range slices.Sorted(maps.Keys(p)) {
		value := p[name]
		if isSecretProperty(name) {
			value = Secret(value).String()
		}
		if strings.Contains(value, "://") || name == "s3.proxy-uri" {
			value = URL(value).String()
		}
		parts = append(parts, name+"="+value)
	}
	return strings.Join(parts, ", ")
}

// Format prints the redacted properties for every verb.
func (p Properties) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, p.String()) }

// MarshalText returns the redacted properties.
func (p Properties) MarshalText() ([]byte, error) { return []byte(p.String()), nil }

// DSN is a PostgreSQL or Spark Connect connection string. Its passwords are redacted in output.
type DSN string

// sqlAlchemyScheme matches a scheme that names a Python driver, such as postgresql+psycopg2.
var sqlAlchemyScheme = regexp.MustCompile(`^postgres(?:ql)?\+\w+://`)

// Reveal returns the connection string with its password and without a SQLAlchemy driver name.
func (d DSN) Reveal() string { return sqlAlchemyScheme.ReplaceAllString(string(d), "postgresql://") }

// keywordPair matches one name=value pair in libpq syntax, which allows spaces around "=",
// single-quoted values and backslash escapes.
var keywordPair = regexp.MustCompile(`(?s)^([a-z_]+)\s*=\s*('(?:[^'\\]|\\.)*'|(?:[^'\\\s]|\\.)(?:[^\\\s]|\\.)*|)\s*`)

// sparkParameter matches a ;name=value parameter of a Spark Connect URL.
var sparkParameter = regexp.MustCompile(`;[^;=]*=[^;]*`)

// String returns the connection string with passwords redacted. A string that cannot be parsed is
// redacted entirely.
func (d DSN) String() string {
	if isPostgresURL(d.Reveal()) {
		return redactURL(d.Reveal())
	}
	if strings.HasPrefix(string(d), "sc://") {
		return sparkParameter.ReplaceAllStringFunc(string(d), func(parameter string) string {
			if name, _, _ := strings.Cut(parameter, "="); isSecretName(name) {
				return name + "=" + urlRedacted
			}
			return parameter
		})
	}

	var parts []string
	for rest := strings.TrimSpace(string(d)); rest != ""; {
		pair := keywordPair.FindStringSubmatch(rest)
		if pair == nil {
			return redacted
		}
		rest = rest[len(pair[0]):]
		name, value := pair[1], pair[2]

		// dbname may itself be a connection string.
		inner := strings.Trim(strings.ReplaceAll(value, `\`, ""), "'")
		embedsPassword := strings.Contains(inner, "://") && mayContainPassword(inner)
		if isSecretName(name) || embedsPassword {
			value = urlRedacted
		}
		parts = append(parts, name+"="+value)
	}
	return strings.Join(parts, " ")
}

// HasPassword reports whether d contains a password. It returns true if d cannot be parsed.
func (d DSN) HasPassword() bool {
	formatted := d.String()
	return formatted == redacted || strings.Contains(formatted, urlRedacted)
}

// Format prints the redacted string for every verb.
func (d DSN) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, d.String()) }

// MarshalText returns the redacted string.
func (d DSN) MarshalText() ([]byte, error) { return []byte(d.String()), nil }

func isPostgresURL(dsn string) bool {
	return strings.HasPrefix(dsn, "postgres://") || strings.HasPrefix(dsn, "postgresql://")
}

// parseURL parses a URL and reports whether it can be redacted safely. That is not the case if its
// query is malformed, or if an @ after the host suggests an unescaped password.
func parseURL(raw string) (*url.URL, bool) {
	u, err := url.Parse(raw)
	if err != nil {
		return nil, false
	}
	if _, err := url.ParseQuery(u.RawQuery); err != nil {
		return nil, false
	}

	_, authority, _ := strings.Cut(raw, "://")
	end := strings.IndexAny(authority, "/?#")
	return u, end < 0 || !strings.Contains(authority[end:], "@")
}

// redactURL redacts the password and secret query values of a URL. Other strings are returned unchanged.
func redactURL(raw string) string {
	if !strings.Contains(raw, "://") {
		return raw
	}
	u, ok := parseURL(raw)
	switch {
	case !ok:
		return redacted
	case !hasPassword(u):
		return raw
	}

	if _, set := u.User.Password(); set {
		u.User = url.UserPassword(u.User.Username(), urlRedacted)
	}
	q := u.Query()
	for name := range q {
		if isSecretName(name) {
			q.Set(name, urlRedacted)
		}
	}
	u.RawQuery = q.Encode()
	return u.String()
}

// mayContainPassword reports whether a URL contains a password or cannot be parsed.
func mayContainPassword(raw string) bool {
	u, ok := parseURL(raw)
	return !ok || hasPassword(u)
}

// hasPassword reports whether u has a password in its user information or query.
func hasPassword(u *url.URL) bool {
	_, set := u.User.Password()
	for name := range u.Query() {
		set = set || isSecretName(name)
	}
	return set
}

// isSecretProperty reports whether the named property may hold a secret. All headers qualify,
// because a server can use any header for authentication.
func isSecretProperty(name string) bool {
	n := strings.ToLower(name)
	if n == "header.x-iceberg-access-delegation" {
		return false
	}
	return isSecretName(name) || strings.HasPrefix(n, "header.") || strings.Contains(n, ".header.")
}

// isSecretName reports whether a setting's name suggests a secret. It errs on the side of redacting.
func isSecretName(name string) bool {
	n := strings.NewReplacer("-", "", "_", "", ".", "").Replace(strings.ToLower(name))
	if slices.ContainsFunc([]string{"uri", "url", "expiresat", "expiresatms", "accesskeyid", "enabled"},
		func(end string) bool { return strings.HasSuffix(n, end) }) {
		return false
	}
	return slices.ContainsFunc([]string{"secret", "password", "passwd", "token", "credential", "accountkey", "accesskey",
		"sharedkey", "privatekey", "jsonkey", "connectionstring", "authorization", "apikey", "sas", "signature", "ssekey"},
		func(word string) bool { return strings.Contains(n, word) })
}
