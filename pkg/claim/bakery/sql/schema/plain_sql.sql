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
