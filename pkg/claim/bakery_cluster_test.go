package claim_test

import (
	"context"
	"fmt"
	"net/url"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/bakery"
)

// cluster is a mesh with one server per node and a proxy on every link.
type cluster struct {
	servers []*testenv.PostgresServer
	plan    bakery.Plan
	// links[to][from] carries replication from node from to node to.
	links [][]*testenv.TCPProxy
}

// newCluster starts n servers, installs a mesh on them, routes each subscription through its own
// proxy and enables tracing.
func newCluster(tb testing.TB, n, major int, window time.Duration) *cluster {
	tb.Helper()
	c := &cluster{plan: bakery.Plan{Window: window}}
	for i := range n {
		s := testenv.NewPostgres(tb, testenv.PostgresOptions{Major: major, Settings: map[string]string{"log_min_messages": "log"}})
		c.servers = append(c.servers, s)
		c.plan.Nodes = append(c.plan.Nodes, bakery.Node{Name: fmt.Sprintf("n%d", i+1), DSN: s.DSN("postgres")})
	}

	_, err := bakery.Install(tb.Context(), c.plan)
	require.NoError(tb, err)
	for to := range n {
		c.exec(tb, to, "UPDATE bakery.self SET tracing = true")
		c.links = append(c.links, make([]*testenv.TCPProxy, n))

		for from := range n {
			if to != from {
				c.links[to][from] = c.proxyLink(tb, to, from)
			}
		}
	}
	return c
}

// proxyLink routes the link from node from to node to through a new proxy.
func (c *cluster) proxyLink(tb testing.TB, to, from int) *testenv.TCPProxy {
	tb.Helper()
	dsn, err := url.Parse(c.plan.Nodes[from].DSN)
	require.NoError(tb, err)
	proxy := testenv.NewTCPProxy(tb, dsn.Host)
	dsn.Host = proxy.Addr
	c.exec(tb, to, fmt.Sprintf("ALTER SUBSCRIPTION bakery_main_%d_from_%d CONNECTION '%s'", to+1, from+1, dsn))
	return proxy
}

// dsns returns the connection strings of the nodes.
func (c *cluster) dsns() []string {
	var dsns []string
	for _, n := range c.plan.Nodes {
		dsns = append(dsns, n.DSN)
	}
	return dsns
}

// exec runs a statement on a node (zero-based), retrying in case the node is restarting.
func (c *cluster) exec(tb testing.TB, node int, sql string) {
	tb.Helper()
	var err error
	waitUntil(tb, livenessTimeout, sql, func() bool {
		err = c.tryExec(node, sql)
		return err == nil
	}, func() string { return fmt.Sprint(err) })
}

// tryExec runs a statement on a node once.
func (c *cluster) tryExec(node int, sql string) error {
	conn, err := pgx.Connect(context.Background(), c.plan.Nodes[node].DSN)
	if err != nil {
		return err
	}
	defer conn.Close(context.Background()) //nolint:errcheck // The session is not used again.
	_, err = conn.Exec(context.Background(), sql)
	return err
}

// queryStrings runs a query for one text column. It returns an error as a single row, so that
// callers can poll a node that is down, or where a paused process holds a lock that the query needs.
func (c *cluster) queryStrings(node int, sql string) []string {
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()

	conn, err := pgx.Connect(ctx, c.plan.Nodes[node].DSN)
	if err != nil {
		return []string{err.Error()}
	}
	defer conn.Close(ctx) //nolint:errcheck // The session is not used again.
	found, err := conn.Query(ctx, sql)
	if err != nil {
		return []string{err.Error()}
	}

	values, err := pgx.CollectRows(found, pgx.RowTo[string])
	if err != nil {
		return []string{err.Error()}
	}
	return values
}

// partition stalls the links between two nodes, in both directions.
func (c *cluster) partition(a, b int) {
	c.links[a][b].Stall()
	c.links[b][a].Stall()
}

// heal resumes all links.
func (c *cluster) heal() {
	for _, row := range c.links {
		for _, link := range row {
			if link != nil {
				link.Resume()
			}
		}
	}
}

// requireEmpty acquires and releases a claim on each node to clean up after faults. It then waits
// until no node has claim or ack rows.
func (c *cluster) requireEmpty(tb testing.TB, key claim.Key) {
	tb.Helper()
	for _, dsn := range c.dsns() {
		ctx, cancel := context.WithTimeout(context.Background(), livenessTimeout)
		claimer, err := claim.Open(ctx, claim.Config{Mode: claim.ModeBakery, DSN: dsn})
		require.NoError(tb, err)
		held, err := claimer.Acquire(ctx, key, claim.AcquireOptions{})
		require.NoError(tb, err)
		require.NoError(tb, held.Release(ctx))
		require.NoError(tb, claimer.Close())
		cancel()
	}

	const left = `SELECT 'claim ' || c::text FROM bakery.claims c UNION ALL SELECT 'ack ' || a::text FROM bakery.acks a`
	for i := range c.servers {
		waitUntil(tb, livenessTimeout, fmt.Sprintf("node %d has no claim or ack left", i+1), func() bool { return len(c.queryStrings(i, left)) == 0 },
			func() string { return strings.Join(c.queryStrings(i, left), "\n") })
	}
}

// waitUntil polls until done returns true. After limit, it fails the test and prints details.
func waitUntil(tb testing.TB, limit time.Duration, what string, done func() bool, details func() string) {
	tb.Helper()
	deadline := time.NewTimer(limit)
	defer deadline.Stop()
	tick := time.NewTicker(20 * time.Millisecond)
	defer tick.Stop()
	for !done() {
		select {
		case <-tick.C:
		case <-deadline.C:
			tb.Fatalf("timed out after %s waiting until: %s\n%s", limit, what, details())
		}
	}
}

// signal sends a signal to a server's postmaster and all its processes.
func (c *cluster) signal(tb testing.TB, node int, sig syscall.Signal) {
	tb.Helper()
	root := c.servers[node].Pid()
	require.Positive(tb, root, "node %d must be running", node+1) // PID 0 would signal our process group.
	for _, pid := range append([]int{root}, testenv.Descendants(root)...) {
		_ = syscall.Kill(pid, sig) // A backend may already have exited.
	}
}
