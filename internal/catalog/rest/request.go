package rest

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"
)

// escapeIdentifier prepares a table identifier for iceberg-go. Its REST client escapes the namespace
// but not the table name, so "a%20b" would otherwise address the table "a b".
func escapeIdentifier(ident table.Identifier) table.Identifier {
	if len(ident) == 0 {
		return ident
	}
	last := len(ident) - 1
	return append(slices.Clone(ident[:last]), escapeSegment(ident[last]))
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

// fixRequest returns a copy of req that works around incompatibilities between iceberg-go and servers:
//
//   - Java servers decode a plus sign in a path as a space.
//   - Lakekeeper rejects null in place of an empty list.
//   - The body of a commit contains the URL-escaped table name. A nonempty name replaces it.
func fixRequest(req *http.Request, name string) (*http.Request, error) {
	req = req.Clone(req.Context())
	req.URL.RawPath = strings.ReplaceAll(req.URL.EscapedPath(), "+", "%2B")
	if req.Method != http.MethodPost || req.Body == nil {
		return req, nil
	}

	body, err := io.ReadAll(req.Body)
	if err = errors.Join(err, req.Body.Close()); err != nil {
		return nil, fmt.Errorf("read request: %w", err)
	}

	// These patterns cannot match inside a JSON string, where the quotes would be escaped.
	for _, list := range []string{`"requirements":`, `"updates":`} {
		body = bytes.Replace(body, []byte(list+"null"), []byte(list+"[]"), 1)
	}
	if name != "" {
		if body, err = setTableName(body, name); err != nil {
			return nil, fmt.Errorf("set table name in commit request: %w", err)
		}
	}

	req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(body)), nil }
	req.Body = io.NopCloser(bytes.NewReader(body))
	req.ContentLength = int64(len(body))
	return req, nil
}

func setTableName(body []byte, name string) ([]byte, error) {
	var commit map[string]json.RawMessage
	var ident struct {
		Namespace json.RawMessage `json:"namespace"`
		Name      string          `json:"name"`
	}
	if err := errors.Join(json.Unmarshal(body, &commit), json.Unmarshal(commit["identifier"], &ident)); err != nil {
		return nil, err
	}

	ident.Name = name
	commit["identifier"], _ = json.Marshal(ident) // Encoding decoded JSON cannot fail.
	return json.Marshal(commit)                   //nolint:wrapcheck // The caller adds context.
}
