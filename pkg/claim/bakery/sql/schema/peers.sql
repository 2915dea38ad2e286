-- Triggers for rows replicated from peers. They fire only in apply workers (ENABLE REPLICA).
--
-- They must not raise errors, which would stop replication from the peer. They must not block for
-- long either, because a blocked worker looks dead. They therefore wait at most 200 ms for the gate
-- and rely on the waiter's next poke to retry. The apply worker's own writes also fire the triggers,
-- which ignore those local rows.

-- Advances the peer's heartbeat, so that it is no longer suspected of being dead.
CREATE FUNCTION bakery._received(p_node integer) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  INSERT INTO bakery.contacts AS c (node, receipts) VALUES (p_node, 1)
  ON CONFLICT (node) DO UPDATE SET receipts = c.receipts + 1;
END
$$;

-- Responds to a poke or hello with the local floor and the other peers' heartbeats. It cannot use an
-- upsert: skip_known also fires for the apply worker's own writes, and would discard the insert
-- before ON CONFLICT is evaluated.
CREATE FUNCTION bakery._answer(p_node integer, p_about bigint, p_poke bigint, p_table text) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
DECLARE
  v_self bakery.self;
  v_floor bigint := coalesce((SELECT f.ticket FROM bakery.floors f WHERE f.table_name = p_table), 0);
  v_reach jsonb := (SELECT coalesce(jsonb_object_agg(h.node, h.heartbeat), '{}') FROM bakery._heartbeats() h WHERE h.node <> p_node);
BEGIN
  SELECT * INTO v_self FROM bakery.self;
  UPDATE bakery.answers a
     SET poke = p_poke, floor = v_floor, reach = v_reach, membership = v_self.membership, schema_version = bakery._schema_version(),
         answered_at = clock_timestamp()
   WHERE a.acker = v_self.node AND a.node = p_node AND a.about = p_about;
  IF NOT FOUND THEN
    INSERT INTO bakery.answers (acker, node, about, poke, table_name, floor, reach, membership, schema_version, answered_at)
    VALUES (v_self.node, p_node, p_about, p_poke, p_table, v_floor, v_reach, v_self.membership, bakery._schema_version(), clock_timestamp());
  END IF;
END
$$;

-- Handles a peer's claim under the gate: raises the floor, deletes orphaned local claims, and acks
-- the claim unless a local claim precedes it.
CREATE FUNCTION bakery._decide(p_claim bakery.claims, p_me integer) RETURNS void LANGUAGE plpgsql VOLATILE AS $$
BEGIN
  PERFORM pg_advisory_xact_lock(bakery._gate_key(p_claim.table_name));
  PERFORM bakery._raise_floor(p_claim.table_name, p_claim.ticket);
  IF EXISTS (SELECT FROM bakery.claims WHERE table_name = p_claim.table_name AND node = p_me)
     AND pg_try_advisory_xact_lock(bakery._owner_key(p_claim.table_name)) THEN
    PERFORM bakery._reap(p_claim.table_name, p_me);
  END IF;
  PERFORM bakery._ack_all(p_claim.table_name, p_me);
END
$$;

CREATE FUNCTION bakery._apply_claim() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off AS $$
DECLARE
  v_me integer := bakery._me();
  v_claim bakery.claims;
BEGIN
  IF TG_OP = 'DELETE' THEN v_claim := OLD; ELSE v_claim := NEW; END IF;
  IF v_me IS NULL OR v_claim.node = v_me THEN
    RETURN NULL;
  END IF;

  PERFORM bakery._received(v_claim.node);
  IF TG_OP = 'DELETE' THEN
    -- The gate stops a concurrent release from acking the deleted claim again. If the wait times
    -- out, bakery.sweep deletes any such ack later.
    BEGIN
      PERFORM pg_advisory_xact_lock(bakery._gate_key(v_claim.table_name));
    EXCEPTION WHEN lock_not_available THEN
      RAISE LOG 'bakery: gate lock timed out; deleting claim % without it', v_claim.ticket;
    END;
    DELETE FROM bakery.acks WHERE acker = v_me AND node = v_claim.node AND ticket = v_claim.ticket;
    DELETE FROM bakery.answers WHERE acker = v_me AND node = v_claim.node AND about = v_claim.ticket;
    RETURN NULL;
  END IF;

  IF TG_OP = 'UPDATE' AND NEW.poke = OLD.poke THEN
    RETURN NULL; -- Not a poke: the peer only set entered_at.
  END IF;
  IF current_setting('transaction_isolation') <> 'read committed' THEN
    RAISE LOG 'bakery: apply worker is not READ COMMITTED; ignoring claim %', v_claim.ticket;
    RETURN NULL;
  END IF;

  BEGIN
    PERFORM bakery._decide(v_claim, v_me);
  EXCEPTION WHEN OTHERS THEN
    RAISE LOG 'bakery: could not process % of claim % from node %: % (%)', TG_OP, v_claim.ticket, v_claim.node, SQLERRM, SQLSTATE;
  END;
  IF TG_OP = 'UPDATE' THEN
    PERFORM bakery._answer(v_claim.node, v_claim.ticket, v_claim.poke, v_claim.table_name);
  END IF;
  RETURN NULL;
END
$$;

