package main

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// testMesh is a bakery mesh whose nodes are databases on one PostgreSQL server.
type testMesh []*testenv.Database

func newMesh(t *testing.T) testMesh {
	t.Helper()
	return newMeshWithWindow(t, 0)
}

func newMeshWithWindow(t *testing.T, window time.Duration) testMesh {
	t.Helper()
	server := testenv.NewPostgres(t, testenv.PostgresOptions{Major: 18})
	var nodes testMesh
	plan := bakery.Plan{Window: window}
	for i := range 3 {
		db := server.Database(t)
		nodes = append(nodes, db)
		plan.Nodes = append(plan.Nodes, bakery.Node{Name: fmt.Sprintf("n%d", i+1), DSN: db.DSN})
	}

	_, err := bakery.Install(context.Background(), plan)
	require.NoError(t, err)
	t.Cleanup(func() {
		for _, n := range plan.Nodes {
			require.NoError(t, bakery.Uninstall(context.Background(), n, true))
		}
	})
	return nodes
}

// newFixture returns a fixture that acquires its claims on the first node of the mesh.
func (m testMesh) newFixture(t *testing.T) *fixture {
	t.Helper()
	f := newFixture(t)
	f.mode = claim.ModeBakery
	f.writeConfig(string(f.mode), "")
	f.useNode(m[0])
	return f
}

// useNode makes both compactor and the test acquire their claims on db.
func (f *fixture) useNode(db *testenv.Database) {
	f.db = db
	f.env["COMPACTOR_CLAIM_POSTGRES"] = db.DSN
}

// awaitClaimReleased waits until a writer on another node can acquire the table's claim.
func (m testMesh) awaitClaimReleased(f *fixture) {
	f.t.Helper()
	held, err := f.openClaimerOn(m[1]).Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{Timeout: 2 * time.Minute})
	require.NoError(f.t, err)
	require.NoError(f.t, held.Release(context.Background()))
}

// awaitClaims waits until compactor's node has n claims on the table. It counts held claims if
// entered is true, and waiting claims otherwise.
func (f *fixture) awaitClaims(n int, entered bool) {
	f.t.Helper()
	conn := f.db.Conn(f.t)
	require.Eventually(f.t, func() bool {
		var found int
		err := conn.QueryRow(context.Background(), `SELECT count(*) FROM bakery.claims
			WHERE table_name = $1 AND node = (SELECT node FROM bakery.self) AND (entered_at IS NOT NULL) = $2`, f.claimKey().String(), entered).Scan(&found)
		return err == nil && found == n
	}, time.Minute, 20*time.Millisecond)
}

// A run that loses its claim during the rewrite does not commit, and other nodes can acquire the
// claim afterward.
func TestBakery_ClaimLost(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	m := newMesh(t)
	t.Run("session failures", func(t *testing.T) {
		for name, call := range map[string]string{
			"backend terminated":           "pg_terminate_backend(pid)",
			"claim deleted by an operator": "bakery.release_force(ticket)",
		} {
			t.Run(name, func(t *testing.T) {
				f := m.newFixture(t)
				p := f.pauseInRewrite(false)
				f.awaitClaims(1, true)

				m[0].Exec(t, fmt.Sprintf("SELECT %s FROM bakery.claims WHERE table_name = '%s'", call, f.claimKey()))
				require.Equal(t, 11, p.wait(2*time.Minute), p.stderr)
				m.awaitClaimReleased(f)
				p.resume()
				p.requireUnchanged()

				require.Equal(t, 0, f.compact().code, "the next run must succeed")
				require.Equal(t, p.rows, tabletest.Rows(t, f.load()))
			})
		}
	})

	t.Run("network partition", func(t *testing.T) { newMeshWithWindow(t, 4*time.Second).testNetworkPartition(t) })
}

// testNetworkPartition stops replication to and from compactor's node. The claim is lost after half
// of the mesh's window.
func (m testMesh) testNetworkPartition(t *testing.T) {
	f := m.newFixture(t)
	p := f.pauseInRewrite(false)
	f.awaitClaims(1, true)

	alterSubscriptions := func(clause string) {
		for node, peers := range map[int][]int{0: {2, 3}, 1: {1}, 2: {1}} {
			for _, peer := range peers {
				m[node].Exec(t, fmt.Sprintf("ALTER SUBSCRIPTION bakery_main_%d_from_%d %s", node+1, peer, clause))
			}
		}
	}

	alterSubscriptions("DISABLE")
	require.Equal(t, 11, p.wait(2*time.Minute), p.stderr)
	require.Contains(t, p.stderr.String(), "out of contact with a majority")

	alterSubscriptions("ENABLE")
	m.awaitClaimReleased(f)
	p.resume()
	p.requireUnchanged()
}

// A commit made while compactor waits for a holder on another node does not cause a conflict,
// because the table is loaded after the claim is acquired.
func TestBakery_CommitWhileQueued(t *testing.T) {
	t.Parallel()
	m := newMesh(t)
	f := m.newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 20, 2)
	held, err := f.openClaimerOn(m[1]).Acquire(context.Background(), f.claimKey(), claim.AcquireOptions{})
	require.NoError(t, err)

	p := f.start(f.compactArgs()...)
	f.awaitClaims(1, false)
	appended := tabletest.Append(t, f.load(), `[{"id":1000,"s":"while queued"}]`)
	require.NoError(t, held.Release(context.Background()))

	r := p.result(time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, 21, r.step(t).Rewritten.FilesIn)
	after := f.load()
	require.Equal(t, appended.CurrentSnapshot().SnapshotID, *after.CurrentSnapshot().ParentSnapshotID, "the append must be the parent of the compaction")
	require.Len(t, tabletest.Rows(t, after), 41)
	require.Equal(t, 1, f.commitCount())
}
