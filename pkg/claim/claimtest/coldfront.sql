-- A fake of the parts of ColdFront 1.0 that an external committer uses. It preserves
-- the behavior that a caller can observe:
--   * Each table has a node-local, transaction-scoped lock with ColdFront's exact key.
--   * On a mesh, a second session writes the claim row, so the row commits
--     immediately and outlives a canceled statement.
--   * The wait for peers has no timeout. Node 2 acks only if it has no earlier claim.
--   * Node 2 skips node 1 once that has applied no changes for a while; see peer.go.
--   * The release is scheduled only when the claim function returns, so a session
--     that ends earlier leaves its row behind. No function removes a row on request.
--   * The next claim on the table, from either node, removes such a row.
--   * A transaction that claims a table again keeps its first ticket.
--   * A ticket is later than the open claims of node 2. The claim waits up to 10 s for
--     the clock to pass them, and otherwise fails.
--   * A Spock node rejects claims without the mesh settings, without a row in
--     peer_slots for each peer, or if wal_sender_timeout would let an idle peer seem dead.
CREATE SCHEMA coldfront;

CREATE TABLE coldfront.tiered_views (
    schema_name   text    NOT NULL,
    relname       text    NOT NULL,
    iceberg_table text    NOT NULL UNIQUE,
    is_writable   boolean NOT NULL DEFAULT true,
    PRIMARY KEY (schema_name, relname)
);
CREATE TABLE coldfront.storage_secret (
    name              text    PRIMARY KEY DEFAULT 'cf_storage',
    storage_type      text    NOT NULL DEFAULT 's3' CHECK (storage_type IN ('s3', 'azure')),
    key_id            text,
    secret            text,
    endpoint          text,
    region            text    NOT NULL DEFAULT 'us-east-1',
    url_style         text    NOT NULL DEFAULT 'path',
    use_ssl           boolean NOT NULL DEFAULT false,
    connection_string text,
    vended            boolean NOT NULL DEFAULT false,
    CHECK (vended OR CASE storage_type WHEN 's3' THEN num_nulls(key_id, secret) = 0 ELSE connection_string IS NOT NULL END)
);

CREATE TABLE coldfront.claims (
    iceberg_table text NOT NULL,
    ticket        bigint PRIMARY KEY
);
CREATE TABLE coldfront.claim_acks (
    ticket        bigint NOT NULL,
    ack_from_name name   NOT NULL,
    iceberg_table text   NOT NULL,
    PRIMARY KEY (ticket, ack_from_name)
);
CREATE TABLE coldfront.deferred_acks (
    pending_ticket bigint NOT NULL,
    ack_for_ticket bigint NOT NULL,
    iceberg_table  text   NOT NULL,
    PRIMARY KEY (pending_ticket, ack_for_ticket)
);

CREATE TABLE coldfront.peer_slots (
    subscriber name NOT NULL,
    provider   name NOT NULL,
    slot_name  name NOT NULL,
    PRIMARY KEY (subscriber, provider)
);

CREATE FUNCTION coldfront._bakery_armed() RETURNS boolean LANGUAGE sql STABLE AS $$
    SELECT coalesce(current_setting('snowflake.node', true), '') <> ''
       AND coalesce(current_setting('coldfront.loopback_dsn', true), '') <> ''
$$;

