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

// repair restores the members' window, peer lists, publications and links, and reports the changes.
func (in *installer) repair(ctx context.Context, members []*member) error {
	planned := &previewer{installer: in}
	if err := planned.previewRepair(ctx, members); err != nil {
		return err
	}
	in.report.Changed = planned.changes

	// The window comes first: a restored node may have an old one, and takes claims once it is linked.
	if err := in.changeWindow(ctx, members); err != nil {
		return err
	}

	for _, pair := range findMissingPeers(members) {
		if err := in.admitPeer(ctx, pair.node, pair.peer, max(pair.node.membership, pair.peer.membership)); err != nil {
			return err
		}
		if err := pair.node.reload(ctx); err != nil {
			return err
		}
	}

	for _, m := range members {
		if err := m.publish(ctx); err != nil {
			return err
		}
	}

	links, err := in.planLinks(ctx, members)
	if err != nil {
		return err
	}
	if err := ensureLinks(ctx, links); err != nil {
		return err
	}

	// Recreated links have copied the current claims. Remove the acks for claims that ended while a
	// link was down.
	for _, m := range members {
		if err := m.exec(ctx, "sweep", "SELECT bakery.sweep()"); err != nil {
			return err
		}
	}
	return nil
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
			if _, isPeer := to.peers[from.id]; !isPeer { // A node is not its own peer.
				continue
			}
			l := in.link(from, to)
			slot, err := l.slotState(ctx)
			if err != nil {
				return nil, err
			}
			sub, err := to.subscriptionState(ctx, l.name)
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
