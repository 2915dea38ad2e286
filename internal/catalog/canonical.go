package catalog

import (
	"net/url"
	"path/filepath"
	"strings"
)

// CanonicalURI returns the same string for equivalent spellings of a catalog's URI. Relative paths
// start at dir. The result is only for comparison and may contain secrets.
func CanonicalURI(uri, dir string) string {
	switch parsed := parseSQLURI(uri); parsed.scheme {
	case "", "file", "sqlite":
		path, err := parsed.sqlitePath()
		if err != nil {
			return uri
		}
		if !filepath.IsAbs(path) {
			path = filepath.Join(dir, path)
		}
		if target, err := filepath.EvalSymlinks(path); err == nil {
			return target
		}
		return filepath.Clean(path)
	case "postgres", "postgresql":
		if address, err := parsed.postgresURL(nil); err == nil {
			uri = address
		}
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