-- Runs and commits a statement in a separate session.
CREATE FUNCTION coldfront._double_aside(p_sql text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
BEGIN
    IF NOT 'double_aside' = ANY (coalesce(public.dblink_get_connections(), '{}')) THEN
        PERFORM public.dblink_connect('double_aside', current_setting('coldfront.loopback_dsn'));
    END IF;
    PERFORM public.dblink_exec('double_aside', p_sql);
END $$;
REVOKE ALL ON FUNCTION coldfront._double_aside(text) FROM PUBLIC;

-- Fails unless node 1 could tell whether each of its peers is alive. No replication slot exists in the fake.
CREATE FUNCTION coldfront._double_check_mesh() RETURNS void LANGUAGE plpgsql AS $$
DECLARE
    v_heartbeat_ms int := (SELECT reset_val::int / 2 FROM pg_settings WHERE name = 'wal_sender_timeout');
    v_peer         name;
BEGIN
    IF v_heartbeat_ms NOT BETWEEN 1 AND current_setting('coldfront.peer_alive_window_ms')::int - 1 THEN
        RAISE EXCEPTION 'wal_sender_timeout does not suit the window' USING HINT = 'Lower it.';
    END IF;
    SELECT node_name INTO v_peer FROM spock.node
     WHERE node_id NOT IN (SELECT node_id FROM spock.local_node)
       AND node_name NOT IN (SELECT subscriber FROM coldfront.peer_slots);
    IF FOUND THEN
        RAISE EXCEPTION 'peer % has no slot', v_peer USING HINT = 'Publish it.';
    END IF;
END $$;

CREATE FUNCTION coldfront._claim_iceberg_lock(p_iceberg_table text) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
DECLARE
    v_node   int := current_setting('snowflake.node')::int;
    v_ticket bigint;
    v_open   bigint;
BEGIN
    PERFORM coldfront._double_check_mesh();
    PERFORM pg_advisory_xact_lock(hashtext('coldfront_iceberg:' || p_iceberg_table));
    PERFORM coldfront._double_aside(format(
        'DELETE FROM coldfront.claims WHERE snowflake.get_node(ticket) = %s AND iceberg_table = %L',
        v_node, p_iceberg_table));
    LOOP
        v_ticket := snowflake.nextval();
        SELECT max(ticket) INTO v_open FROM coldfront.claims WHERE iceberg_table = p_iceberg_table;
        EXIT WHEN v_open IS NULL OR v_open < v_ticket;
        IF (v_open - v_ticket) >> 22 > 10000 THEN
            RAISE EXCEPTION 'the clock is behind a claim of a peer' USING HINT = 'Correct it.';
        END IF;
        PERFORM pg_sleep(0.005);
    END LOOP;
    PERFORM coldfront._double_aside(format(
        'INSERT INTO coldfront.claims VALUES (%L, %s)', p_iceberg_table, v_ticket));
    WHILE EXISTS (SELECT FROM coldfront.claims c
                   WHERE c.iceberg_table = p_iceberg_table AND c.ticket < v_ticket
                     AND snowflake.get_node(c.ticket) = v_node)
       OR EXISTS (SELECT FROM spock.node n
                   WHERE n.node_id NOT IN (SELECT l.node_id FROM spock.local_node l)
                     AND NOT EXISTS (SELECT FROM coldfront.claim_acks a
                                      WHERE a.ticket = v_ticket AND a.ack_from_name = n.node_name))
    LOOP
        PERFORM pg_sleep(0.005);
    END LOOP;
    RETURN v_ticket;
END $$;

-- The extension's callback runs when the transaction commits or aborts. Plain SQL
-- has no such hook, so the transaction takes a lock keyed by the ticket, and a
-- goroutine deletes the claim once it acquires that lock.
CREATE FUNCTION coldfront._enqueue_release(p_ticket bigint) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
BEGIN
    PERFORM pg_advisory_xact_lock(-p_ticket);
    PERFORM coldfront._double_aside(format(
        'DO $do$ BEGIN PERFORM pg_notify(''double_release'', ''%s''); END $do$', p_ticket));
END $$;

CREATE FUNCTION coldfront._claim_iceberg_external(p_iceberg_table text) RETURNS void
LANGUAGE plpgsql AS $$
DECLARE
    v_claimed text[] := coalesce(nullif(current_setting('coldfront._claimed', true), ''), '{}');
BEGIN
    IF pg_is_in_recovery() THEN
        RAISE EXCEPTION 'cannot acquire a claim on a standby';
    END IF;
    IF p_iceberg_table = ANY (v_claimed) THEN
        RETURN;
    ELSIF coldfront._bakery_armed() THEN
        PERFORM coldfront._enqueue_release(coldfront._claim_iceberg_lock(p_iceberg_table));
        PERFORM set_config('coldfront._claimed', (v_claimed || p_iceberg_table)::text, true);
    ELSIF EXISTS (SELECT FROM pg_namespace WHERE nspname = 'spock') THEN
        RAISE EXCEPTION 'the mesh settings are missing' USING HINT = 'Set them.';
    ELSE
        PERFORM pg_advisory_xact_lock(hashtext('coldfront_iceberg:' || p_iceberg_table));
    END IF;
END $$;

-- Notifies the simulated node 2 of every claim.
CREATE FUNCTION coldfront._double_arrived() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog AS $$
BEGIN
    PERFORM pg_notify('double_claim', NEW.iceberg_table);
    RETURN NULL;
END $$;
CREATE TRIGGER double_arrived AFTER INSERT ON coldfront.claims
    FOR EACH ROW EXECUTE FUNCTION coldfront._double_arrived();
