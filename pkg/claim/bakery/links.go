package bakery

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
)

// publishedTables is the table list of a node's publication, as a format string that takes the node's number. Its row
// filters select only the node's own rows. The columns are listed explicitly, so that a migration can add a column on
// every node before any node publishes it.
const publishedTables = `bakery.claims (node, ticket, table_name, poke, entered_at, claimed_at, pid, holder) WHERE (node = %[1]d),
 bakery.acks (acker, node, ticket) WHERE (acker = %[1]d),
 bakery.hellos (node, id, table_name, pid) WHERE (node = %[1]d),
 bakery.answers (acker, node, about, poke, table_name, floor, reach, membership, schema_version, answered_at) WHERE (acker = %[1]d),
 bakery.registry (table_name, node, relation, registered_at) WHERE (node = %[1]d)`

// publish creates or updates the publication that sends the node's bakery rows to its peers, and lets the role in
// PeerDSN read the published tables. The publication excludes TRUNCATE, which ignores row filters and would replicate
// in an endless loop.
func (m *member) publish(ctx context.Context) error {
	exists, _, err := m.publicationState(ctx)
	if err != nil {
		return err
	}
	if err := m.grantReplicationAccess(ctx); err != nil {
		return err
	}

	tables := fmt.Sprintf(publishedTables, m.id)
	if exists {
		if err := m.exec(ctx, "alter publication", "ALTER PUBLICATION bakery SET TABLE "+tables); err != nil {
			return err
		}
		return m.exec(ctx, "alter publication", "ALTER PUBLICATION bakery SET (publish = 'insert, update, delete')")
	}
	return m.exec(ctx, "create publication", "CREATE PUBLICATION bakery FOR TABLE "+tables+" WITH (publish = 'insert, update, delete')")
}

// link is the logical replication of the bakery's rows in one direction between two nodes. It consists of a replication
// slot on the node from and a subscription on the node to.
type link struct {
	// from is the node that sends its rows and has the replication slot, and to is the node that subscribes to them.
	from, to *member
	name     string        // The name of both the slot and the subscription.
	timeout  time.Duration // Limits each wait, such as for the initial copy.
	recreate bool          // Recreate the link even if its slot and subscription exist.
}

// ensure creates or repairs the link's replication slot and subscription, without waiting for the initial copy. If the
// slot is healthy and the subscription exists, it only resets the subscription's options. Otherwise, or if l.recreate
// is set, it drops what exists and creates both again. It can be rerun after a crash at any point.
func (l link) ensure(ctx context.Context) error {
	slot, sub, err := l.state(ctx)
	if err != nil {
		return err
	}

	intact := slot == slotHealthy && sub.exists
	if intact && !l.recreate {
		return l.resetOptions(ctx)
	}

	if sub.exists {
		if err := l.to.dropSubscription(ctx, l.name); err != nil {
			return err
		}
	}
	if slot != slotMissing {
		if err := l.from.dropSlot(ctx, l.name, l.timeout); err != nil {
			return err
		}
	}
	return l.create(ctx)
}

// States of the replication slot through which one node sends its rows to another.
const (
	slotMissing = "missing"
	slotHealthy = "good"
	slotLost    = "lost" // PostgreSQL has invalidated the slot, for example by removing its WAL.
)

// state reads the state of the replication slot from the sending node, and that of the subscription from the receiving
// node. slot is slotMissing, slotHealthy or slotLost. A missing slot or subscription is not an error.
func (l link) state(ctx context.Context) (slot string, sub subscriptionState, err error) {
	err = l.from.queryRow(ctx, "look for slot "+l.name, []any{&slot},
		// PostgreSQL 17 added invalidation_reason. Reading it through JSON yields NULL before that.
		"SELECT CASE WHEN wal_status = 'lost' OR to_jsonb(s) ->> 'invalidation_reason' <> '' THEN 'lost' ELSE 'good' END"+
			" FROM pg_replication_slots s WHERE slot_name = $1 AND database = current_database()",
		l.name)
	if errors.Is(err, pgx.ErrNoRows) {
		slot = slotMissing
	} else if err != nil {
		return "", sub, err
	}

	sub, err = l.to.subscriptionState(ctx, l.name)
	return slot, sub, err
}

