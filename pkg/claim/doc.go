// Package claim provides a per-table lock, the claim, that lets one writer at a time commit to an
// Iceberg table.
//
// An Iceberg commit is a compare-and-swap in the catalog. If two writers start from the same
// snapshot, the catalog rejects the second commit. Writers avoid that conflict as follows:
//
//  1. Call [Open] once, and [Claimer.Acquire] before loading the table.
//  2. Do the work under [Claim.Context], which is canceled if the claim is lost.
//  3. Call [Claim.Verify], and commit before the deadline that it returns. If [Claim.IsRecent] is false,
//     release the claim instead, and start again.
//  4. Call [Claim.Release] on every exit path, after the commit has returned.
//
// A writer with long work can poll [Claim.Contended], and release the claim early if another waits.
//
// The claim is cooperative and can be lost. It does not replace the catalog's compare-and-swap,
// which keeps the table consistent in every case.
//
// # Authority
//
// The authority decides who holds a claim and who is next. It is PostgreSQL, or the kernel in file
// mode. A process never infers from local state that it holds a claim: Verify queries the
// authority, and treats a missing response as a loss. A process may decide locally that its claim
// is lost, which is always safe.
//
// # Clock
//
// Leases are measured on the local monotonic clock, which keeps running while the process is
// paused. Timestamps of different machines are never compared. Each successful check renews the
// lease (30s by default) from the time the query was sent. PostgreSQL terminates a session that has
// been idle for one lease, measured from its response, which is later. A paused writer therefore
// considers its claim lost before another writer can acquire it.
//
// The hold times in status output are reported by the holder, using the server's clock. They are
// informational only.
//
// # States
//
//	Acquire ──▶ waiting ──granted──▶ held ──Release──▶ released
//	               │                  │
//	               │ timeout, cancel  │ check failed, session terminated,
//	               ▼                  ▼ or lease expired
//	          not acquired           lost
//
// A waiting writer blocks in PostgreSQL's first-in, first-out lock queue, with no server-side timeout. It looks up the
// holder over short-lived connections. Once the claim is held, one goroutine owns the connection and checks the claim
// every 5s (more often in bakery mode). It reads from the connection between checks to detect a terminated session
// immediately. Released and lost are terminal: the claim's context is canceled, Verify returns [ErrLost], and Release
// is still safe to call.
//
// # Guarantees
//
//   - The authority never grants two claims with the same key and mode at the same time (except
//     with [DeadPeerEscape], and on a ColdFront mesh; see [Claim.IsRecent]). A holder detects a revoked
//     claim within one lease, and no later than its next Verify.
//   - When a claim is lost, its context is canceled with a [*LostError] as the cause.
//   - When Acquire returns an error, nothing is held or queued.
//   - Release ignores the cancellation of its context, and is bounded by Timing.Release.
//   - A writer that queued before a Release precedes the releasing writer's next Acquire. In file
//     mode this applies only to the first waiter.
//   - A commit that starts after Verify and finishes before its deadline is covered by the claim,
//     unless the connection breaks or the claim is revoked in between. A claim that is lost for another
//     reason keeps its lock until that deadline or Release. In coldfront mode, a check that fails with a
//     SQL error also revokes the claim, because the error aborts the transaction that holds it.
//
// # Failures
//
//	Event                          The writer sees            The table becomes available
//	writer returns or panics       deferred Release           immediately
//	writer is killed               -                          when the server sees the disconnect
//	writer is paused (SIGSTOP)     lost, when it resumes      after one lease
//	network drops all packets      lost after one lease       after one lease
//	connection is reset            lost immediately           immediately
//	session is terminated          lost immediately           immediately
//	check fails with a SQL error   lost immediately           on Release, or at Verify's deadline
//	the same, in coldfront mode    lost immediately           immediately
//	PostgreSQL restarts            lost immediately           immediately
//	standby is promoted            lost within one lease of   one lease after the promotion
//	                               the old primary's failure
//	waiter is killed               -                          it leaves the queue within 5s
//	waiter is paused               -                          one lease after its turn comes
//	parent context is canceled     cancellation; still held   on Release
//	PostgreSQL is unreachable      Acquire fails              -
//	standby, pooler, bad TLS,      *SetupError from Open      -
//	missing grant or mesh setting
//	no majority (bakery mode)      lost after half a window   on Release, or at Verify's deadline
//	node is skipped (ColdFront)    IsRecent is false          on other nodes, after 10 to 15s
//	network partition (ColdFront)  nothing                    on both sides, although it is held
//	lock file removed (file mode)  lost within 5s             immediately, unless the key's other
//	                                                          lock file remains (see Keys)
//
// # Modes
//
// All writers of a table must use the same mode. A mesh is a set of PostgreSQL nodes that replicate
// to each other.
//
// [ModeColdFront] shares the lock of ColdFront, a PostgreSQL extension that writes Iceberg tables.
// It calls ColdFront's claim function in a transaction that stays open while the claim is held. It
// claims every reference in coldfront.tiered_views that names the table, ignoring quotes and case.
// On a mesh, a canceled wait may leave a claim row, which ColdFront removes when the table is next
// claimed. Betas of ColdFront do not remove that row, so they are supported only without a mesh.
// ColdFront treats a silent node as crashed, so a writer on a mesh should commit only under a claim that
// was granted recently. Even that claim may not be exclusive: in a network partition, and for seconds
// after a node's restart, ColdFront grants it on both sides. This package cannot detect that.
//
// [ModeBakery] runs a variant of Lamport's bakery algorithm on a mesh of plain PostgreSQL nodes. A
// writer first queues for a node-local lock. It then inserts a row with a numbered ticket, which
// replicates to the peers. The peers acknowledge claims in ticket order. The claim is granted when
// each peer has acknowledged it or is known to be dead. The lease is half of the mesh's window: a writer
// that has no contact with a majority for that long loses its claim. Package
// [compactor/pkg/claim/bakery] installs the schema and defines the protocol's terms.
//
// [ModeAdvisory] takes a session-level advisory lock on one PostgreSQL server. [ModeFile] locks a local file with
// flock(2). [ModeNone] takes no lock. [ModeAuto] selects coldfront or bakery, whichever is installed, and advisory on
// plain PostgreSQL. It fails if both are installed, or if an installation is unusable or in another database of the
// server. It also fails if the database was removed from a mesh, or has Spock but neither installation. It requires a
// DSN and never selects ModeNone.
//
// # Keys
//
// A key names a table by realm, namespace and name. If it also has the table's UUID, Acquire takes a
// second lock on the UUID, in the same session. Writers that spell the name differently then still
// exclude each other. A granted claim holds both locks. To avoid a deadlock while it acquires them, a writer
// releases the name before it queues for the UUID, and never waits for the name while it holds the UUID.
// ColdFront mode needs no second lock.
//
// # Other languages
//
// Any program with a direct PostgreSQL connection can acquire the same claims. The table is
// identified by [Key.String]. In advisory mode:
//
//	SET idle_session_timeout = '30s';
//	SELECT pg_advisory_lock(hashtextextended('iceberg:' || 'analytics"sales"."orders"', 0));
//	-- load the table, write, commit to the catalog; run any query every 5s
//	SELECT pg_advisory_unlock(hashtextextended('iceberg:' || 'analytics"sales"."orders"', 0));
//
// In bakery mode:
//
//	CALL bakery.acquire('analytics"sales"."orders"', 'my-writer'); -- returns the ticket
//	SELECT bakery.keep(ticket);    -- every few seconds and before the commit
//	SELECT bakery.release('analytics"sales"."orders"', ticket);
//
// In coldfront mode, where the table is identified by its iceberg_table in coldfront.tiered_views, or
// by [Key.ColdFront] if it is not registered there:
//
//	BEGIN;
//	SELECT coldfront._claim_iceberg_external('"ice"."sales"."orders"');
//	-- load the table, write, commit to the catalog
//	COMMIT;
//
// In file mode, where HASH is the key's SHA-256 in hexadecimal:
//
//	flock HASH.queue flock HASH.lock COMMAND
//
// Always wait with a blocking call, as above. A writer that polls with a try-lock, or omits the queue
// file, is still excluded. But it has no place in the queue, and the holder cannot tell that it waits.
package claim
