-- Stubs for ColdFront's mesh dependencies: spock's node list and snowflake's ticket IDs.
CREATE EXTENSION dblink SCHEMA public;

CREATE SCHEMA spock;
CREATE TABLE spock.node (node_id oid PRIMARY KEY, node_name name NOT NULL);
CREATE TABLE spock.local_node (node_id oid PRIMARY KEY);
INSERT INTO spock.node VALUES (1, 'n1'), (2, 'n2');
INSERT INTO spock.local_node VALUES (1);
INSERT INTO coldfront.peer_slots VALUES ('n2', 'n1', 'n2_from_n1');

-- A ticket is milliseconds << 22 | sequence number << 10 | node.
CREATE SCHEMA snowflake;
CREATE SEQUENCE snowflake.id_seq;
CREATE FUNCTION snowflake.mint(p_node int) RETURNS bigint
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog AS $$
    SELECT ((extract(epoch FROM clock_timestamp()) * 1000)::bigint << 22) | ((nextval('snowflake.id_seq') & 4095) << 10) | p_node
$$;
CREATE FUNCTION snowflake.nextval() RETURNS bigint LANGUAGE sql VOLATILE AS $$
    SELECT snowflake.mint(current_setting('snowflake.node')::int)
$$;
CREATE FUNCTION snowflake.get_node(p_ticket bigint) RETURNS int LANGUAGE sql IMMUTABLE AS $$
    SELECT (p_ticket & 1023)::int
$$;
