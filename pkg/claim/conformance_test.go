package claim_test

import (
	"context"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

const (
	advisoryKeySQL  = "hashtextextended('iceberg:' || $1::text, 0)"
	coldFrontKeySQL = "hashtext('coldfront_iceberg:' || $1::text)::bigint"

	// lockedBySQL matches the pg_locks rows of an advisory lock in the current database.
	lockedBySQL = ` l.database = (SELECT oid FROM pg_database WHERE datname = current_database())
 AND l.locktype = 'advisory' AND l.objsubid = 1
 AND l.classid = ((k.h >> 32) & 4294967295)::oid AND l.objid = (k.h & 4294967295)::oid`
)

func TestConformance_Advisory(t *testing.T) {
	db := testenv.Postgres(t)
	runConformance(t, harness{
		Config: func(_ testing.TB, holder string) claim.Config {
			return claim.Config{Mode: claim.ModeAdvisory, DSN: db.DSN, Holder: holder}
		},
		Revoke:         func(tb testing.TB, c *claim.Claim) { terminateLockHolder(tb, db, advisoryKeySQL, c.Reference()) },
		QueueLength:    func(tb testing.TB, key claim.Key) int { return countLockers(tb, db, advisoryKeySQL, key.String()) },
		VerifyValidity: 30 * time.Second,
	})
}

func TestConformance_ColdFrontSingleNode(t *testing.T) {
	testenv.Integration(t)
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFront(t, db.DSN)
	runConformance(t, coldFrontHarness(db, documentedRole(t, db, fake)))
}

func TestConformance_ColdFrontMesh(t *testing.T) {
	testenv.Integration(t)
	db := testenv.Postgres(t)
	fake := claimtest.InstallColdFrontMesh(t, db.DSN)
	runConformance(t, coldFrontHarness(db, documentedRole(t, db, fake)))
	for _, table := range []string{"exclusion", "canceled", "timeout", "lost", "revoked", "parent", "order", "unreleased"} {
		ref := keyOf(table).ColdFront("")
		eventually(t, "no claim left on "+ref, func() bool { return len(fake.Claims(t, ref)) == 0 })
	}
}

func coldFrontHarness(db *testenv.Database, dsn string) harness {
	return harness{
		Config: func(_ testing.TB, holder string) claim.Config {
			return claim.Config{Mode: claim.ModeColdFront, DSN: dsn, Holder: holder}
		},
		Revoke: func(tb testing.TB, c *claim.Claim) { terminateLockHolder(tb, db, coldFrontKeySQL, c.Reference()) },
		QueueLength: func(tb testing.TB, key claim.Key) int {
			return countLockers(tb, db, coldFrontKeySQL, key.ColdFront(""))
		},
		VerifyValidity: 30 * time.Second,
	}
}

func TestConformance_File(t *testing.T) {
	dir := t.TempDir()
	runConformance(t, harness{
		Config: func(_ testing.TB, holder string) claim.Config {
			return claim.Config{Mode: claim.ModeFile, Dir: dir, Holder: holder, Timing: claim.Timing{Probe: 50 * time.Millisecond}}
		},
		Revoke:                revokeFileLock(dir),
		VerifyValidity:        time.Minute,
		OrdersFirstWaiterOnly: true,
	})
}

func TestConformance_None(t *testing.T) {
	runConformance(t, harness{
		Config: func(_ testing.TB, holder string) claim.Config {
			return claim.Config{Mode: claim.ModeNone, Holder: holder, Logger: zerolog.Nop()}
		},
		VerifyValidity: time.Minute,
		NoExclusion:    true,
	})
}

// terminateLockHolder ends the server process that holds a lock.
func terminateLockHolder(tb testing.TB, db *testenv.Database, keySQL, ref string) {
	tb.Helper()
	query := "SELECT pg_terminate_backend(l.pid) FROM (SELECT " + keySQL + " AS h) AS k JOIN pg_locks l ON l.granted AND" + lockedBySQL
	var done bool
	require.NoError(tb, queryRow(tb, db, query, ref).Scan(&done))
	require.True(tb, done)
}

// countLockers counts the sessions that hold or wait for a lock.
func countLockers(tb testing.TB, db *testenv.Database, keySQL, ref string) int {
	tb.Helper()
	query := "SELECT count(*)::int FROM (SELECT " + keySQL + " AS h) AS k JOIN pg_locks l ON" + lockedBySQL
	var n int
	require.NoError(tb, queryRow(tb, db, query, ref).Scan(&n))
	return n
}

// queryRow runs a query as superuser in a new session.
func queryRow(tb testing.TB, db *testenv.Database, query string, args ...any) pgx.Row {
	tb.Helper()
	conn, err := pgx.Connect(context.Background(), db.DSN)
	require.NoError(tb, err)
	return closingRow{conn.QueryRow(context.Background(), query, args...), conn}
}

// closingRow closes its session after Scan.
type closingRow struct {
	pgx.Row
	conn *pgx.Conn
}

func (r closingRow) Scan(dest ...any) error {
	defer r.conn.Close(context.Background()) //nolint:errcheck // The session is not used again.
	return r.Row.Scan(dest...)
}
