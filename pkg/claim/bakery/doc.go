// Package bakery installs and administers the bakery, a distributed lock for PostgreSQL 15 and
// later that is based on Lamport's bakery algorithm. It needs no extension: it consists of a schema
// and a mesh of logical replication links between the nodes.
//
// This package runs migrations, manages replication, changes the membership and diagnoses problems.
// To acquire claims on tables, use package claim in bakery mode.
//
// # Protocol
//
// The protocol is implemented by the SQL files in sql/. Writers call its functions, and replica
// triggers respond when the rows of a peer arrive. It uses these terms:
//
//   - A ticket is the number that orders the claims on a table.
//   - An ack is a peer's consent to a claim. A peer withholds its ack while it has an earlier claim itself.
//   - A claim enters, or is granted, once every peer has acked it or has been skipped as dead.
//   - The floor is the number that a new ticket must exceed. A hello is a request for the peers' floors.
//   - A poke is a liveness request that a waiter or holder sends to the peers.
//
// # Mesh
//
// A link is the replication of one node's rows to one other node. It consists of a slot on the sender and a
// subscription on the receiver.
//
// Every node publishes its own rows (publication "bakery") and subscribes to every other node. The
// subscription of node s to node p and the slot on p that feeds it are both named
// bakery_<mesh>_<s>_from_<p>, where s and p are node numbers. A node is a database, and several
// nodes may share a server. If Spock replicates that database, it must not copy the bakery's schema or
// rows, so this package turns automatic DDL replication off in its sessions.
//
// # Membership
//
// Nodes are added and removed one at a time, under a claim on the name "bakery.membership" that every member acks. Only
// a node that is down is removed without that claim. Each change increments the membership version. A new node may draw
// tickets only after every member has reached the version that includes it. Consecutive versions differ by one node, so
// their majorities overlap.
//
// # Window
//
// The window is how long a node must be silent before it may be skipped. Every node stores the same
// value, and writers read it from their node. [Install] changes it only while no node has a claim.
//
// # Failure
//
// [Install] is idempotent and resumes after any error or crash. It changes nothing until every node
// has passed every check. [Preview] and [PreviewRemoval] are the dry runs of Install and [Remove].
//
// # Secrets
//
// PostgreSQL stores connection strings in pg_subscription, where only superusers can read them. This
// package never includes passwords in errors or logs. If the role is allowed to, it also disables
// server logging for statements that contain a password.
package bakery
