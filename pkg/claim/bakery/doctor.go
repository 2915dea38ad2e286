package bakery

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/dustin/go-humanize/english"
	"github.com/jackc/pgx/v5"
)

// Thresholds holds the thresholds above which ExamineAll reports a finding. Zero fields use the defaults.
type Thresholds struct {
	// RetainedWAL is how many bytes of WAL a peer's replication slot may retain before it is reported as a warning;
	// default 1 GiB.
	RetainedWAL int64
	// ClockSkew is how far a peer's clock may differ from this node's before it is reported as a warning; default 5s.
	// Skew affects only the reported ages of claims, not their safety.
	ClockSkew time.Duration
	// ResponseTime is how long to wait for the peers to respond to a test request. A peer that takes longer is reported
	// as an error. The default is 5s.
	ResponseTime time.Duration
}

func (t Thresholds) withDefaults() Thresholds {
	return Thresholds{RetainedWAL: cmp.Or(t.RetainedWAL, 1<<30), ClockSkew: cmp.Or(t.ClockSkew, 5*time.Second), ResponseTime: cmp.Or(t.ResponseTime, 5*time.Second)}
}

// examination holds the session and the findings while one node is diagnosed. Its check methods add a finding for each
// problem, and return an error only if the check itself could not run.
type examination struct {
	*member
	thresholds Thresholds
	findings   []Finding
	silent     map[string]bool // The peers that did not respond, by name. checkPeers fills it.
}

// add records a finding about the examined node. remedy says how to fix the problem, and format and args describe it.
func (e *examination) add(s Severity, code, remedy, format string, args ...any) {
	e.findings = append(e.findings, Finding{Severity: s, Code: code, Node: e.Name, Text: fmt.Sprintf(format, args...), Remedy: remedy})
}

// LocalNode is the [Node.Name] to pass to [ExamineAll] if the caller does not know the node's name. With any other name,
// ExamineAll reports a finding if the database has a different name in its mesh.
const LocalNode = "here"

// Diagnosis is the result of examining one node.
type Diagnosis struct {
	// Findings is empty if the node is healthy and all its peers respond.
	Findings []Finding
	// Err is why the checks could not be completed, or nil.
	Err error
}

// ExamineAll returns a diagnosis for each node, in order. No findings means that the node is healthy and all its peers
// respond. Each node sees only its own side of the replication between two nodes, so pass all nodes of a mesh. ExamineAll
// then also reports nodes that are not each other's peers, and different databases that identify as the same node, as
// after a backup of one node was restored to another.
//
// Zero fields of l select the default thresholds. ExamineAll writes only a temporary request to the peers, and requires
// the bakery_owner role. It is safe to retry.
func ExamineAll(ctx context.Context, nodes []Node, l Thresholds) []Diagnosis {
	diagnoses := make([]Diagnosis, len(nodes))
	members := make([]*member, len(nodes))

	// The nodes are contacted concurrently, because an unreachable node is slow to time out.
	var wg sync.WaitGroup
	for i, n := range nodes {
		wg.Go(func() { members[i], diagnoses[i].Err = connect(ctx, n) })
	}
	wg.Wait()
	reachable := slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return m == nil })

	for i, m := range members {
		d := &diagnoses[i]
		if checkErr, ok := errors.AsType[*CheckError](d.Err); ok {
			*d = Diagnosis{Findings: checkErr.Findings}
		}
		if m == nil {
			continue
		}

		// Stop at a copied identity. The other checks would describe the node that was copied, which may not be this
		// one.
		copied, isCopied := m.checkIdentity(reachable)
		if isCopied {
			d.Findings = []Finding{copied}
			m.close(ctx)
			continue
		}

		// Examine a copy, because examine changes the member's name while this loop still reads the names.
		examined := *m
		split := m.checkSplit(reachable)
		wg.Go(func() {
			defer examined.close(ctx)
			d.Findings, d.Err = examine(ctx, &examined, l)
			d.Findings = append(d.Findings, split...)
		})
	}
	wg.Wait()
	return diagnoses
}

