-- Claims for writers that use plain SQL. These writers never skip a peer, so they wait while any
-- node is offline. Their lease uses the local server's clock and is renewed only by bakery.keep.

-- Renews the lease. Reports whether the claim still exists and a majority of nodes responded within
-- half a window, and pokes the peers for the next call. An expired claim is withdrawn permanently.
-- Call it at least every quarter window, and immediately before the commit, which must then finish
-- within half a window.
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

-- Waits until the claim is acquired and returns its ticket. On timeout it removes the claim and
-- raises an error. It commits internally, so call it outside a transaction block. A procedure that
-- commits cannot be SECURITY DEFINER, so it runs as the caller and schema-qualifies every function.
--
-- The timeout also covers the node-local lock. Peers then get at least one second to respond, so a
-- free table is granted even if the lock is acquired just before the deadline.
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
