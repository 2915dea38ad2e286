//go:build coldfront

package claim_test

import (
	"crypto/rand"
	"fmt"
	"net/url"
	"os"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// This runs the signal tests against existing nodes with the real ColdFront extension. It creates no
// database objects and signals only its own processes. It claims random table names, so it cannot
// block a real writer.
func TestSignals_ColdFrontNodes(t *testing.T) {
	nodes := coldFrontNodes(t)
	h := singleServerHarness(claim.ModeColdFront, nodes[0])
	h.tablePrefix = "compactor_test_" + strings.ToLower(rand.Text()[:8]) + "_"
	for i, peer := range nodes[1:] {
		cfg := configFor(claim.ModeColdFront, peer)
		h.successors = append(h.successors, cfg)
		h.blockers[fmt.Sprintf("node %d", i+2)] = claimBlocker(cfg)
	}

	h.countRemainingClaims = func(t *testing.T, key claim.Key) (rows int) {
		for _, db := range nodes {
			var n int
			require.NoError(t, queryRow(t, db, "SELECT count(*)::int FROM coldfront.claims WHERE iceberg_table = $1", key.ColdFront("")).Scan(&n))
			rows += n
		}
		return rows
	}
	testSignals(t, h)
}

// coldFrontNodes returns the nodes in COLDFRONT_DSNS. The test's proxy needs URLs with a port.
func coldFrontNodes(t *testing.T) (nodes []*testenv.Database) {
	t.Helper()
	const format = "postgres://USER:PASSWORD@HOST:PORT/DATABASE"
	for i, dsn := range strings.Fields(os.Getenv("COLDFRONT_DSNS")) {
		if u, err := url.Parse(dsn); err != nil || u.Port() == "" {
			t.Fatalf("entry %d of COLDFRONT_DSNS is invalid: use %s", i+1, format) // The error may contain the password.
		}
		nodes = append(nodes, &testenv.Database{DSN: dsn})
	}
	require.NotEmpty(t, nodes, "set COLDFRONT_DSNS to one %s per node, separated by spaces", format)
	return nodes
}
