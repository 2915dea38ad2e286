-- Protocol state. Tables marked "Published" are replicated to the peers; the others are local. Each
-- node publishes only the rows that carry its node number. That number is part of the primary key,
-- so row filters work with the default replica identity.

-- The local node. membership is the version of its member list.
--
-- A node is skipped after one claim_window, which is safe only if its writers' leases are derived
-- from the same value. It is NULL while the installer changes it, and the node then accepts no claim.
-- All other values in a mesh are equal.
CREATE TABLE bakery.self (
  only_row     boolean PRIMARY KEY DEFAULT true CHECK (only_row),
  mesh         text NOT NULL,
  node         integer NOT NULL CHECK (node BETWEEN 1 AND 1023),
  name         text NOT NULL,
  state        text NOT NULL CHECK (state IN ('joining', 'active', 'leaving')),
  membership   bigint NOT NULL,
  tracing      boolean NOT NULL DEFAULT false,
  claim_window interval DEFAULT '20 s' CHECK (claim_window >= '1 s')
);

-- The other registered nodes. slot is the replication slot on this node that feeds the peer.
CREATE TABLE bakery.peers (
  node integer PRIMARY KEY CHECK (node BETWEEN 1 AND 1023),
  name text NOT NULL UNIQUE,
  slot name NOT NULL
);

-- The number of rows applied from each peer. The transaction that writes an ack also increments it,
-- so this node cannot ack a peer and still consider it dead. The table can be unlogged because a
-- reset after a crash looks like activity, which only delays skipping the peer.
CREATE UNLOGGED TABLE bakery.contacts (
  node     integer PRIMARY KEY,
  receipts bigint NOT NULL
) WITH (fillfactor = 50);

-- A table's floor is the largest ticket this node has seen for it. It outlives the claims.
CREATE TABLE bakery.floors (
  table_name text PRIMARY KEY,
  ticket     bigint NOT NULL
) WITH (fillfactor = 50);

-- When each poke was sent, by the local clock. Used only for plain SQL leases (see bakery.keep).
CREATE TABLE bakery.pokes (
  ticket  bigint NOT NULL,
  poke    bigint NOT NULL,
  sent_at timestamptz NOT NULL,
  PRIMARY KEY (ticket, poke)
);

-- Protocol events, recorded only while self.tracing is on.
CREATE TABLE bakery.trace (
  step       bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY,
  at         timestamptz NOT NULL DEFAULT clock_timestamp(),
  node       integer NOT NULL,
  event      text NOT NULL,
  table_name text,
  ticket     bigint,
  peer       integer,
  detail     text
);

CREATE SEQUENCE bakery.draws;
CREATE SEQUENCE bakery.hello_ids;

-- Published. One row per writer that is waiting for a table or, once entered_at is set, holds it.
CREATE TABLE bakery.claims (
  node       integer NOT NULL,
  ticket     bigint NOT NULL,
  table_name text NOT NULL,
  poke       bigint NOT NULL DEFAULT 0,
  entered_at timestamptz,
  claimed_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  pid        integer NOT NULL,
  holder     text NOT NULL,
  PRIMARY KEY (node, ticket)
) WITH (fillfactor = 50, autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);
CREATE INDEX claims_by_table ON bakery.claims (table_name);

-- Published by the acker. An ack is the acker's permission for the claim (node, ticket) to enter.
CREATE TABLE bakery.acks (
  acker  integer NOT NULL,
  node   integer NOT NULL,
  ticket bigint NOT NULL,
  PRIMARY KEY (acker, node, ticket)
) WITH (autovacuum_vacuum_scale_factor = 0, autovacuum_vacuum_threshold = 1000);

-- Published. A hello requests every peer's floor before a writer draws a ticket. IDs are negative so
-- that they never collide with tickets.
CREATE TABLE bakery.hellos (
  node       integer NOT NULL,
  id         bigint NOT NULL CHECK (id < 0),
  table_name text NOT NULL,
  pid        integer NOT NULL,
  PRIMARY KEY (node, id)
);

-- Published by the acker. Its response to a ticket's latest poke, or to a hello (about < 0). reach
-- holds the heartbeats of the acker's peers. An unchanged value means it cannot reach that peer.
CREATE TABLE bakery.answers (
  acker          integer NOT NULL,
  node           integer NOT NULL,
  about          bigint NOT NULL,
  poke           bigint NOT NULL,
  table_name     text NOT NULL,
  floor          bigint NOT NULL,
  reach          jsonb NOT NULL,
  membership     bigint NOT NULL,
  schema_version integer NOT NULL,
  answered_at    timestamptz NOT NULL,
  PRIMARY KEY (acker, node, about)
) WITH (fillfactor = 50);

-- Published. One relation per Iceberg table, registered while holding the table's claim.
CREATE TABLE bakery.registry (
  table_name    text NOT NULL UNIQUE,
  node          integer NOT NULL,
  relation      text NOT NULL,
  registered_at timestamptz NOT NULL DEFAULT clock_timestamp(),
  PRIMARY KEY (table_name, node)
);
