-- Stores the window in the mesh. A node is skipped after one window, which is safe only if its
-- writers' leases are derived from the same value.
--
-- claim_window is NULL while the installer changes it, and the node then accepts no claim. All other
-- values in a mesh are equal.
ALTER TABLE bakery.self ADD COLUMN claim_window interval DEFAULT '20 s' CHECK (claim_window >= '1 s');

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

DROP FUNCTION bakery.node(), bakery.keep(bigint, interval);
DROP PROCEDURE bakery.acquire(text, text, bigint, interval, interval);

-- Returns the local node's state, peer count and window, for client checks and claim doctor.
CREATE FUNCTION bakery.node() RETURNS TABLE (mesh text, node integer, name text, state text, membership bigint, schema_version integer,
                                             peers integer, claim_window interval)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
  SELECT s.mesh, s.node, s.name, s.state, s.membership, bakery._schema_version(), (SELECT count(*)::integer FROM bakery.peers),
         s.claim_window
    FROM bakery.self s
$$;

-- bakery.keep and bakery.acquire no longer take a window.
CREATE FUNCTION bakery.keep(p_ticket bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._me();
  v_sent timestamptz := clock_timestamp();
  v_peers integer := (SELECT count(*) FROM bakery.peers);
  v_reached bigint;
  v_contact timestamptz;
  v_poke bigint;
BEGIN
  -- Find the latest poke that a majority responded to. An ack counts as a response to poke 0.
  SELECT greatest(coalesce(a.poke, -1), CASE WHEN k.acker IS NULL THEN -1 ELSE 0 END) INTO v_reached
    FROM bakery.peers p
    LEFT JOIN bakery.answers a ON a.acker = p.node AND a.node = v_me AND a.about = p_ticket
    LEFT JOIN bakery.acks k ON k.acker = p.node AND k.node = v_me AND k.ticket = p_ticket
   ORDER BY 1 DESC OFFSET greatest((v_peers + 1) / 2 - 1, 0) LIMIT 1;

  IF v_peers = 0 THEN
    v_contact := coalesce((SELECT max(sent_at) FROM bakery.pokes WHERE ticket = p_ticket),
                          (SELECT claimed_at FROM bakery.claims WHERE node = v_me AND ticket = p_ticket));
  ELSIF v_reached = 0 THEN
    v_contact := (SELECT claimed_at FROM bakery.claims WHERE node = v_me AND ticket = p_ticket);
  ELSE
    v_contact := (SELECT sent_at FROM bakery.pokes WHERE ticket = p_ticket AND poke = v_reached);
  END IF;
  IF v_contact IS NULL AND v_reached < 0 THEN -- No majority yet: measure from the claim's creation.
    v_contact := (SELECT claimed_at FROM bakery.claims WHERE node = v_me AND ticket = p_ticket);
  END IF;

  IF v_contact IS NULL OR v_sent - v_contact > (SELECT claim_window FROM bakery.self) / 2 THEN
    PERFORM bakery.withdraw(p_ticket);
    RETURN false;
  END IF;

  v_poke := bakery.poke(p_ticket);
  IF v_poke IS NULL THEN
    RETURN false;
  END IF;
  INSERT INTO bakery.pokes (ticket, poke, sent_at) VALUES (p_ticket, v_poke, v_sent);
  DELETE FROM bakery.pokes WHERE ticket = p_ticket AND poke < v_poke - 100;
  RETURN true;
END
$$;

CREATE PROCEDURE bakery.acquire(p_table text, p_holder text, INOUT p_ticket bigint DEFAULT NULL, p_timeout interval DEFAULT '10 min')
LANGUAGE plpgsql AS $$
DECLARE
  v_deadline timestamptz := pg_catalog.clock_timestamp() + p_timeout;
  v_hello bigint;
  v_polls integer := 0;
  v_state text := 'send_hello';
BEGIN
  BEGIN -- lock_timeout is local to this transaction.
    PERFORM pg_catalog.set_config('lock_timeout',
      least(greatest(extract(epoch FROM p_timeout) * 1000, 1), 2147483647)::bigint::text, true);
    PERFORM bakery.lock(p_table);
  EXCEPTION WHEN lock_not_available THEN
    RAISE EXCEPTION 'bakery: % was not granted within %', p_table, p_timeout USING ERRCODE = 'BK009';
  END;
  COMMIT;
  v_deadline := greatest(v_deadline, pg_catalog.clock_timestamp() + interval '1 s');
  LOOP
    IF v_state = 'send_hello' THEN
      v_hello := bakery.hello(p_table);
      v_state := 'await_floors';
    ELSIF v_state = 'await_floors' THEN
      IF (SELECT pg_catalog.count(*) FILTER (WHERE w.poke IS NOT NULL) * 2 + 2 > pg_catalog.count(*) + 1 FROM bakery.waiting(v_hello) w) THEN
        p_ticket := bakery.claim(p_table, p_holder);
        v_state := 'claimed';
        v_polls := 0;
      END IF;
    ELSE
      IF bakery.enter(p_ticket) THEN
        -- A shorter idle timeout would free the table while a commit may be in flight.
        PERFORM pg_catalog.set_config('idle_session_timeout', (extract(epoch FROM n.claim_window) * 500)::bigint::text, false)
           FROM bakery.node() n, CAST(pg_catalog.current_setting('idle_session_timeout') AS interval) AS idle
          WHERE idle > interval '0' AND idle < n.claim_window / 2;
        COMMIT;
        RETURN;
      END IF;
      IF v_polls % 100 = 99 AND NOT bakery.keep(p_ticket) THEN
        v_state := 'send_hello';
        p_ticket := NULL;
      END IF;
    END IF;
    COMMIT;
    IF pg_catalog.clock_timestamp() > v_deadline THEN
      PERFORM bakery.release(p_table, coalesce(p_ticket, 0));
      PERFORM bakery.goodbye();
      COMMIT;
      RAISE EXCEPTION 'bakery: % was not granted within %', p_table, p_timeout USING ERRCODE = 'BK009';
    END IF;
    v_polls := v_polls + 1;
    PERFORM pg_catalog.pg_sleep(0.005);
  END LOOP;
END
$$;

REVOKE ALL ON ROUTINE bakery._require_accepting, bakery._before_claim, bakery.node, bakery.keep, bakery.acquire FROM PUBLIC;
GRANT EXECUTE ON ROUTINE bakery.node, bakery.keep, bakery.acquire TO bakery_writer;