CREATE FUNCTION bakery._apply_hello() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' SET jit = off AS $$
DECLARE
  v_me integer := bakery._me();
BEGIN
  IF TG_OP = 'DELETE' THEN
    PERFORM bakery._received(OLD.node);
    DELETE FROM bakery.answers WHERE acker = v_me AND node = OLD.node AND about = OLD.id;
  ELSIF v_me <> NEW.node THEN
    PERFORM bakery._received(NEW.node);
    PERFORM bakery._answer(NEW.node, NEW.id, 0, NEW.table_name);
  END IF;
  RETURN NULL;
END
$$;

CREATE FUNCTION bakery._apply_ack() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._me();
BEGIN
  IF NEW.acker <> v_me THEN
    PERFORM bakery._received(NEW.acker);
    IF NEW.node = v_me THEN
      PERFORM pg_notify('bakery', NEW.ticket || ' ' || NEW.acker);
    END IF;
  END IF;
  RETURN NULL;
END
$$;

CREATE FUNCTION bakery._apply_answer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_me integer := bakery._me();
BEGIN
  IF NEW.acker <> v_me THEN
    PERFORM bakery._received(NEW.acker);
    IF NEW.node = v_me THEN
      PERFORM bakery._raise_floor(NEW.table_name, NEW.floor);
      IF NEW.about < 0 THEN
        PERFORM pg_notify('bakery', NEW.about || ' ' || NEW.acker);
      END IF;
    END IF;
  END IF;
  RETURN NULL;
END
$$;

CREATE FUNCTION bakery._apply_registry() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
  PERFORM bakery._received(NEW.node);
  RETURN NULL;
END
$$;

-- Skips inserting an existing row, because a duplicate key error would stop replication. A row can
-- be both copied and streamed, or retained by a node that was offline. The skipped insert fires no
-- AFTER trigger, so the next poke does that work.
CREATE FUNCTION bakery._skip_known() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
  v_known boolean;
BEGIN
  CASE TG_TABLE_NAME
    WHEN 'claims' THEN
      v_known := EXISTS (SELECT FROM bakery.claims WHERE node = NEW.node AND ticket = NEW.ticket);
    WHEN 'acks' THEN
      v_known := EXISTS (SELECT FROM bakery.acks WHERE acker = NEW.acker AND node = NEW.node AND ticket = NEW.ticket);
    WHEN 'hellos' THEN
      v_known := EXISTS (SELECT FROM bakery.hellos WHERE node = NEW.node AND id = NEW.id);
    WHEN 'answers' THEN
      v_known := EXISTS (SELECT FROM bakery.answers WHERE acker = NEW.acker AND node = NEW.node AND about = NEW.about);
    WHEN 'registry' THEN
      v_known := EXISTS (SELECT FROM bakery.registry WHERE table_name = NEW.table_name);
  END CASE;
  RETURN CASE WHEN v_known THEN NULL ELSE NEW END;
END
$$;

CREATE TRIGGER skip_known BEFORE INSERT ON bakery.claims FOR EACH ROW EXECUTE FUNCTION bakery._skip_known();
CREATE TRIGGER skip_known BEFORE INSERT ON bakery.acks FOR EACH ROW EXECUTE FUNCTION bakery._skip_known();
CREATE TRIGGER skip_known BEFORE INSERT ON bakery.hellos FOR EACH ROW EXECUTE FUNCTION bakery._skip_known();
CREATE TRIGGER skip_known BEFORE INSERT ON bakery.answers FOR EACH ROW EXECUTE FUNCTION bakery._skip_known();
CREATE TRIGGER skip_known BEFORE INSERT ON bakery.registry FOR EACH ROW EXECUTE FUNCTION bakery._skip_known();
CREATE TRIGGER applied AFTER INSERT OR UPDATE OR DELETE ON bakery.claims FOR EACH ROW EXECUTE FUNCTION bakery._apply_claim();
CREATE TRIGGER applied AFTER INSERT OR DELETE ON bakery.hellos FOR EACH ROW EXECUTE FUNCTION bakery._apply_hello();
CREATE TRIGGER applied AFTER INSERT ON bakery.acks FOR EACH ROW EXECUTE FUNCTION bakery._apply_ack();
CREATE TRIGGER applied AFTER INSERT OR UPDATE ON bakery.answers FOR EACH ROW EXECUTE FUNCTION bakery._apply_answer();
CREATE TRIGGER applied AFTER INSERT OR UPDATE ON bakery.registry FOR EACH ROW EXECUTE FUNCTION bakery._apply_registry();

ALTER TABLE bakery.claims ENABLE REPLICA TRIGGER skip_known, ENABLE REPLICA TRIGGER applied;
ALTER TABLE bakery.acks ENABLE REPLICA TRIGGER skip_known, ENABLE REPLICA TRIGGER applied;
ALTER TABLE bakery.hellos ENABLE REPLICA TRIGGER skip_known, ENABLE REPLICA TRIGGER applied;
ALTER TABLE bakery.answers ENABLE REPLICA TRIGGER skip_known, ENABLE REPLICA TRIGGER applied;
ALTER TABLE bakery.registry ENABLE REPLICA TRIGGER skip_known, ENABLE REPLICA TRIGGER applied;
