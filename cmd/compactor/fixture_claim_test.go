package main

import (
	"context"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

func (f *fixture) realm() string { return "test" }

func (f *fixture) claimKey() claim.Key {
	return claim.Key{Realm: f.realm(), Namespace: f.ident[:1], Table: f.ident[1]}
}

func (f *fixture) openClaimer() claim.Claimer {
	f.t.Helper()
	return f.openClaimerOn(f.db)
}

// openClaimerOn is like openClaimer but connects to the given node of a mesh.
func (f *fixture) openClaimerOn(db *testenv.Database) claim.Claimer {
	f.t.Helper()
	claimer, err := claim.Open(context.Background(), claim.Config{Mode: f.mode, DSN: db.DSN, Holder: "writer@test"})
	require.NoError(f.t, err)
	f.t.Cleanup(func() { require.NoError(f.t, claimer.Close()) })
	return claimer
}

// isClaimFree reports whether another writer can acquire the table's claim within two seconds.
func (f *fixture) isClaimFree() bool {
	f.t.Helper()
	claimer := f.openClaimer()
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()

	c, err := claimer.Acquire(ctx, f.claimKey(), claim.AcquireOptions{Timeout: 2 * time.Second})
	if err != nil {
		return false
	}
	require.NoError(f.t, c.Release(context.Background()))
	return true
}

// waitQueued waits until a session is blocked on an advisory lock in the fixture's database.
func (f *fixture) waitQueued() {
	f.t.Helper()
	conn := f.db.Conn(f.t)
	require.Eventually(f.t, func() bool {
		var n int
		err := conn.QueryRow(context.Background(), `SELECT count(*) FROM pg_locks l JOIN pg_database d ON d.oid = l.database
			WHERE l.locktype = 'advisory' AND NOT l.granted AND d.datname = current_database()`).Scan(&n)
		return err == nil && n > 0
	}, 30*time.Second, 50*time.Millisecond)
}
