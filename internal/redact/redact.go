// Package redact removes credentials from URLs in errors, logs and reports.
//
// It matches the syntax of URLs instead of known secret values. A password such as "postgres" also
// occurs in harmless output, where replacing it would corrupt a report and reveal the password.
package redact

import (
	"io"
	"regexp"
	"strings"
)

// Placeholder replaces a secret.
const Placeholder = "REDACTED"

// These patterns stop at quotes and backslashes, so that redacted JSON stays valid.
var (
	urlPassword = regexp.MustCompile(`(://[^\s/:"\\]*:)[^\s/"\\]+@`)
	httpUser    = regexp.MustCompile(`(?i)(https?://)[^\s/:"\\]+@([^\s/@"\\]*(?:[\s/"\\]|$))`)
	httpQuery   = regexp.MustCompile(`(?i)https?://[^\s?"\\]*\?(?:[^\s"\\]|\\u0026)*[^\s"\\:,;.)]`)
	queryValue  = regexp.MustCompile(`=[^&#\\]+`)
)

// These patterns apply to a string that is a single address.
var (
	userInfo = regexp.MustCompile(`(?s)^([\w+.:-]+://)[^/].*@|^[^/:]+:[^/]*@`)
	// mistypedUserInfo matches credentials after a scheme that is not followed by exactly "://".
	mistypedUserInfo = regexp.MustCompile(`(?is)^(?:[\w+:;-]+/+[^/:@]+|(?:jdbc:)?postgres[\w+]*:[^/:]+):.*@`)
	// passwordAsPort matches a PostgreSQL URL that lacks the @ after its password.
	passwordAsPort  = regexp.MustCompile(`(?i)^((?:jdbc:)?postgres[\w+]*:/+[^/:@\[?]+:)\d*[^\d/,?;@][^@]*$`)
	parameters      = regexp.MustCompile(`(?s)(://[^/][^?;#]*[?;#]).+`)
	keywordPassword = regexp.MustCompile(`(?is)((?:password|pwd)\s*=).+`)
)

// String redacts the password of every URL in text, and the query values of HTTP URLs. An HTTP user
// name without a password is treated as a token.
func String(text string) string {
	if !strings.Contains(text, "://") {
		return text
	}
	if strings.Contains(text, "@") {
		text = urlPassword.ReplaceAllString(text, "${1}"+Placeholder+"@")
		text = httpUser.ReplaceAllString(text, "${1}"+Placeholder+"@${2}")
	}
	if strings.Contains(text, "?") {
		text = httpQuery.ReplaceAllStringFunc(text, func(address string) string {
			base, query, _ := strings.Cut(address, "?")
			return base + "?" + queryValue.ReplaceAllString(query, "="+Placeholder)
		})
	}
	return text
}

// Address redacts a single URL or connection string. Unlike String, it handles malformed addresses,
// such as a password with an unescaped slash or space.
func Address(address string) string {
	address = keywordPassword.ReplaceAllString(address, "${1}"+Placeholder)
	address = userInfo.ReplaceAllString(address, "${1}"+Placeholder+"@")
	address = mistypedUserInfo.ReplaceAllString(address, Placeholder+"@")
	address = passwordAsPort.ReplaceAllString(address, "${1}"+Placeholder)
	return parameters.ReplaceAllString(address, "${1}"+Placeholder)
}

// Error redacts err's message with String, and each of addresses in it with Address. The result wraps
// err, or is err itself if there is nothing to redact.
func Error(err error, addresses ...string) error {
	if err == nil {
		return nil
	}

	message := err.Error()
	for _, address := range addresses {
		message = strings.ReplaceAll(message, address, Address(address))
	}
	message = String(message)
	if message == err.Error() {
		return err
	}
	return &redactedError{message: message, cause: err}
}

type redactedError struct {
	message string
	cause   error
}

func (e *redactedError) Error() string { return e.message }
func (e *redactedError) Unwrap() error { return e.cause }

// Writer returns a writer that applies String to each write. A URL must not span two writes.
func Writer(w io.Writer) io.Writer { return writer{w} }

type writer struct{ next io.Writer }

func (w writer) Write(p []byte) (int, error) {
	if _, err := io.WriteString(w.next, String(string(p))); err != nil {
		return 0, err //nolint:wrapcheck // The caller knows what it was writing.
	}
	return len(p), nil
}
