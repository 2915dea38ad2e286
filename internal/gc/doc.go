// Package gc decides which files of a table are dead, and deletes them. No other package deletes a
// file that it did not create itself.
//
// A file is deleted only on evidence that it belongs to the table and that nothing references it. A
// check that fails or is incomplete is not evidence.
//
//   - [ownership.Checker] checks that one catalog entry alone controls the table's files. Every step consults it
//     before it commits or deletes.
//   - [Cleanup] plans a [Sweep] of the files that only expired snapshots reference.
//   - [FindOrphans] plans the removal of [Orphans], which nothing references.
//   - [Trash] keeps such files for a grace period, and restores them.
//   - [DeleteUncommitted] and [ownership.Checker.DeleteOldMetadata] clean up after a commit attempt.
//   - [Budget] limits the deletes of a run.
package gc
