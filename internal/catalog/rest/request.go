package rest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"regexp"
	"slices"
	"strings"

	icecat "github.com/apache/iceberg-go/catalog"
	"github.com/apache/iceberg-go/table"
)

// escapeIdentifier prepares a table identifier for iceberg-go. Its REST client escapes the namespace
// but not the table name, so "a%20b" would otherwise address the table "a b".
//
// The client also reports a table in a namespace such as "in/out" as missing, without asking the catalog. Such a level
// is replaced with a placeholder, which fixRequest resolves.
func escapeIdentifier(ident table.Identifier) table.Identifier {
	escaped := slices.Clone(ident)
	for i, level := range ident {
		switch {
		case i == len(ident)-1:
			escaped[i] = escapeSegment(level)
		case icecat.ValidateTableIdentifier(table.Identifier{level, "t"}) != nil || strings.Contains(level, placeholderMark):
			escaped[i] = placeholderMark + hex.EncodeToString([]byte(level)) + placeholderMark
		}
	}
	return escaped
}

// placeholderMark encloses a namespace level in hexadecimal. Unicode reserves the character for internal use.
const placeholderMark = "\uFFFF"

// placeholder matches such a level in an escaped path.
var placeholder = regexp.MustCompile(url.PathEscape(placeholderMark) + "([0-9a-f]*)" + url.PathEscape(placeholderMark))

// resolvePlaceholders replaces the placeholders in the namespace of an escaped path with the escaped levels.
func resolvePlaceholders(path string) string {
	end := strings.LastIndexByte(path, '/') + 1
	return placeholder.ReplaceAllStringFunc(path[:end], func(match string) string {
		level, _ := hex.DecodeString(placeholder.FindStringSubmatch(match)[1]) // escapeIdentifier has encoded it.
		return escapeSegment(string(level))
	}) + path[end:]
}

// escapeSegment escapes name as one segment of a URL path.
func escapeSegment(name string) string {
	if name == "." || name == ".." { // Path cleaning would remove these.
		return strings.ReplaceAll(name, ".", "%2E")
	}
	return url.PathEscape(name)
}

// errSignedName is returned if fixRequest would have to modify a request that is already signed.
var errSignedName = errors.New("a table whose name has to be escaped in a URL cannot be committed to with SigV4")

// errSignedNamespace is the same for any request whose path has a placeholder.
var errSignedNamespace = errors.New("the name of the table's namespace is not supported with SigV4")

// fixRequest returns a copy of req that works around incompatibilities between iceberg-go and servers:
//
//   - The path may have placeholders; see escapeIdentifier.
//   - Java servers decode a plus sign in a path as a space.
//   - Lakekeeper rejects null in place of an empty list.
//   - The body of a commit contains the escaped identifier. ident replaces it, unless it is nil.
func fixRequest(req *http.Request, ident table.Identifier) (*http.Request, error) {
	req = req.Clone(req.Context())
	req.URL.RawPath = strings.ReplaceAll(resolvePlaceholders(req.URL.EscapedPath()), "+", "%2B")
	req.URL.Path, _ = url.PathUnescape(req.URL.RawPath) // It was just escaped.
	if req.Method != http.MethodPost || req.Body == nil {
		return req, nil
	}

	return req, editBody(req, func(body []byte) ([]byte, error) {
		// These patterns cannot match inside a JSON string, where the quotes would be escaped.
		for _, list := range []string{`"requirements":`, `"updates":`} {
			body = bytes.Replace(body, []byte(list+"null"), []byte(list+"[]"), 1)
		}
		if ident == nil {
			return body, nil
		}
		last := len(ident) - 1
		return setMembers(body, map[string]any{"identifier": map[string]any{"namespace": ident[:last], "name": ident[last]}})
	})
}

type overwriteKey struct{}

// withOverwrite returns a context whose registration replaces the existing table called name. iceberg-go has no such option.
func withOverwrite(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, overwriteKey{}, name)
}

// addOverwrite returns req, or in the context of withOverwrite a copy that has the field overwrite and the unescaped
// name. A signature of that copy is invalid until delegationPolicy.apply has signed it again.
func addOverwrite(req *http.Request) (*http.Request, error) {
	name, isSet := req.Context().Value(overwriteKey{}).(string)
	if !isSet || req.Body == nil {
		return req, nil
	}
	req = req.Clone(req.Context())
	return req, editBody(req, func(body []byte) ([]byte, error) {
		return setMembers(body, map[string]any{"name": name, "overwrite": true})
	})
}

// payloadHashHeader has the SHA-256 hash of the body of a request that is signed with SigV4.
const payloadHashHeader = "X-Amz-Content-Sha256"

// editBody replaces the body of req with the result of edit.
func editBody(req *http.Request, edit func([]byte) ([]byte, error)) error {
	body, err := io.ReadAll(req.Body)
	if err = errors.Join(err, req.Body.Close()); err == nil {
		body, err = edit(body)
	}
	if err != nil {
		return fmt.Errorf("edit request: %w", err)
	}

	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.ContentLength = int64(len(body))
	if req.Header.Get(payloadHashHeader) != "" {
		req.Header.Set(payloadHashHeader, fmt.Sprintf("%x", sha256.Sum256(body)))
	}
	return nil
}

// setMembers adds members to a JSON object, or replaces them.
//
//nolint:wrapcheck // The caller adds context.
func setMembers(object []byte, members map[string]any) ([]byte, error) {
	var all map[string]json.RawMessage
	if err := json.Unmarshal(object, &all); err != nil {
		return nil, err
	}
	for name, value := range members {
		all[name], _ = json.Marshal(value) // Encoding strings and booleans cannot fail.
	}
	return json.Marshal(all)
}
