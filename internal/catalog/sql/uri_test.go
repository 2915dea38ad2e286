package sql

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestSQLURI_SQLitePath(t *testing.T) {
	for want, uris := range map[string][]string{
		"a/c.db": {"a/c.db", "sqlite:a/c.db", "sqlite:///a/c.db", "sqlite+pysqlite:///a/c.db?timeout=5", "jdbc:sqlite:a/c.db", "file:a/c.db"},
		"/a b/c.db": {
			"/a b/c.db", "sqlite:/a b/c.db", "sqlite:////a b/c.db", "sqlite:///file:/a%20b/c.db?uri=true", "file:///a%20b/c.db",
			"jdbc:sqlite:/a b/c.db", "jdbc:sqlite:///a b/c.db", "jdbc:sqlite:file:///a b/c.db?mode=rwc",
		},
		"": {"", "sqlite://", "sqlite:///:memory:", "jdbc:sqlite::memory:", "sqlite://host/c.db"},
	} {
		for _, uri := range uris {
			path, err := parseURI(uri).sqlitePath()
			require.Equal(t, want, path, uri)
			require.Equal(t, want == "", err != nil, "%s: %v", uri, err)
		}
	}
}

func TestSQLURI_PostgresURL(t *testing.T) {
	for uri, want := range map[string]string{
		"postgresql+psycopg2://u:p%40@h:1/d?keepalives=1":             "h:1/d?password=p%40&user=u",
		"postgres://u:a/b @#?%@h/d":                                   "h/d?password=a%2Fb%20%40%23%3F%25&user=u",
		"postgresql://u@/d?host=/run/pg":                              "/d?host=%2Frun%2Fpg&user=u",
		"jdbc:postgresql:d":                                           "localhost/d?user=property",
		"jdbc:postgresql://h:1/d?user=u@x&password=p;&tcpKeepAlive=1": "h:1/d?password=p%3B&user=u%40x",
		"jdbc:postgresql://h/d?ssl=true&currentSchema=s":              "h/d?search_path=s&sslmode=verify-full&user=property",
		"jdbc:postgresql://h/d?ssl":                                   "h/d?sslmode=verify-full&user=property",
		"jdbc:postgresql://h/d?ssl=true&sslmode=require":              "h/d?sslmode=require&user=property",
		"jdbc:postgresql://a,b/d?ssl=false&targetServerType=primary":  "a,b/d?target_session_attrs=read-write&user=property",
	} {
		got, err := parseURI(uri).postgresURL(map[string]string{"jdbc.user": "property"})
		require.NoError(t, err, uri)
		require.Equal(t, "postgres://"+want, got, uri)
	}
}