// examine diagnoses the connected node m with all checks that need no session on another node. With an error, it also
// returns the findings so far. It replaces m.Name with the name that the node has in its mesh.
func examine(ctx context.Context, m *member, l Thresholds) ([]Finding, error) {
	e := &examination{member: m, thresholds: l.withDefaults(), silent: map[string]bool{}}
	if !m.installed || !m.joined {
		e.add(Error, "not_installed", "compactor claim install", "the database is not a node of a mesh")
		return e.findings, nil
	}

	given := m.Name
	e.Name = m.memberName
	if given != m.memberName && given != LocalNode {
		e.add(Error, "other_node", "correct the connection string or the name; if both are right, list every node with --peer to look for a copy.",
			"the connection string of node %s points to node %s; node %s was not checked", given, m.memberName, given)
	}

	// Override unsupported role and database defaults so that the checks can run. They are still
	// reported below.
	const setupSQL = "SET default_transaction_isolation = 'read committed'; SET default_transaction_read_only = off"
	if err := m.exec(ctx, "prepare session", setupSQL); err != nil {
		return nil, err
	}

	// The links are checked after the peers, whose responses show whether a link works now.
	steps := []func(context.Context) error{e.checkBasics, e.checkServerSettings, e.checkPublication, e.checkOrphans, e.checkPeers, e.checkSubscriptions, e.checkSlots}
	for _, step := range steps {
		if err := step(ctx); err != nil {
			return e.findings, err
		}
	}
	return e.findings, nil
}

// checkBasics adds a finding for each local reason why the node cannot grant claims: a missing privilege, a state other
// than active, or an unfinished change of the window. It also warns if the schema's version is not the one that this
// package installs.
func (e *examination) checkBasics(ctx context.Context) error {
	var stats, execute bool
	var version int
	var role string
	err := e.queryRow(ctx, "read grants and schema version", []any{&stats, &execute, &version, &role}, `
SELECT pg_has_role('bakery_owner', 'pg_read_all_stats', 'USAGE'),
       has_schema_privilege('bakery', 'USAGE') AND has_function_privilege('bakery.claim(text, text)', 'EXECUTE'),
       (SELECT max(version) FROM bakery.migrations), quote_ident(current_user)`)
	if err != nil {
		return err
	}
	steps, err := Migrations()
	if err != nil {
		return err
	}

	if !stats {
		e.add(Error, "stats", "GRANT pg_read_all_stats TO bakery_owner;", "role bakery_owner cannot read the heartbeats of the peers, so no claim can be acquired")
	}
	if !execute {
		e.add(Error, "grant", "GRANT bakery_writer TO "+role+";", "role %s may not acquire claims", role)
	}
	if version != latestVersion(steps) {
		e.add(Warning, "schema_version", "compactor claim install", "the schema has version %d, this compactor supports version %d", version, latestVersion(steps))
	}
	if e.state != stateActive {
		e.add(Error, "state", "run compactor claim install again, or finish the removal.", "the node is %s and takes no claims", e.state)
	}
	if e.window == 0 {
		e.add(Error, "window", "compactor claim install", "a change of the window is unfinished, so the node takes no claims")
	}
	return nil
}

func (e *examination) checkServerSettings(ctx context.Context) error {
	findings, err := e.checkSettings(ctx, len(e.peers))
	e.findings = append(e.findings, findings...)
	return err
}

// checkPublication adds a finding if the node has peers, but its publication is missing or does not send exactly the
// node's own rows.
func (e *examination) checkPublication(ctx context.Context) error {
	exists, valid, err := e.publicationState(ctx)
	if err == nil && len(e.peers) > 0 && (!exists || !valid) {
		e.add(Error, "publication", "compactor claim install", "publication bakery does not send exactly this node's rows of 5 tables")
	}
	return err
}

// publicationState reports whether the node has the publication "bakery", and whether that publication is valid. A
// valid publication sends the inserts, updates and deletes of the bakery's five replicated tables, filtered to the
// node's own rows, and no TRUNCATE.
func (m *member) publicationState(ctx context.Context) (exists, valid bool, err error) {
	err = m.queryRow(ctx, "read publication", []any{&exists, &valid}, `
SELECT count(*) > 0, NOT coalesce(bool_or(pubtruncate OR puballtables OR NOT (pubinsert AND pubupdate AND pubdelete)), false)
         AND (SELECT count(*) FROM pg_publication_tables t WHERE t.pubname = 'bakery') = 5
         AND (SELECT count(*) FROM pg_publication_tables t WHERE t.pubname = 'bakery' AND t.rowfilter LIKE '%= ' || $1 || ')') = 5
  FROM pg_publication WHERE pubname = 'bakery'`, fmt.Sprint(m.id))
	return exists, valid, err
}

