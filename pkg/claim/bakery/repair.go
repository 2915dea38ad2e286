package bakery

import (
	"context"
)

// missingPeer is a pair of mesh members of which only one knows the other. The field node is the member whose peer list
// is incomplete, and peer is the member to add to that list.
type missingPeer struct{ node, peer *member }

// findMissingPeers returns each pair of members in which one lists the other as a peer, but not the reverse. That
// happens when a node is restored from a backup that was taken before the peer joined.
func findMissingPeers(members []*member) (pairs []missingPeer) {
	for _, m := range members {
		for _, peer := range members {
			_, hasPeer := m.peers[peer.id]
			if _, listedByPeer := peer.peers[m.id]; listedByPeer && !hasPeer {
				pairs = append(pairs, missingPeer{m, peer})
			}
		}
	}
	return pairs
}

// planRepair returns the actions that bring the active members into the state that the plan describes: their window,
// peer lists, publications, and replication slots and subscriptions, in that order. A healthy mesh also gets actions,
// but they list no changes. planRepair records the changes in in.report.Changed.
func (in *installer) planRepair(ctx context.Context) ([]action, error) {
	members, _ := in.splitActive()

	// The window comes first: a restored node may have an old one, and takes claims once it is linked.
	window := action{run: func(ctx context.Context) error { return in.changeWindow(ctx, members) }}
	for _, m := range members {
		if m.window != in.Window {
			window.describe(m, "set the window to %s", in.Window)
		}
	}
	actions := []action{window}

	// A node that was restored from a backup must require the acks of the peers that have joined since.
	for _, pair := range findMissingPeers(members) {
		admit := action{run: func(ctx context.Context) error {
			if err := in.admitPeer(ctx, pair.node, pair.peer, max(pair.node.membership, pair.peer.membership)); err != nil {
				return err
			}
			return pair.node.reload(ctx)
		}}
		admit.describe(pair.node, "restore node %s as a peer, and link both nodes", pair.peer.Name)
		actions = append(actions, admit)
	}

	for _, m := range members {
		publish := action{run: m.publish}
		switch exists, valid, err := m.publicationState(ctx); {
		case err != nil:
			return nil, err
		case !exists:
			publish.describe(m, "create publication bakery")
		case !valid:
			publish.describe(m, "update publication bakery")
		}
		actions = append(actions, publish)
	}

	// The links follow the publications, which their subscriptions read.
	links, err := in.planLinks(ctx, members)
	if err != nil {
		return nil, err
	}
	relink := action{run: func(ctx context.Context) error { return ensureLinks(ctx, links) }}
	for _, l := range links {
		change, err := l.describeRepair(ctx)
		if err != nil {
			return nil, err
		}
		if _, isPeer := l.to.peers[l.from.id]; isPeer && change != "" { // A restored peer's link is described above.
			relink.describe(l.to, "%s", change)
		}
	}
	actions = append(actions, relink)

	// Recreated links have copied the current claims. Remove the acks for claims that ended while a
	// link was down.
	for _, m := range members {
		actions = append(actions, action{run: func(ctx context.Context) error { return m.exec(ctx, "sweep", "SELECT bakery.sweep()") }})
	}
	in.report.Changed = changesOf(actions)
	return actions, nil
}

// planLinks returns the replication links (a slot and a subscription each) between all members, in both directions, in
// the order in which to repair them.
//
// A node that lacks the slot for a peer's existing subscription is a restored backup or a promoted standby. Its peers'
// slots have advanced past rows that it never received, so the links to that node are marked to be recreated. They come
// first, because the missing slot is the evidence: if the node's outgoing links were repaired first and the run were
// interrupted, the next run could not tell that the node was restored.
func (in *installer) planLinks(ctx context.Context, members []*member) ([]link, error) {
	var links []link
	restored := map[*member]bool{}
	for _, from := range members {
		for _, to := range members {
			if from == to { // All others are peers once the missing ones are restored; see checkSameMesh.
				continue
			}
			l := in.link(from, to)
			slot, sub, err := l.state(ctx)
			if err != nil {
				return nil, err
			}
			links = append(links, l)
			if slot == slotMissing && sub.exists {
				restored[from] = true
			}
		}
	}

	var first, rest []link
	for _, l := range links {
		l.recreate = restored[l.to]
		if l.recreate {
			first = append(first, l)
		} else {
			rest = append(rest, l)
		}
	}
	return append(first, rest...), nil
}
