package bakery

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/dustin/go-humanize/english"
	"github.com/jackc/pgx/v5"
)

// Remove removes the named node from the mesh. The plan must list the remaining members, and also the leaving node if
// it is reachable. By omitting the leaving node, the caller asserts that the node is down and will be uninstalled
// before it is used again. Any claim that the omitted node holds becomes void.
//
// If the plan lists the leaving node, Remove first waits for its claims to end. It then removes the node from every
// peer list, and drops the replication to and from it. The first remaining member takes over the node's [Registration]
// records. Remove is safe to retry after any error.
func Remove(ctx context.Context, plan Plan, name string) (*Report, error) {
	_, report, err := remove(ctx, plan, name, false)
	return report, err
}

// PreviewRemoval is a dry run of [Remove]. It runs the same checks, and returns the changes that Remove would make.
func PreviewRemoval(ctx context.Context, plan Plan, name string) ([]Change, error) {
	changes, _, err := remove(ctx, plan, name, true)
	return changes, err
}

// remove implements Remove and, if dryRun is set, PreviewRemoval. It returns the changes that it made or would make.
func remove(ctx context.Context, plan Plan, name string, dryRun bool) ([]Change, *Report, error) {
	in, err := newInstaller(ctx, plan)
	if err != nil {
		return nil, nil, err
	}
	defer in.close(ctx)

	leaving, remaining := in.splitLeaving(name)
	id, err := in.findLeavingID(ctx, name, remaining)
	if err != nil {
		return nil, nil, fmt.Errorf("remove node %s: %w: %w", name, ErrInvalidPlan, err)
	}

	// Exclude other membership changes if the leaving node is reachable. If it is down, go without the membership
	// claim, which needs every node's ack.
	if leaving != nil && !dryRun {
		release, err := in.claimMembership(ctx, remaining[0])
		if err != nil {
			return nil, nil, fmt.Errorf("remove node %s: %w", name, err)
		}
		defer release()
	}

	actions, err := in.planRemoval(ctx, name, id)
	if err == nil && !dryRun {
		err = runAll(ctx, actions)
	}
	if err != nil {
		return nil, nil, fmt.Errorf("remove node %s: %w", name, err)
	}
	if !dryRun {
		in.log.Info().Int("node_number", id).Int64("membership", in.report.Membership).Msg("node removed")
	}
	return changesOf(actions), &in.report, nil
}

// findLeavingID returns the node number of the node with the given name, which is to be removed. It reads the number
// from the remaining nodes, because the leaving node may be down. remaining must list all other members of the mesh,
// and each must be active; otherwise findLeavingID returns an error.
func (in *installer) findLeavingID(ctx context.Context, name string, remaining []*member) (int, error) {
	if len(remaining) == 0 {
		return 0, errors.New("no member would remain; uninstall the node instead")
	}

	named := map[string]bool{name: true}
	for _, m := range remaining {
		named[m.Name] = true
	}
	id := 0
	for _, m := range remaining {
		if !m.joined || m.state != stateActive || m.mesh != in.Mesh {
			return 0, fmt.Errorf("node %s is not an active member of mesh %s", m.Name, in.Mesh)
		}
		for number, peer := range m.peers {
			if !named[peer] {
				return 0, fmt.Errorf("node %s has the peer %s, which is not listed", m.Name, peer)
			}
			if peer == name {
				id = number
			}
		}
	}

	// An interrupted removal may have deleted the node from all peer lists, but left its links. Their names contain its
	// number.
	for _, m := range remaining {
		if id != 0 {
			break
		}
		var err error
		if id, err = m.formerPeer(ctx); err != nil {
			return 0, err
		}
	}
	if id == 0 {
		return 0, errors.New("it is not a peer of any member")
	}
	return id, nil
}

// formerPeer returns the number of a node for which m still has a subscription or a slot, although the node is no
// longer in m's peer list. An interrupted removal leaves that state. It returns 0 if there is no such node.
func (m *member) formerPeer(ctx context.Context) (id int, err error) {
	err = m.queryRow(ctx, "look for links without a peer", []any{&id}, `
SELECT coalesce(min(n), 0) FROM (
  SELECT (regexp_match(subname, $1))[1]::int FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())
  UNION ALL SELECT (regexp_match(slot_name, $2))[1]::int FROM pg_replication_slots WHERE database = current_database()) l (n)
 WHERE n NOT IN (SELECT node FROM bakery.peers)`,
		fmt.Sprintf(`^bakery_%s_%d_from_(\d+)$`, m.mesh, m.id), fmt.Sprintf(`^bakery_%s_(\d+)_from_%d$`, m.mesh, m.id))
	return id, err
}