// checkOrphans warns about leftover rows of the node: claims whose session has ended, and acks whose claim no longer
// exists. It deletes nothing. The SQL function bakery.sweep would delete them.
func (e *examination) checkOrphans(ctx context.Context) error {
	var claims, acks int
	err := e.queryRow(ctx, "count orphaned rows", []any{&claims, &acks}, `
SELECT (SELECT count(*)::int FROM bakery.status() s WHERE s.orphan),
       (SELECT count(*)::int FROM bakery.acks k JOIN bakery.self m ON m.node = k.acker
         WHERE NOT EXISTS (SELECT FROM bakery.claims c WHERE c.node = k.node AND c.ticket = k.ticket))`)
	if err != nil {
		return err
	}
	if claims > 0 {
		e.add(Warning, "orphan_claims", "SELECT bakery.sweep();", "this node has %s without a session; the next writer cleans up automatically", english.Plural(claims, "claim", ""))
	}
	if acks > 0 {
		e.add(Warning, "orphan_acks", "SELECT bakery.sweep();", "this node has %s without a claim", english.Plural(acks, "ack", ""))
	}
	return nil
}

// checkPeers tests the replication to each peer and back, by sending a request (a hello) and waiting up to
// Thresholds.ResponseTime for the responses. It adds a finding for each peer that does not respond, or whose version of
// the member list or of the schema differs from this node's, or whose clock is off by more than Thresholds.ClockSkew.
func (e *examination) checkPeers(ctx context.Context) error {
	if len(e.peers) == 0 {
		return nil
	}

	// Read the heartbeats before the request. If a silent peer's heartbeat changes afterward, the peer is alive, and
	// only the link back to this node is broken.
	var heartbeats string
	err := e.queryRow(ctx, "read heartbeats", []any{&heartbeats}, "SELECT jsonb_object_agg(w.name, w.heartbeat)::text FROM bakery.waiting(0) w")
	if err != nil {
		return err
	}

	var id int64
	sent := time.Now()
	if err := e.queryRow(ctx, "contact peers", []any{&id}, "SELECT bakery.hello('bakery.doctor')"); err != nil {
		return err
	}

	// A timeout is ignored here, because checkResponses reports each unresponsive peer. The slowest
	// response limits the precision of the clock comparison.
	_ = poll(ctx, e.thresholds.ResponseTime, "all peers respond", func(ctx context.Context) (bool, error) {
		var all bool
		err := e.queryRow(ctx, "read responses", []any{&all}, "SELECT bool_and(w.poke IS NOT NULL) FROM bakery.waiting($1) w", id)
		return all, err
	})
	slack := time.Since(sent)

	err = e.checkResponses(ctx, id, slack, heartbeats)
	cleanupErr := e.exec(ctx, "delete the request to the peers", "SELECT bakery.goodbye()")
	return cmp.Or(err, cleanupErr)
}

