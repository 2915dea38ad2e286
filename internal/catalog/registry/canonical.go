package registry

import (
	"net/url"
	"strings"

	"compactor/internal/catalog/sql"
)

// CanonicalURI returns the same string for equivalent spellings of a catalog's URI. Relative paths
// start at dir. The result is only for comparison and may contain secrets.
func CanonicalURI(uri, dir string) string {
	uri, isFile := sql.NormalizeURI(uri, dir)
	if isFile {
		return uri
	}

	u, err := url.Parse(strings.TrimRight(uri, "/"))
	if err != nil {
		return uri
	}
	defaultPorts := map[string]string{"http": ":80", "https": ":443", "postgres": ":5432"}
	u.Host = strings.TrimSuffix(strings.ToLower(u.Host), defaultPorts[u.Scheme])

	// The user stays, because it can select the schema.
	query := u.Query()
	query.Del("password")
	u.RawQuery = query.Encode()
	return u.String()
}