// planRemoval returns the actions that remove the node with the given name and number from the mesh, and records the
// new version of the member list in in.report. The actions run in this order:
//
//  1. The leaving node stops accepting claims, and its existing claims end.
//  2. The other nodes delete it from their peer lists, and then drop their slots and subscriptions for it.
//  3. The leaving node drops its own slots and subscriptions.
//
// If the plan omits the leaving node because it is down, only the second step runs.
func (in *installer) planRemoval(ctx context.Context, name string, id int) (actions []action, _ error) {
	leaving, remaining := in.splitLeaving(name)
	successor := remaining[0]

	// Drain first. Once the members stop requiring the node's acks, its claims exclude no one.
	if leaving != nil {
		drain := action{run: func(ctx context.Context) error { return in.drain(ctx, leaving) }}
		drain.describe(leaving, "reject new claims, and wait until its claims are released")
		actions = append(actions, drain)
	}

	detach := action{run: func(ctx context.Context) error {
		for _, m := range remaining {
			if err := in.removePeer(ctx, m, id, successor.id, in.report.Membership); err != nil {
				return err
			}
		}

		// No claim waits for the node any longer, so its links can be dropped.
		for _, m := range remaining {
			if err := in.dropLinks(ctx, m, id); err != nil {
				return err
			}
			if err := m.exec(ctx, "sweep acks of the node's claims", "SELECT bakery.sweep()"); err != nil {
				return err
			}
		}
		return nil
	}}

	// Compute the new membership version, which detach reads when it runs. A member that still lists the node needs its
	// version plus one. A member that an interrupted removal has updated already has the new version.
	for _, m := range remaining {
		if err := m.reload(ctx); err != nil {
			return nil, err
		}
		version := m.membership
		if _, hasPeer := m.peers[id]; hasPeer {
			version++
			detach.describe(m, "remove node %s from the peer list", name)
		}
		detach.describe(m, "drop the subscription to node %s, its replication slot, and its rows", name)
		in.report.Membership = max(in.report.Membership, version)
	}

	var inherited int
	if err := successor.queryRow(ctx, "count registrations", []any{&inherited}, "SELECT count(*)::int FROM bakery.registry WHERE node = $1", id); err != nil {
		return nil, err
	}
	if inherited > 0 {
		detach.describe(successor, "take over %s of node %s", english.Plural(inherited, "registration", ""), name)
	}
	actions = append(actions, detach)

	// Drop the leaving node's side too. The next node to join reuses its number and link names.
	if leaving != nil {
		for _, m := range remaining {
			actions = append(actions, action{run: func(ctx context.Context) error { return in.dropLinks(ctx, leaving, m.id) }})
		}
	}
	return actions, nil
}

// drain makes the leaving node reject new claims and waits for its existing claims to end.
func (in *installer) drain(ctx context.Context, leaving *member) error {
	// The table lock waits for a claim that is being inserted, which the count below would miss.
	const stopSQL = "DO $$ BEGIN LOCK bakery.claims IN SHARE MODE; UPDATE bakery.self SET state = 'leaving'; END $$"
	if err := leaving.exec(ctx, "stop claims", stopSQL); err != nil {
		return err
	}
	return poll(ctx, in.Timeout, "node "+leaving.Name+" has no claim", func(ctx context.Context) (bool, error) {
		if err := leaving.exec(ctx, "sweep", "SELECT bakery.sweep()"); err != nil {
			return false, err
		}
		var free bool
		err := leaving.queryRow(ctx, "count claims", []any{&free},
			"SELECT NOT EXISTS (SELECT FROM bakery.claims c JOIN bakery.self s ON s.node = c.node)")
		return free, err
	})
}

