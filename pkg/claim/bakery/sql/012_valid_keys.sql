-- Makes every function that takes a key reject a malformed one, which would exclude no other writer.
-- bakery.acquire calls bakery.lock first.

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
REVOKE ALL ON FUNCTION bakery._check_key FROM PUBLIC;

CREATE OR REPLACE FUNCTION bakery.lock(p_table text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  PERFORM bakery._check_key(p_table);
  PERFORM bakery._require_ready();
  IF NOT bakery._owns(p_table) THEN
    PERFORM pg_advisory_lock(bakery._owner_key(p_table));
  END IF;
END
$$;

CREATE OR REPLACE FUNCTION bakery.claim(p_table text, p_holder text DEFAULT '') RETURNS bigint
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

CREATE OR REPLACE FUNCTION bakery.hello(p_table text) RETURNS bigint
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

CREATE OR REPLACE FUNCTION bakery.release(p_table text, p_ticket bigint) RETURNS boolean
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

CREATE OR REPLACE FUNCTION bakery.status(p_table text DEFAULT NULL)
RETURNS TABLE (table_name text, ticket bigint, node integer, node_name text, state text, holder text, pid integer,
               claimed_at timestamptz, entered_at timestamptz, orphan boolean, missing text[], away text[])
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT bakery._check_key(p_table) WHERE p_table IS NOT NULL;
  WITH members AS (
    SELECT s.node, s.name, NULL::name AS slot FROM bakery.self s UNION ALL SELECT p.node, p.name, p.slot FROM bakery.peers p)
  SELECT c.table_name, c.ticket, c.node, coalesce(m.name, 'node ' || c.node),
         CASE WHEN c.entered_at IS NULL THEN 'waiting' ELSE 'entered' END, c.holder, c.pid, c.claimed_at, c.entered_at,
         c.node = s.node AND bakery._owner_pid(c.table_name) IS NULL,
         unacked.missing, CASE WHEN c.node = s.node THEN unacked.away ELSE '{}' END
    FROM bakery.claims c CROSS JOIN bakery.self s LEFT JOIN members m ON m.node = c.node
    CROSS JOIN LATERAL (
      SELECT coalesce(array_agg(o.name ORDER BY o.node), '{}') AS missing,
             coalesce(array_agg(o.name ORDER BY o.node) FILTER (WHERE NOT EXISTS (
               SELECT FROM pg_catalog.pg_replication_slots r WHERE r.slot_name = o.slot AND r.active)), '{}') AS away
        FROM members o
       WHERE o.node <> c.node
         AND NOT EXISTS (SELECT FROM bakery.acks k WHERE k.acker = o.node AND k.node = c.node AND k.ticket = c.ticket)) unacked
   WHERE p_table IS NULL OR c.table_name = p_table
   ORDER BY c.table_name, c.entered_at NULLS LAST, c.ticket
$$;

CREATE OR REPLACE FUNCTION bakery.local_owner(p_table text) RETURNS TABLE (pid integer, holder text, ticket bigint, since timestamptz, entered boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT bakery._check_key(p_table);
  SELECT o.pid, coalesce(c.holder, s.application_name), c.ticket, coalesce(c.entered_at, c.claimed_at, s.query_start),
         c.entered_at IS NOT NULL
    FROM (SELECT bakery._owner_pid(p_table) AS pid) o
    LEFT JOIN bakery.claims c ON c.node = bakery._me() AND c.table_name = p_table AND c.pid = o.pid
    LEFT JOIN pg_stat_activity s ON s.pid = o.pid
   WHERE o.pid IS NOT NULL
$$;