// checkResponses reads the peers' responses to the request (hello) with the given id. It adds a finding for each peer
// that is silent, has another version of the member list or of the schema, or has a skewed clock, and records the
// silent peers in e.silent.
//
// slack is how long ago the request was sent. A response can be that old, so a peer's clock may seem to be behind by
// that much more. heartbeats is a JSON object with each peer's heartbeat from before the request, by name. A heartbeat
// is a value that changes while the peer is alive.
func (e *examination) checkResponses(ctx context.Context, id int64, slack time.Duration, heartbeats string) error {
	rows, _ := e.conn.Query(ctx, `
SELECT w.name, w.poke IS NOT NULL, coalesce(w.heartbeat <> $2::jsonb ->> w.name AND w.heartbeat NOT LIKE '%/none/%', false),
       coalesce(w.membership, 0), coalesce(w.schema_version, 0),
       coalesce(extract(epoch FROM w.answered_at - clock_timestamp()), 0)::float8, (SELECT max(version) FROM bakery.migrations)
  FROM bakery.waiting($1) w`, id, heartbeats) // ForEachRow returns the error.

	var name string
	var responded, alive bool
	var membership int64
	var schema, localSchema int
	var ahead float64
	_, err := pgx.ForEachRow(rows, []any{&name, &responded, &alive, &membership, &schema, &ahead, &localSchema}, func() error {
		skew := time.Duration(ahead * float64(time.Second))
		switch {
		case !responded:
			e.silent[name] = true
			e.add(Error, "no_response", "check that node and both replication links to it.", "node %s did not respond within %s", name, e.thresholds.ResponseTime)
			if alive {
				e.add(Error, "one_way", failoverRemedy, "node %s receives this node's rows but sends none, as after its failover to a standby or a restore; "+
					"it cannot be skipped, so writers on all nodes wait", name)
			}
			return nil
		case membership != e.membership:
			e.add(Error, "membership", "run compactor claim install (or the removal) again.", "node %s has membership version %d, this node %d", name, membership, e.membership)
		case schema != localSchema:
			e.add(Warning, "schema_version", "compactor claim install", "node %s has schema version %d, this node %d", name, schema, localSchema)
		}
		if skew > e.thresholds.ClockSkew || skew < -e.thresholds.ClockSkew-slack {
			e.add(Warning, "clock", "synchronize the clocks.", "the clock of node %s is off by %s", name, skew.Round(time.Second))
		}
		return nil
	})
	if err != nil {
		return fmt.Errorf("read responses on node %s: %w", e.Name, err)
	}
	return nil
}

// checkSubscriptions checks this node's subscription to each peer.
func (e *examination) checkSubscriptions(ctx context.Context) error {
	for _, peer := range slices.Sorted(maps.Keys(e.peers)) {
		if err := e.checkSubscription(ctx, e.peers[peer], linkName(e.mesh, e.id, peer)); err != nil {
			return err
		}
	}
	return nil
}

// subscriptionState holds the status and options of a logical replication subscription. running means that it has a
// worker, ready that it has copied all tables, and onlyBakery that it reads no other publication. The zero value
// describes a subscription that does not exist.
type subscriptionState struct {
	// exists and enabled are true if the subscription exists and is enabled. running means that it has a worker, ready
	// that it has copied all tables, and onlyBakery that it reads no publication other than the bakery's.
	exists, enabled, running, ready, onlyBakery bool
	// The options synchronous_commit, origin and streaming. stream is the first letter of the catalog's value, which is
	// "f" for off.
	syncCommit, origin, stream string
	// The number of apply and sync errors so far.
	errors int64
}

// subscriptionState returns the state of the named subscription in the node's database. A missing subscription is not
// an error, and gives the zero state. The query works on all supported versions, although PostgreSQL 16 added suborigin
// and changed the type of substream, and PostgreSQL 19 renamed sync_error_count.
func (m *member) subscriptionState(ctx context.Context, name string) (s subscriptionState, err error) {
	dest := []any{&s.exists, &s.enabled, &s.running, &s.ready, &s.onlyBakery, &s.syncCommit, &s.origin, &s.stream, &s.errors}
	err = m.queryRow(ctx, "read subscription "+name, dest, subscriptionSQL(`
SELECT true, s.subenabled, EXISTS (SELECT FROM pg_stat_subscription w WHERE w.subid = s.oid AND w.pid IS NOT NULL),
       (SELECT coalesce(bool_and(t.srsubstate = 'r'), false) FROM pg_subscription_rel t WHERE t.srsubid = s.oid),
       s.subpublications = ARRAY['bakery'], s.subsynccommit, coalesce(s.origin, 'any'), s.stream,
       coalesce((SELECT x.apply_error_count + coalesce(counts -> 'sync_table_error_count', counts -> 'sync_error_count')::bigint
                   FROM pg_stat_subscription_stats x, to_jsonb(x) AS counts WHERE x.subid = s.oid), 0)
  FROM (SELECT p.oid, p.subname, p.subdbid, p.subenabled, p.subpublications, p.subsynccommit, left(p.substream::text, 1) AS stream,
               `+originSQL(m.version)+` AS origin FROM pg_subscription p) s %s`), name)
	if errors.Is(err, pgx.ErrNoRows) {
		return subscriptionState{}, nil
	}
	return s, err
}

