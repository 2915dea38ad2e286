-- Internal helpers that only the owner may call. They inherit the caller's search path and
-- schema-qualify every bakery object. PL/pgSQL is used to cache query plans for the session, and SQL
-- where the function should be inlined.

CREATE FUNCTION bakery._me() RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT s.node FROM bakery.self s);
END
$$;

-- Returns the key of the table's node-local lock. A writer holds this lock from before it inserts
-- its claim until after it releases the claim.
CREATE FUNCTION bakery._owner_key(p_table text) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT pg_catalog.hashtextextended('bakery owner ' || p_table, 0) $$;

-- Returns the key of the table's gate, a transaction-level lock that serializes drawing a ticket,
-- entering, acking and releasing.
CREATE FUNCTION bakery._gate_key(p_table text) RETURNS bigint LANGUAGE sql IMMUTABLE AS
$$ SELECT pg_catalog.hashtextextended('bakery gate ' || p_table, 0) $$;

-- Returns milliseconds since 2020 by the local clock. Tickets store 41 bits, enough until 2089.
CREATE FUNCTION bakery._clock_ms() RETURNS bigint LANGUAGE sql VOLATILE AS
$$ SELECT (extract(epoch FROM pg_catalog.clock_timestamp()) * 1000)::bigint - 1577836800000 $$;

CREATE FUNCTION bakery._schema_version() RETURNS integer LANGUAGE plpgsql STABLE AS $$
BEGIN
  RETURN (SELECT coalesce(max(m.version), 0) FROM bakery.migrations m);
END
$$;

CREATE FUNCTION bakery._trace(p_event text, p_table text, p_ticket bigint, p_peer integer DEFAULT NULL, p_detail text DEFAULT NULL)
RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  IF (SELECT s.tracing FROM bakery.self s) THEN
    INSERT INTO bakery.trace (node, event, table_name, ticket, peer, detail)
    VALUES (bakery._me(), p_event, p_table, p_ticket, p_peer, p_detail);
  END IF;
END
$$;

-- Reports whether this session holds the table's node-local lock.
CREATE FUNCTION bakery._owns(p_table text) RETURNS boolean LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  RETURN EXISTS (
    SELECT FROM pg_locks l
     WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted AND l.pid = pg_backend_pid()
       AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
       AND ((l.classid::bigint << 32) | l.objid::bigint) = bakery._owner_key(p_table));
END
$$;

-- Returns the PID that holds the table's node-local lock, or NULL.
CREATE FUNCTION bakery._owner_pid(p_table text) RETURNS integer LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  RETURN (
    SELECT l.pid FROM pg_locks l
     WHERE l.locktype = 'advisory' AND l.objsubid = 1 AND l.granted
       AND l.database = (SELECT d.oid FROM pg_database d WHERE d.datname = current_database())
       AND ((l.classid::bigint << 32) | l.objid::bigint) = bakery._owner_key(p_table)
     LIMIT 1);
END
$$;

-- Checks that this session can run the protocol and returns the local node number.
--
-- A snapshot taken before the gate is acquired would be stale. Only READ COMMITTED takes a new
-- snapshot for each statement, and the role or database may default to another isolation level.
CREATE FUNCTION bakery._require_ready() RETURNS integer LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_me integer := bakery._me();
BEGIN
  IF pg_is_in_recovery() THEN
    RAISE EXCEPTION 'bakery: this server is a standby' USING ERRCODE = 'BK001', HINT = 'Connect to the primary.';
  END IF;
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE EXCEPTION 'bakery: claims need the isolation level READ COMMITTED, not %', current_setting('transaction_isolation')
      USING ERRCODE = 'BK002', HINT = 'SET default_transaction_isolation = ''read committed'' in this session.';
  END IF;
  IF v_me IS NULL THEN
    RAISE EXCEPTION 'bakery: this database is not a node of a mesh' USING ERRCODE = 'BK008', HINT = 'Run: compactor claim install.';
  END IF;
  IF NOT pg_has_role('bakery_owner', 'pg_read_all_stats', 'USAGE') THEN
    RAISE EXCEPTION 'bakery: role bakery_owner cannot read the heartbeats of the peers'
      USING ERRCODE = 'BK005', HINT = 'GRANT pg_read_all_stats TO bakery_owner;';
  END IF;
  -- The walsender sends only flushed WAL. With "off", every ack would wait for the WAL writer.
  PERFORM set_config('synchronous_commit', 'local', true);
  RETURN v_me;
END
$$;

-- Raises an error unless this node accepts new claims.
CREATE FUNCTION bakery._require_accepting() RETURNS void LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_self bakery.self := (SELECT s FROM bakery.self s);
BEGIN
  IF v_self.state <> 'active' THEN
    RAISE EXCEPTION 'bakery: this node is % and does not accept claims', v_self.state USING ERRCODE = 'BK004';
  ELSIF v_self.claim_window IS NULL THEN
    RAISE EXCEPTION 'bakery: a change of the window is unfinished' USING ERRCODE = 'BK010', HINT = 'Run: compactor claim install.';
  END IF;
