// Package gc decides which files of a table are dead, and deletes them or hands them to package trash.
//
// A file is deleted only on evidence that it belongs to the table and that nothing references it. The table's own
// references are always read completely. Package ownership looks for other users: its evidence stops a step. Because no
// search is complete, the store confines deletes to the table, and files wait in the trash by default.
//
//   - [Cleanup] deletes the files that compactor's own expirations have made unreachable.
//   - [Orphans] removes the files that nothing references.
//   - [PurgeTrash] deletes the files of the trash whose grace period has ended.
//   - [DeleteUncommitted] and [DeleteOldMetadata] clean up after a commit attempt.
//   - [Budget] limits the deletes of a run.
package gc