// checkSubscription adds findings if the subscription with the given name is missing, is not replicating, or has
// options that break the protocol. peer is the name of the node that it subscribes to. checkPeers must have run before,
// because past replication errors are reported only for a peer that did not respond.
func (e *examination) checkSubscription(ctx context.Context, peer, name string) error {
	s, err := e.subscriptionState(ctx, name)
	if err != nil {
		return err
	}
	if !s.exists {
		e.add(Error, "subscription_missing", "compactor claim install", "there is no subscription to node %s", peer)
		return nil
	}

	switch {
	case !s.enabled:
		e.add(Error, "subscription_disabled", "ALTER SUBSCRIPTION "+name+" ENABLE;", "the subscription to node %s is disabled", peer)
	case !s.running:
		e.add(Error, "subscription_down", "read this server's log; the peer may be down or rejecting the login.", "the subscription to node %s has no worker", peer)
	case !s.ready:
		e.add(Error, "subscription_copying", "wait, and read this server's log.", "the subscription to node %s has not copied every table", peer)
	}
	// Report errors only for a silent peer. The counter never decreases, and every restart of the peer increments it,
	// so a healthy link can have errors too.
	if s.errors > 0 && e.silent[peer] {
		e.add(Warning, "subscription_errors", "read this server's log.",
			"the subscription to node %s has failed %s", peer, english.Plural(int(s.errors), "time", ""))
	}

	if s.syncCommit != "local" {
		e.add(Error, "subscription_commit", "ALTER SUBSCRIPTION "+name+" SET (synchronous_commit = local);", "the subscription to node %s has synchronous_commit %s: every ack is delayed", peer, s.syncCommit)
	}
	if s.origin != "any" {
		e.add(Error, "subscription_origin", "ALTER SUBSCRIPTION "+name+" SET (origin = any);", "the subscription to node %s has origin %s: acks are not sent", peer, s.origin)
	}
	if !s.onlyBakery {
		e.add(Error, "subscription_publications", "ALTER SUBSCRIPTION "+name+" SET PUBLICATION bakery;", "the subscription to node %s reads other publications too, which defeats the row filters", peer)
	}
	return nil
}

// originSQL returns the SQL expression for the origin option of the pg_subscription row p. version is the
// server_version_num. Before PostgreSQL 16, which added the option, the expression is NULL.
func originSQL(version int) string {
	if version >= 160000 {
		return "p.suborigin"
	}
	return "NULL::text"
}

// failoverRemedy is the advice for a node that seems to be a promoted standby or a restored backup. Installing again
// recreates such a node's replication slots and subscriptions.
const failoverRemedy = "compactor claim install, with every node listed at its current address"

// checkSlots checks the replication slots through which this node sends its rows to each peer. It adds a finding for a
// slot that is missing or inactive, has lost its WAL, or retains more WAL than the threshold.
func (e *examination) checkSlots(ctx context.Context) error {
	for _, peer := range slices.Sorted(maps.Keys(e.peers)) {
		name := e.peers[peer]
		slot := linkName(e.mesh, peer, e.id)
		var active, lost bool
		var retained int64
		err := e.conn.QueryRow(ctx, `
SELECT s.active, s.wal_status = 'lost' OR coalesce(to_jsonb(s) ->> 'invalidation_reason', '') <> '',
       coalesce(pg_wal_lsn_diff(pg_current_wal_lsn(), s.restart_lsn), 0)::bigint
  FROM pg_replication_slots s WHERE s.slot_name = $1`, slot).Scan(&active, &lost, &retained)
		if errors.Is(err, pgx.ErrNoRows) {
			e.add(Error, "slot_missing", failoverRemedy, "there is no replication slot for node %s, as after a failover to a standby or a restore; "+
				"writers on all nodes may wait until this is repaired", name)
			continue
		}
		if err != nil {
			return fmt.Errorf("read slot %s on node %s: %w", slot, e.Name, err)
		}

		switch {
		case lost:
			e.add(Error, "slot_lost", "compactor claim install", "the replication slot for node %s has lost its WAL", name)
		case !active:
			e.add(Error, "slot_inactive", "check node "+name+": it is down, or its subscription is disabled or failing.", "the replication slot for node %s is inactive", name)
		}
		if retained > e.thresholds.RetainedWAL {
			e.add(Warning, "slot_retains", "bring node "+name+" back, or remove it: compactor claim install --remove "+name, "the replication slot for node %s retains %d MiB of WAL", name, retained>>20)
		}
	}
	return nil
}