END
$$;

-- The installer locks bakery.claims while it stops a node's claims. This trigger runs after the insert
-- has its own lock, so either the installer sees the claim or the claim sees the installer's change.
CREATE FUNCTION bakery._before_claim() RETURNS trigger LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  PERFORM bakery._require_accepting();
  RETURN NEW;
END
$$;
CREATE TRIGGER before_claim BEFORE INSERT ON bakery.claims FOR EACH ROW EXECUTE FUNCTION bakery._before_claim();

-- Every function that takes a key rejects a malformed one, which would exclude no other writer.
--
-- Raises an error unless the key is a realm followed by at least two quoted names, or is reserved
-- by compactor. These realms are taken for mistakes: a word and a dot at the end, which suggest an
-- unquoted name; surrounding spaces; and the prefix of an advisory lock's key.
CREATE FUNCTION bakery._check_key(p_table text) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  IF p_table ~ '^[^"]+"([^"]|"")+"([.]"([^"]|"")+")+$' AND p_table !~ '^([^"]*([[:alnum:]_][.]|[[:space:]])"|[[:space:]]|iceberg:)'
     OR p_table IN ('bakery.membership', 'bakery.doctor') THEN
    RETURN;
  END IF;
  RAISE EXCEPTION 'bakery: malformed key %', quote_nullable(p_table) USING ERRCODE = 'BK011',
    HINT = 'Write the realm, then the namespace and the table in double quotes, as in lake"sales"."orders". '
           'compactor claim status TABLE prints the key.';
END
$$;

-- Returns each peer's heartbeat, which combines the number of rows applied from it with the latest
-- feedback from its apply worker. Compare heartbeats only for equality, because reply_time uses the
-- peer's clock. The walsender is looked up by slot, because application_name can be overridden. The
-- function is STABLE so that it can be inlined.
CREATE FUNCTION bakery._heartbeats() RETURNS TABLE (node integer, heartbeat text) LANGUAGE sql STABLE AS $$
  SELECT p.node, concat(coalesce(c.receipts, 0), '/', coalesce(extract(epoch FROM r.reply_time)::text, 'none'), '/',
                        coalesce(s.confirmed_flush_lsn::text, 'none'))
    FROM bakery.peers p
    LEFT JOIN bakery.contacts c ON c.node = p.node
    LEFT JOIN pg_catalog.pg_replication_slots s ON s.slot_name = p.slot
    LEFT JOIN pg_catalog.pg_stat_replication r ON r.pid = s.active_pid
$$;

CREATE FUNCTION bakery._raise_floor(p_table text, p_ticket bigint) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  INSERT INTO bakery.floors AS f (table_name, ticket) VALUES (p_table, p_ticket)
  ON CONFLICT (table_name) DO UPDATE SET ticket = excluded.ticket WHERE f.ticket < excluded.ticket;
END
$$;

-- Acks every peer claim that no local claim precedes. A visible claim without an ack is implicitly
-- deferred, so there is no deferral list for a release to miss. The caller must hold the gate.
CREATE FUNCTION bakery._ack_all(p_table text, p_me integer) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_ack record;
BEGIN
  FOR v_ack IN
    INSERT INTO bakery.acks (acker, node, ticket)
    SELECT p_me, c.node, c.ticket
      FROM bakery.claims c
     WHERE c.table_name = p_table AND c.node <> p_me
       AND NOT EXISTS (SELECT FROM bakery.claims o
                        WHERE o.table_name = p_table AND o.node = p_me
                          AND (o.entered_at IS NOT NULL OR o.ticket < c.ticket))
    ON CONFLICT DO NOTHING
    RETURNING node, ticket
  LOOP
    PERFORM bakery._trace('ack', p_table, v_ack.ticket, v_ack.node);
  END LOOP;
END
$$;

-- Deletes the claims left by dead local writers. The caller must hold the gate and the node-local
-- lock, which guarantees that no live local writer has a claim on the table. Each peer deletes its
-- own acks when the deletion is replicated to it.
CREATE FUNCTION bakery._reap(p_table text, p_me integer) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_claim record;
BEGIN
  FOR v_claim IN DELETE FROM bakery.claims c WHERE c.table_name = p_table AND c.node = p_me RETURNING c.ticket LOOP
    PERFORM bakery._trace('reap', p_table, v_claim.ticket);
  END LOOP;
END
$$;

-- Returns a ticket larger than any this node has seen for the table, laid out as
-- milliseconds << 22 | node << 12 | sequence number. The caller must hold the gate.
CREATE FUNCTION bakery._draw(p_table text, p_me integer) RETURNS bigint LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_seen bigint := greatest((SELECT max(c.ticket) FROM bakery.claims c WHERE c.table_name = p_table),
                            (SELECT f.ticket FROM bakery.floors f WHERE f.table_name = p_table), 0);
BEGIN
  RETURN (greatest(bakery._clock_ms(), (v_seen >> 22) + 1) << 22) | (p_me::bigint << 12) | (nextval('bakery.draws') & 4095);
END
$$;
