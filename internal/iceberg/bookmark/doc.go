// Package bookmark knows the keys of snapshot summaries in which writers record their progress. Such a key and its
// value are a bookmark: after a restart, the writer reads it to learn which of its input the table already has.
//
// Writers look for their bookmark in one of two ways. Flink, Kafka Connect and Spark search the table's history, and
// package streams keeps the snapshots that they need from expiring. Others, such as ClickHouse, read only the newest
// snapshot. If that is compactor's and lacks the bookmark, they start over and duplicate rows, or they stop. Every
// snapshot that compactor adds therefore repeats their bookmarks, which [Inherited] finds.
//
// docs/adr/0042-snapshots-repeat-bookmarks.md explains why only listed keys are repeated.
package bookmark