// create creates the link's slot on the sending node and its subscription on the receiving node. Neither may exist yet.
// The receiver's old copies of the sender's rows are deleted, and the subscription copies the current rows.
func (l link) create(ctx context.Context) error {
	// Create the slot separately. If both nodes share a server, CREATE SUBSCRIPTION would deadlock.
	err := l.from.exec(ctx, "create slot "+l.name, "SELECT pg_create_logical_replication_slot($1, 'pgoutput')", l.name)
	if pgErr, ok := errors.AsType[*pgconn.PgError](err); ok && pgErr.Code == "42710" {
		return fmt.Errorf("another database of the server has a mesh with this name; choose a different name with --mesh: %w", err)
	}
	if err != nil {
		return err
	}

	// The subscriber's copies of the publisher's rows are stale. The initial table sync restores the
	// current rows and fires the triggers for them.
	if err := l.to.deletePeerRows(ctx, l.from.id); err != nil {
		return err
	}

	sql := fmt.Sprintf("CREATE SUBSCRIPTION %s CONNECTION %s PUBLICATION bakery WITH (create_slot = false, slot_name = %s, copy_data = true, "+
		"enabled = true, synchronous_commit = local, streaming = off)", l.name, quoteLiteral(l.from.PeerDSN), l.name)
	return l.to.execUnlogged(ctx, "create subscription "+l.name, sql)
}

// resetOptions enables the link's existing subscription, and sets its connection string and options to the values that
// the protocol needs. In particular, the origin must be "any": a node's acknowledgments of claims are written by its
// apply worker, and such rows would not replicate with "none".
func (l link) resetOptions(ctx context.Context) error {
	connection := fmt.Sprintf("ALTER SUBSCRIPTION %s CONNECTION %s", l.name, quoteLiteral(l.from.PeerDSN))
	if err := l.to.execUnlogged(ctx, "update subscription "+l.name, connection); err != nil {
		return err
	}

	sets := []string{
		fmt.Sprintf("ALTER SUBSCRIPTION %s SET (synchronous_commit = local, streaming = off)", l.name),
		fmt.Sprintf("ALTER SUBSCRIPTION %s ENABLE", l.name),
	}
	if l.to.version >= 160000 {
		sets = append(sets, fmt.Sprintf("ALTER SUBSCRIPTION %s SET (origin = any)", l.name))
	}
	for _, sql := range append(sets, fmt.Sprintf("ALTER SUBSCRIPTION %s REFRESH PUBLICATION", l.name)) {
		if err := l.to.exec(ctx, "update subscription "+l.name, sql); err != nil {
			return err
		}
	}
	return nil
}

// waitReady waits until the link's subscription has copied every table and streams its changes. It fails after
// l.timeout.
func (l link) waitReady(ctx context.Context) error {
	action := fmt.Sprintf("node %s receives the rows of node %s", l.to.Name, l.from.Name)
	return poll(ctx, l.timeout, action, func(ctx context.Context) (bool, error) {
		var ready bool
		err := l.to.queryRow(ctx, "read subscription "+l.name, []any{&ready}, subscriptionSQL(`
SELECT count(*) > 0 AND bool_and(t.srsubstate = 'r') FROM pg_subscription s JOIN pg_subscription_rel t ON t.srsubid = s.oid %s`), l.name)
		return ready, err
	})
}

// subscriptionSQL replaces the %s in a query on pg_subscription with a WHERE clause that selects the subscription named
// $1 in the current database. The name alone is not enough, because pg_subscription lists the subscriptions of all
// databases of the server.
func subscriptionSQL(query string) string {
	const filter = "WHERE subname = $1 AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
	return fmt.Sprintf(query, filter)
}

// deletePeerRows deletes m's replicated copies of another node's rows in the tables claims, acks, hellos and answers.
// other is that node's number. Its rows in bakery.registry are kept. The deletes do not replicate, because m publishes
// only its own rows.
func (m *member) deletePeerRows(ctx context.Context, other int) error {
	for _, sql := range []string{
		"DELETE FROM bakery.claims WHERE node = $1", "DELETE FROM bakery.acks WHERE acker = $1",
		"DELETE FROM bakery.hellos WHERE node = $1", "DELETE FROM bakery.answers WHERE acker = $1",
	} {
		if err := m.exec(ctx, "delete stale rows", sql, other); err != nil {
			return err
		}
	}
	return nil
}

// dropSubscription drops a subscription without contacting the publisher, which may be down.
func (m *member) dropSubscription(ctx context.Context, name string) error {
	for _, sql := range []string{"ALTER SUBSCRIPTION %s DISABLE", "ALTER SUBSCRIPTION %s SET (slot_name = NONE)", "DROP SUBSCRIPTION %s"} {
		if err := m.exec(ctx, "drop subscription "+name, fmt.Sprintf(sql, name)); err != nil {
			return err
		}
	}
	return nil
}