// removePeer deletes the node with the number id from m's peer list and sets the version of m's member list, in one
// transaction. It also reassigns that node's rows in m's bakery.registry to the node with the number successor. Each
// node publishes only its own rows, so a node that joins later would otherwise not receive them.
func (in *installer) removePeer(ctx context.Context, m *member, id, successor int, version int64) error {
	err := pgx.BeginFunc(ctx, m.conn, func(pgx.Tx) error {
		for _, change := range []struct {
			sql  string
			args []any
		}{
			{"DELETE FROM bakery.peers WHERE node = $1", []any{id}},
			{"DELETE FROM bakery.contacts WHERE node = $1", []any{id}},
			{"UPDATE bakery.registry SET node = $2 WHERE node = $1", []any{id, successor}},
			{"UPDATE bakery.self SET membership = $1", []any{version}},
		} {
			if err := m.exec(ctx, "remove peer", change.sql, change.args...); err != nil {
				return err
			}
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("remove peer number %d on node %s: %w", id, m.Name, err)
	}
	return nil
}

// dropLinks disconnects m from the node with the number id. It drops m's subscription to that node and the slot that
// feeds that node, and deletes m's copies of that node's claims, acknowledgments, requests and responses. It does not
// contact the other node, which may be down.
func (in *installer) dropLinks(ctx context.Context, m *member, id int) error {
	name := linkName(in.Mesh, m.id, id)
	if sub, err := m.subscriptionState(ctx, name); err != nil {
		return err
	} else if sub.exists {
		if err := m.dropSubscription(ctx, name); err != nil {
			return err
		}
	}
	if err := m.dropSlot(ctx, linkName(in.Mesh, id, m.id), in.Timeout); err != nil {
		return err
	}
	return m.deletePeerRows(ctx, id)
}

// ErrStillMember is returned by Uninstall for a node that has peers and has not been removed from its mesh with
// [Remove].
var ErrStillMember = errors.New("the node is still a member of a multi-node mesh: remove it first")

// Uninstall drops the bakery's schema, publication, subscriptions and slots from one database. It
// keeps the roles, which other databases may use. It does nothing if the schema is absent, and is
// safe to retry after any error.
//
// It returns ErrStillMember if the node has peers and has not been removed with [Remove], unless force is set. After a
// forced uninstall, the peers treat the node as unresponsive until Remove takes it out of the mesh.
//
// If the node had peers, the mesh may live on. Uninstall then leaves the empty schema bakery_removed as a marker.
// Without it, a writer in claim mode auto would fall back to an advisory lock on this database, which the mesh's
// writers do not take.
func Uninstall(ctx context.Context, n Node, force bool) error {
	m, err := connect(ctx, n)
	if err != nil {
		return err
	}
	defer m.close(ctx)

	if !m.installed {
		return nil
	}
	isMember := len(m.peers) > 0 && m.state != stateLeaving
	if isMember && !force {
		return fmt.Errorf("uninstall node %s: %w", n.Name, ErrStillMember)
	}

	if err := m.dropAllLinks(ctx); err != nil {
		return err
	}
	if err := m.exec(ctx, "drop publication", "DROP PUBLICATION IF EXISTS bakery"); err != nil {
		return err
	}

	sql := "DROP SCHEMA bakery CASCADE"
	if len(m.peers) > 0 { // Statements that are sent together run in one transaction.
		sql += `; CREATE SCHEMA bakery_removed AUTHORIZATION bakery_owner;
COMMENT ON SCHEMA bakery_removed IS 'This database was a bakery node. Drop this schema once no writer uses that mesh.'`
	}
	return m.exec(ctx, "drop schema", sql)
}

// dropAllLinks drops the bakery's subscriptions and slots in m's database. It finds them by the form of their names,
// because the node's number and its peers may have been overwritten with those of another node.
func (m *member) dropAllLinks(ctx context.Context) error {
	var subscriptions, slots []string
	err := m.queryRow(ctx, "list links", []any{&subscriptions, &slots}, `
SELECT ARRAY(SELECT subname::text FROM pg_subscription
              WHERE subname ~ $1 AND subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())),
       ARRAY(SELECT slot_name::text FROM pg_replication_slots WHERE slot_name ~ $1 AND database = current_database())`, linkNamePattern)
	if err != nil {
		return err
	}

	for _, name := range subscriptions {
		if err := m.dropSubscription(ctx, name); err != nil {
			return err
		}
	}
	for _, name := range slots {
		if err := m.dropSlot(ctx, name, defaultTimeout); err != nil {
			return err
		}
	}
	return nil
}

// splitLeaving divides the plan's nodes into the node with the given name and all others. leaving is nil if the plan
// does not list that node.
func (in *installer) splitLeaving(name string) (leaving *member, remaining []*member) {
	if i := slices.IndexFunc(in.members, func(m *member) bool { return m.Name == name }); i >= 0 {
		leaving = in.members[i]
	}
	return leaving, slices.DeleteFunc(slices.Clone(in.members), func(m *member) bool { return m.Name == name })
}
