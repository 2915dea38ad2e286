package bakery

import (
	"context"
)

// missingPeer records that peer lists node as a peer, but node does not list peer.
type missingPeer struct{ node, peer *member }

// findMissingPeers finds one-sided peer relationships. They arise when a node is restored from a
// backup taken before the peer joined.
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

// planRepair restores the members' window, peer lists, publications and links.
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

// planLinks returns the links between members in the order in which to repair them.
//
// A node that lacks the slot for a peer's subscription is a restored backup or a promoted standby.
// Its peers' slots have advanced past rows that it never received, so its incoming links must be
// recreated. They come first, so that an interrupted run still finds the slot missing.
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