// dropSlot drops the named replication slot on m, if it exists, and keeps trying for up to limit. A slot that is in use
// cannot be dropped, so dropSlot first terminates its WAL sender. The subscriber reconnects only after its retry
// interval, which leaves time for the drop.
func (m *member) dropSlot(ctx context.Context, name string, limit time.Duration) error {
	return poll(ctx, limit, fmt.Sprintf("slot %s on node %s is dropped", name, m.Name), func(ctx context.Context) (bool, error) {
		var terminated, dropped int
		err := m.queryRow(ctx, "drop slot "+name, []any{&terminated, &dropped}, `
WITH sent AS MATERIALIZED (
  SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1 AND database = current_database() AND active),
dropped AS MATERIALIZED (
  SELECT slot_name, pg_drop_replication_slot(slot_name) FROM pg_replication_slots
   WHERE slot_name = $1 AND database = current_database() AND NOT active)
SELECT (SELECT count(*)::int FROM sent), (SELECT count(*)::int FROM dropped)`, name)
		if inUse, ok := errors.AsType[*pgconn.PgError](err); ok && inUse.Code == "55006" {
			// The slot became active between the check and the drop.
			return false, nil
		}
		return err == nil && terminated == 0, err
	})
}

// quoteLiteral returns an SQL string literal, for statements that do not accept parameters.
func quoteLiteral(s string) string {
	return "'" + strings.ReplaceAll(s, "'", "''") + "'"
}

// linkNamePattern matches the names of the bakery's subscriptions and replication slots in any mesh, such as
// bakery_main_2_from_1.
const linkNamePattern = `^bakery_[a-z0-9_]+_[0-9]+_from_[0-9]+$`

// linkName returns the name of the subscription of node number sub to node number pub, such as bakery_main_2_from_1.
// The slot on pub that feeds the subscription has the same name.
func linkName(mesh string, sub, pub int) string {
	return fmt.Sprintf("bakery_%s_%d_from_%d", mesh, sub, pub)
}

// ensureLinks creates or repairs the replication slot and the subscription of each link, and waits until all
// subscriptions have finished their initial copy.
func ensureLinks(ctx context.Context, links []link) error {
	for _, l := range links {
		if err := l.ensure(ctx); err != nil {
			return err
		}
	}
	for _, l := range links {
		if err := l.waitReady(ctx); err != nil {
			return err
		}
	}
	return nil
}

// link returns a value that describes the replication between two nodes in one direction: from is the sender, and to is
// the receiver. It creates nothing on the nodes.
func (in *installer) link(from, to *member) link {
	return link{from: from, to: to, name: linkName(in.Mesh, to.id, from.id), timeout: in.Timeout}
}

// describeRepair returns a sentence for the operator that says how link.ensure would repair the link's replication slot
// or subscription, or "" if they need no change. It only reads.
func (l link) describeRepair(ctx context.Context) (string, error) {
	slot, sub, err := l.state(ctx)
	if err != nil {
		return "", err
	}

	if l.recreate {
		return fmt.Sprintf("recreate the link from node %s and copy its rows, because this node lost its slots in a failover or restore", l.from.Name), nil
	}
	if slot != slotHealthy || !sub.exists {
		return fmt.Sprintf("recreate the link from node %s and copy its rows (slot %s, subscription exists: %t)", l.from.Name, slot, sub.exists), nil
	}

	var fixes []string
	for _, c := range []struct {
		wrong bool
		text  string
	}{
		{!sub.enabled, "enable"}, {sub.syncCommit != "local", "synchronous_commit = local"}, {sub.origin != "any", "origin = any"},
		{sub.stream != "f", "streaming = off"},
	} {
		if c.wrong {
			fixes = append(fixes, c.text)
		}
	}
	if differs, err := l.hasDifferentDSN(ctx); err != nil {
		return "", err
	} else if differs {
		fixes = append(fixes, "new connection string")
	}

	if len(fixes) == 0 && sub.running {
		return "", nil
	}
	if len(fixes) == 0 { // Only a superuser can tell whether the connection string is the cause.
		return fmt.Sprintf("set the connection string of the subscription to node %s, which is not running", l.from.Name), nil
	}
	return fmt.Sprintf("alter the subscription to node %s: %s", l.from.Name, strings.Join(fixes, ", ")), nil
}

// hasDifferentDSN reports whether the link's subscription stores a connection string other than the sending node's
// PeerDSN in the plan. It returns false if the role may not read the stored string.
func (l link) hasDifferentDSN(ctx context.Context) (differs bool, err error) {
	var canRead bool
	err = l.to.queryRow(ctx, "read privileges", []any{&canRead}, "SELECT has_column_privilege('pg_subscription', 'subconninfo', 'SELECT')")
	if err != nil || !canRead {
		return false, err
	}
	err = l.to.queryRow(ctx, "compare connection string", []any{&differs}, subscriptionSQL("SELECT subconninfo <> $2 FROM pg_subscription %s"),
		l.name, l.from.PeerDSN)
	return differs, err
}
