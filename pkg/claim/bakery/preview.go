package bakery

import (
	"context"
	"fmt"
	"strings"

	"github.com/dustin/go-humanize/english"
)

// Change describes one action of Install or Remove.
type Change struct {
	Node string `json:"node"`
	Text string `json:"text"`
}

// Preview is a dry run of Install. It runs the same checks and returns the same errors and report,
// along with the changes in order. Only a superuser can detect a changed connection string; Install
// always sets it.
func Preview(ctx context.Context, plan Plan) ([]Change, *Report, error) {
	in, err := newInstaller(ctx, plan)
	if err != nil {
		return nil, nil, err
	}
	defer in.close(ctx)
	if err := in.check(ctx); err != nil {
		return nil, nil, err
	}

	p := &previewer{installer: in}
	if err := p.previewUpgrade(); err != nil {
		return nil, nil, err
	}
	if err := p.previewJoin(ctx); err != nil {
		return nil, nil, err
	}
	return p.changes, &in.report, nil
}

// previewer collects the changes of a dry run.
type previewer struct {
	*installer
	changes []Change
}

func (p *previewer) add(m *member, format string, args ...any) {
	p.changes = append(p.changes, Change{Node: m.Name, Text: fmt.Sprintf(format, args...)})
}

func (p *previewer) previewUpgrade() error {
	for _, m := range p.members {
		from, to := m.schemaVersion, latestVersion(p.Migrations)
		if err := checkUpgradable(from, p.Migrations); err != nil {
			return fmt.Errorf("node %s: %w", m.Name, err)
		}
		switch {
		case from == 0:
			p.add(m, "create the roles bakery_owner and bakery_writer where they are missing, and schema bakery (version %d)", to)
		case from < to:
			p.add(m, "migrate schema bakery from version %d to %d", from, to)
		default:
			continue
		}
		p.report.Upgraded = append(p.report.Upgraded, m.Name)
	}
	return nil
}

// previewJoin mirrors installer.join.
func (p *previewer) previewJoin(ctx context.Context) error {
	active, joining := p.splitActive()
	version := int64(1)
	if len(active) == 0 {
		founder := p.members[0]
		p.add(founder, "create mesh %s with this node, publish its rows", p.Mesh)
		p.report.Added = append(p.report.Added, founder.Name)
		active, joining = []*member{founder}, joining[1:]
	} else {
		version = active[0].membership
		if err := p.previewRepair(ctx, active); err != nil {
			return err
		}
	}

	for _, m := range joining {
		version++
		if m.joined { // An interrupted join resumes with its original version.
			version = m.membership
		}
		p.add(m, "join mesh %s as membership version %d, publish its rows", p.Mesh, version)
		for _, o := range active {
			p.add(o, "let node %s subscribe, subscribe to it, and add it as a peer", m.Name)
		}
		p.report.Added = append(p.report.Added, m.Name)
		active = append(active, m)
	}
	p.report.Membership = version
	return nil
}

// previewRepair mirrors installer.repair.
func (p *previewer) previewRepair(ctx context.Context, members []*member) error {
	for _, m := range members {
		if m.window != p.Window {
			p.add(m, "set the window to %s", p.Window)
		}
		if exists, valid, err := m.publicationState(ctx); err != nil {
			return err
		} else if !exists {
			p.add(m, "create publication bakery")
		} else if !valid {
			p.add(m, "update publication bakery")
		}
	}

	for _, pair := range findMissingPeers(members) {
		p.add(pair.node, "restore node %s as a peer, and link both nodes", pair.peer.Name)
	}

	links, err := p.planLinks(ctx, members)
	if err != nil {
		return err
	}
	for _, l := range links {
		change, err := l.preview(ctx)
		if err != nil {
			return err
		}
		if change != "" {
			p.add(l.to, "%s", change)
		}
	}
	return nil
}

// preview describes what ensure would do, or returns "" if the link needs no change.
func (l link) preview(ctx context.Context) (string, error) {
	slot, err := l.slotState(ctx)
	if err != nil {
		return "", err
	}
	sub, err := l.to.subscriptionState(ctx, l.name)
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

// hasDifferentDSN reports whether the subscription stores a different connection string. It returns
// false if the role cannot read the string.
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

// PreviewRemoval is a dry run of Remove. It returns the planned changes, or the same errors.
func PreviewRemoval(ctx context.Context, plan Plan, name string) ([]Change, error) {
	in, err := newInstaller(ctx, plan)
	if err != nil {
		return nil, err
	}
	defer in.close(ctx)

	p := &previewer{installer: in}
	leaving, remaining := p.splitLeaving(name)
	id, err := p.findLeavingID(ctx, name, remaining)
	if err != nil {
		return nil, fmt.Errorf("remove node %s: %w: %w", name, ErrInvalidPlan, err)
	}

	if leaving != nil {
		p.add(leaving, "reject new claims, and wait until its claims are released")
	}
	for _, m := range remaining {
		if _, hasPeer := m.peers[id]; hasPeer {
			p.add(m, "remove node %s from the peer list", name)
		}
		p.add(m, "drop the subscription to node %s, its replication slot, and its rows", name)
	}

	var inherited int
	if err := remaining[0].queryRow(ctx, "count registrations", []any{&inherited}, "SELECT count(*)::int FROM bakery.registry WHERE node = $1", id); err != nil {
		return nil, err
	}
	if inherited > 0 {
		p.add(remaining[0], "take over %s of node %s", english.Plural(inherited, "registration", ""), name)
	}
	return p.changes, nil
}
