package sql_test

import (
	"regexp"
	"testing"

	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

func TestConformance(t *testing.T) {
	for name, start := range map[string]func(*testing.T) catalogtest.Backend{
		"SQLite": func(t *testing.T) catalogtest.Backend {
			return catalogtest.Backend{Options: catalogtest.SQLOptions(t.TempDir()), Namespace: "n"}
		},
		"PostgreSQL V0": func(t *testing.T) catalogtest.Backend { return postgresBackend(t, testenv.JDBCCatalog(t, 0).DSN) },
		"PostgreSQL V1": func(t *testing.T) catalogtest.Backend { return postgresBackend(t, testenv.JDBCCatalog(t, 1).DSN) },
		"PostgreSQL repeatable read": func(t *testing.T) catalogtest.Backend {
			return postgresBackend(t, testenv.JDBCCatalog(t, 1).DSN+"&default_transaction_isolation=repeatable%20read")
		},
		"PgBouncer": func(t *testing.T) catalogtest.Backend {
			testenv.Integration(t)
			return postgresBackend(t, testenv.PgBouncer(t, testenv.JDBCCatalog(t, 1), "transaction"))
		},
	} {
		t.Run(name, func(t *testing.T) { catalogtest.RunConformance(t, start) })
	}
}

func postgresBackend(t *testing.T, dsn string) catalogtest.Backend {
	proxy, uri := testenv.ProxyDSN(t, dsn)
	return catalogtest.Backend{
		Options: postgresOptions(t, uri), Namespace: "n",
		LoseRequest:  func() { proxy.CutAt(t, regexp.MustCompile(testenv.SQLCommitRequest)) },
		LoseResponse: func() { proxy.CutAt(t, regexp.MustCompile(testenv.SQLCommitResponse)) },
	}
}
