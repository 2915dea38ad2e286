// Package bookmark preserves the keys of snapshot summaries in which writers record their progress. Such a key and its
// value are a bookmark: after a restart, the writer reads it to learn which of its input the table already has. Package
// writer knows which key belongs to which program.
//
// Writers look for their bookmark in one of two ways:
//
//   - Some, such as ClickHouse, read only the newest snapshot. If that is compactor's and lacks the bookmark, they start
//     over and duplicate rows, or they stop. Every snapshot that compactor adds therefore repeats the keys that may be
//     bookmarks, which [Inherited] finds.
//   - Flink, Kafka Connect and Spark search the table's history. Package streams keeps the snapshots that they need from
//     expiring, and later has their bookmarks repeated in a carrier, which is an empty snapshot; see [MarkCarrier].
//
// docs/adr/0012-expiration-protects-streams-and-readers.md explains the rules.
package bookmark
