package claim_test

import (
	"os"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// JIT compilation and starting parallel workers each take longer than a whole claim. The server
// logs every query plan, including those of functions and apply workers, to show neither is used.
func TestQueries_NoJITOrParallelPlans(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	server := testenv.NewPostgres(t, testenv.PostgresOptions{Settings: map[string]string{
		"shared_preload_libraries": "auto_explain", "auto_explain.log_min_duration": "0", "auto_explain.log_nested_statements": "on",
	}})
	dbs := bakeryMeshOn(t, server, 3)
	setWindow(t, participantWindow, dbs...)
	for mode, db := range map[claim.Mode]*testenv.Database{claim.ModeBakery: dbs[0], claim.ModeAdvisory: server.Database(t)} {
		held := acquire(t, open(t, configFor(mode, db)), "orders")
		waiter := open(t, configFor(mode, db))
		_, err := waiter.Acquire(t.Context(), keyOf("orders"), claim.AcquireOptions{Timeout: time.Second})
		require.ErrorIs(t, err, claim.ErrHeld)

		_, err = held.Verify(t.Context())
		require.NoError(t, err)
		require.NotNil(t, statusOf(t, waiter, "orders").Holder)
		require.NoError(t, held.Release(t.Context()))
	}

	sql := dbs[1].Conn(t)
	var ticket int64
	require.NoError(t, sql.QueryRow(t.Context(), `CALL bakery.acquire('lake"s"."plain"', 'SQL')`).Scan(&ticket))

	_, err := sql.Exec(t.Context(), `SELECT bakery.keep($1), bakery.release('lake"s"."plain"', $1)`, ticket)
	require.NoError(t, err)
	log, err := os.ReadFile(server.LogPath())
	require.NoError(t, err)
	require.Contains(t, string(log), "Function Scan on waiting", "plans are logged")
	require.Empty(t, regexp.MustCompile(`(?m)^\s+(JIT:|Workers Planned:).*`).FindAllString(string(log), -1))
}
