-- The writer API. Call each function as a single statement outside a transaction block, on one
-- dedicated session. Close the session after any error: its node-local lock survives a rollback.
--
-- Every SECURITY DEFINER function of the schema disables JIT. PostgreSQL estimates thousands of rows
-- for the statistics views and compiles the queries that read them. That takes seconds per call, and
-- a claim makes dozens of calls. On the functions, the setting also covers plain SQL writers and
-- apply workers.

-- Acquires the table's node-local lock, with no timeout. Does nothing if this session holds it.
CREATE FUNCTION bakery.lock(p_table text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  PERFORM bakery._check_key(p_table);
  PERFORM bakery._require_ready();
  IF NOT bakery._owns(p_table) THEN
    PERFORM pg_advisory_lock(bakery._owner_key(p_table));
  END IF;
END
$$;

-- Acquires the node-local lock, deletes the claims of dead local writers, and inserts a claim with a
-- new ticket, all in one transaction. Returns the ticket. A dead writer's claim is deleted even if
-- this session reuses its PID, as can happen after a server restart.
CREATE FUNCTION bakery.claim(p_table text, p_holder text DEFAULT '') RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_ticket bigint;
BEGIN
  PERFORM bakery._check_key(p_table);
  PERFORM bakery._require_accepting(); -- Fail before taking a lock that would outlive the error.
  IF NOT bakery._owns(p_table) THEN
    PERFORM pg_advisory_lock(bakery._owner_key(p_table));
  ELSIF EXISTS (SELECT FROM bakery.claims WHERE table_name = p_table AND node = v_me AND pid = pg_backend_pid()
                   AND claimed_at >= (SELECT a.backend_start FROM pg_stat_get_activity(pg_backend_pid()) a)) THEN
    RAISE EXCEPTION 'bakery: this session already has a claim on %', p_table USING ERRCODE = 'BK003';
  END IF;
  PERFORM pg_advisory_xact_lock(bakery._gate_key(p_table));
  PERFORM bakery._reap(p_table, v_me);
  PERFORM bakery._ack_all(p_table, v_me);
  DELETE FROM bakery.hellos WHERE node = v_me AND pid = pg_backend_pid();
  LOOP
    v_ticket := bakery._draw(p_table, v_me);
    INSERT INTO bakery.claims (node, ticket, table_name, pid, holder)
    VALUES (v_me, v_ticket, p_table, pg_backend_pid(), p_holder)
    ON CONFLICT DO NOTHING;
    EXIT WHEN FOUND;
  END LOOP;
  PERFORM bakery._raise_floor(p_table, v_ticket);
  PERFORM bakery._trace('claim', p_table, v_ticket);
  RETURN v_ticket;
END
$$;

-- Requests every peer's floor for the table and returns the request ID. Each response raises the
-- local floor, and a majority covers every ticket that has ever entered. bakery.claim deletes the
-- request.
CREATE FUNCTION bakery.hello(p_table text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_id bigint := -nextval('bakery.hello_ids');
BEGIN
  PERFORM bakery._check_key(p_table);
  DELETE FROM bakery.hellos WHERE node = v_me AND pid = pg_backend_pid();
  INSERT INTO bakery.hellos (node, id, table_name, pid) VALUES (v_me, v_id, p_table, pg_backend_pid());
  RETURN v_id;
END
$$;

-- Deletes this session's hello request, if any.
CREATE FUNCTION bakery.goodbye() RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  DELETE FROM bakery.hellos WHERE node = bakery._me() AND pid = pg_backend_pid()
$$;

-- Returns one row per peer: whether it acked the ticket, its heartbeat, its latest response to the
-- ticket or hello, and its claim that precedes the ticket, if any. Read-only.
CREATE FUNCTION bakery.waiting(p_about bigint)
RETURNS TABLE (node integer, name text, acked boolean, heartbeat text, poke bigint, reach jsonb, membership bigint,
               schema_version integer, answered_at timestamptz, behind_ticket bigint, behind_holder text, behind_since timestamptz)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN QUERY
  SELECT p.node, p.name,
         EXISTS (SELECT FROM bakery.acks k WHERE k.acker = p.node AND k.node = me.node AND k.ticket = p_about),
         h.heartbeat, a.poke, a.reach, a.membership, a.schema_version, a.answered_at,
         b.ticket, b.holder, coalesce(b.entered_at, b.claimed_at)
    FROM bakery.self me
    CROSS JOIN bakery.peers p
    JOIN bakery._heartbeats() h ON h.node = p.node
    LEFT JOIN bakery.answers a ON a.acker = p.node AND a.node = me.node AND a.about = p_about
    LEFT JOIN LATERAL (
      SELECT c.ticket, c.holder, c.entered_at, c.claimed_at
        FROM bakery.claims m JOIN bakery.claims c ON c.table_name = m.table_name AND c.node = p.node
       WHERE m.node = me.node AND m.ticket = p_about AND (c.entered_at IS NOT NULL OR c.ticket < p_about)
       ORDER BY c.entered_at NULLS LAST, c.ticket LIMIT 1) b ON true
   ORDER BY p.node;
END
$$;

-- Updates the claim so that peers reevaluate it and respond. Returns the poke's sequence number, or
-- NULL if the claim no longer exists.
CREATE FUNCTION bakery.poke(p_ticket bigint) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_poke bigint;
BEGIN
  UPDATE bakery.claims SET poke = poke + 1
   WHERE node = v_me AND ticket = p_ticket AND pid = pg_backend_pid() RETURNING poke INTO v_poke;
  RETURN v_poke;
END
$$;

-- Marks the claim as entered (held) if every peer has acked it or is skipped. A peer in p_skip is
-- skipped only if its heartbeat still equals the value the caller observed. Returns false if the
-- claim must keep waiting or no longer exists.
CREATE FUNCTION bakery.enter(p_ticket bigint, p_skip integer[] DEFAULT '{}', p_heartbeats text[] DEFAULT '{}') RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_table text := (SELECT table_name FROM bakery.claims WHERE node = v_me AND ticket = p_ticket);
BEGIN
  IF v_table IS NULL THEN
    RETURN false;
  END IF;
  PERFORM pg_advisory_xact_lock(bakery._gate_key(v_table));
  UPDATE bakery.claims m SET entered_at = coalesce(m.entered_at, clock_timestamp())
   WHERE m.node = v_me AND m.ticket = p_ticket AND m.pid = pg_backend_pid()
     AND NOT EXISTS (SELECT FROM bakery.claims o WHERE o.table_name = v_table AND o.node = v_me AND o.ticket < p_ticket)
     AND NOT EXISTS (
       SELECT FROM bakery._heartbeats() h
        WHERE NOT EXISTS (SELECT FROM bakery.acks k WHERE k.acker = h.node AND k.node = v_me AND k.ticket = p_ticket)
          AND NOT EXISTS (SELECT FROM unnest(p_skip, p_heartbeats) s (node, heartbeat)
                           WHERE s.node = h.node AND s.heartbeat = h.heartbeat));
  IF NOT FOUND THEN
    RETURN false;
  END IF;
  PERFORM bakery._trace('enter', v_table, p_ticket, NULL, array_to_string(p_skip, ','));
  RETURN true;
END
$$;

-- Reports whether this session still holds the claim.
CREATE FUNCTION bakery.holding(p_ticket bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  RETURN EXISTS (SELECT FROM bakery.claims
                  WHERE node = bakery._me() AND ticket = p_ticket AND pid = pg_backend_pid() AND entered_at IS NOT NULL);
END
$$;

-- Deletes the claim and acks the claims waiting for it, in one transaction. The session keeps the
-- node-local lock, so it stays ahead of other local writers.
CREATE FUNCTION bakery.withdraw(p_ticket bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_table text := (SELECT table_name FROM bakery.claims WHERE node = v_me AND ticket = p_ticket);
  v_deleted boolean;
BEGIN
  IF v_table IS NULL THEN
    RETURN false;
  END IF;
  PERFORM pg_advisory_xact_lock(bakery._gate_key(v_table));
  DELETE FROM bakery.claims WHERE node = v_me AND ticket = p_ticket AND pid = pg_backend_pid();
  v_deleted := FOUND;
  DELETE FROM bakery.pokes WHERE ticket = p_ticket;
  PERFORM bakery._ack_all(v_table, v_me);
  PERFORM bakery._trace('withdraw', v_table, p_ticket);
  RETURN v_deleted;
END
$$;

-- Withdraws the claim and releases the node-local lock. The gate is held until the transaction ends,
-- so the lock's next owner sees the deletion. Returns false if the claim no longer existed.
CREATE FUNCTION bakery.release(p_table text, p_ticket bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._require_ready();
  v_deleted boolean;
BEGIN
  PERFORM bakery._check_key(p_table);
  PERFORM pg_advisory_xact_lock(bakery._gate_key(p_table));
  DELETE FROM bakery.claims WHERE node = v_me AND ticket = p_ticket AND table_name = p_table AND pid = pg_backend_pid();
  v_deleted := FOUND;
  DELETE FROM bakery.pokes WHERE ticket = p_ticket;
  PERFORM bakery._ack_all(p_table, v_me);
  PERFORM bakery._trace('release', p_table, p_ticket);
  IF bakery._owns(p_table) THEN
    PERFORM pg_advisory_unlock(bakery._owner_key(p_table));
  END IF;
  RETURN v_deleted;
END
$$;
