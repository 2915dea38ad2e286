package bakery

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"
)

// membershipTable is the name that is claimed, as if it were a table, to let only one membership change run at a time.
// It cannot collide with the key of a real table, which always contains quotes.
const membershipTable = "bakery.membership"

// addNode adds the node joining to the mesh and activates it. members lists the mesh's current nodes. addNode holds a
// claim that keeps other nodes from being added or removed at the same time. The new node cannot grant claims until the
// last step, so a crash at any point is safe, and the next Install resumes the join.
func (in *installer) addNode(ctx context.Context, members []*member, joining *member) error {
	unlock, err := in.claimMembership(ctx, members[0])
	if err != nil {
		return err
	}
	defer unlock()

	// Reload under the claim, because another installer may have changed the membership.
	for _, m := range append(members[:len(members):len(members)], joining) {
		if err := m.reload(ctx); err != nil {
			return err
		}
	}
	version, err := nextVersion(members, joining)
	if err != nil {
		return err
	}

	// Start replication before the members require the new node's acks, or their claims would stall.
	if err := in.initNode(ctx, members, joining, version); err != nil {
		return err
	}
	if err := in.connectLinks(ctx, members, joining); err != nil {
		return err
	}
	for _, m := range members {
		if err := in.admitPeer(ctx, m, joining, version); err != nil {
			return err
		}
	}

	// Activate the node only when every member requires its acks. Otherwise a member could be
	// granted a claim that the new node holds.
	for _, m := range members {
		if err := m.reload(ctx); err != nil {
			return err
		}
		if m.membership != version {
			return fmt.Errorf("node %s has membership version %d, not %d", m.Name, m.membership, version)
		}
	}
	err = joining.exec(ctx, "activate", "UPDATE bakery.self SET state = 'active', membership = $1, claim_window = $2", version, in.Window)
	if err != nil {
		return err
	}
	in.log.Info().Str("node", joining.Name).Int64("membership", version).Msg("node added")
	return joining.reload(ctx)
}

// nextVersion returns the membership version, which counts the changes to the mesh's member list, that the mesh will
// have once the node joining has been added. That is the members' current version plus one, or the version that joining
// has stored if its join was interrupted.
//
// It returns an error if another membership change is unfinished, so that the members' versions differ, or if another
// change has taken the version of the interrupted join.
func nextVersion(members []*member, joining *member) (int64, error) {
	if joining.joined {
		for _, m := range members {
			if _, hasPeer := m.peers[joining.id]; !hasPeer && m.membership >= joining.membership {
				return 0, fmt.Errorf("node %s started joining at version %d, but node %s is at version %d without it; uninstall it and start again",
					joining.Name, joining.membership, m.Name, m.membership)
			}
		}
		return joining.membership, nil
	}

	for _, m := range members {
		if m.membership != members[0].membership {
			return 0, fmt.Errorf("nodes %s and %s have membership versions %d and %d: finish that change first",
				members[0].Name, m.Name, members[0].membership, m.membership)
		}
	}
	return members[0].membership + 1, nil
}

// initNode prepares the database joining to become a node of the mesh. It stores the lowest unused node number, the
// state "joining" and the given version of the member list there, lists members as its peers, and creates its
// publication. The members are not changed. A node that already has a number keeps it, so initNode can be repeated.
func (in *installer) initNode(ctx context.Context, members []*member, joining *member, version int64) error {
	if !joining.joined {
		used := map[int]bool{}
		for _, m := range members {
			used[m.id] = true
			for id := range m.peers {
				used[id] = true
			}
		}
		id := 1
		for used[id] {
			id++
		}

		err := joining.exec(ctx, "initialize node",
			"INSERT INTO bakery.self (mesh, node, name, state, membership) VALUES ($1, $2, $3, 'joining', $4)", in.Mesh, id, joining.Name, version)
		if err != nil {
			return err
		}
		if err := joining.reload(ctx); err != nil {
			return err
		}
	}

	for _, m := range members {
		if err := joining.addPeer(ctx, m, in.Mesh); err != nil {
			return err
		}
	}
	return joining.publish(ctx)
}

// addPeer stores peer in the table bakery.peers of node m, or updates its row. From then on, claims on m need that
// peer's ack. addPeer does not update m.peers.
func (m *member) addPeer(ctx context.Context, peer *member, mesh string) error {
	return m.exec(ctx, "add peer "+peer.Name,
		"INSERT INTO bakery.peers (node, name, slot) VALUES ($1, $2, $3) ON CONFLICT (node) DO UPDATE SET name = excluded.name, slot = excluded.slot",
		peer.id, peer.Name, linkName(mesh, peer.id, m.id))
}

// connectLinks sets up replication in both directions between the new node, joining, and each of members. It waits
// until the initial copies have finished.
func (in *installer) connectLinks(ctx context.Context, members []*member, joining *member) error {
	var links []link
	for _, m := range members {
		links = append(links, in.link(m, joining), in.link(joining, m))
	}
	return ensureLinks(ctx, links)
}

// admitPeer adds the node joining to the peers of node m and sets the version of m's member list, in one transaction.
// From then on, claims on m need the new peer's acknowledgment.
func (in *installer) admitPeer(ctx context.Context, m, joining *member, version int64) error {
	err := pgx.BeginFunc(ctx, m.conn, func(pgx.Tx) error {
		if err := m.addPeer(ctx, joining, in.Mesh); err != nil {
			return err
		}
		return m.exec(ctx, "set membership version", "UPDATE bakery.self SET membership = $1", version)
	})
	if err != nil {
		return fmt.Errorf("admit node %s on node %s: %w", joining.Name, m.Name, err)
	}
	return nil
}

// claimMembership acquires the claim that lets only one membership change run at a time. It acquires the claim in a
// separate session on the given node, and waits up to Plan.Timeout. Every member must ack the claim, which also shows
// that all are up. The returned function releases the claim and closes the session.
func (in *installer) claimMembership(ctx context.Context, through *member) (func(), error) {
	session, err := connect(ctx, through.Node)
	if err != nil {
		return nil, err
	}

	var ticket int64
	err = session.queryRow(ctx, "claim the membership", []any{&ticket}, fmt.Sprintf(
		"CALL bakery.acquire('%s', 'compactor claim install', NULL, interval '%d ms')",
		membershipTable, in.Timeout.Milliseconds()))
	if err != nil {
		session.close(ctx)
		return nil, err
	}

	return func() {
		ctx := context.WithoutCancel(ctx)
		if _, err := session.conn.Exec(ctx, "SELECT bakery.release($1, $2)", membershipTable, ticket); err != nil {
			// Closing the session also frees the lock, and the next claim deletes the leftover row.
			in.log.Warn().Err(err).Str("node", through.Name).Msg("membership claim not released")
		}
		session.close(ctx)
	}, nil
}
