// Package gc decides which files of a table are dead, and deletes them or hands them to package trash.
//
// A file is deleted only on evidence that it belongs to the table and that nothing references it. The table's own
// references are always read completely. Every deleter asks one type, otherUsers, who else needs a file, and deletes
// through that type. No search for other users is complete, so there are two more safeguards: the store confines deletes to the
// table, and files wait in the trash by default.
//
//   - [Cleanup] deletes the files that compactor's own expirations have made unreachable.
//   - [Orphans] removes the files that nothing references.
//   - [PurgeTrash] deletes the files of the trash whose grace period has ended.
//   - [DeleteUncommitted], [DeleteRejected] and [DeleteOldMetadata] clean up after a commit attempt.
//   - [Discard] removes the metadata files that the operator has declared to be failed commits.
//   - [Budget] limits the deletes of a run.
//
// # Terms
//
//   - A table's scope is the set of directories in which the store lets compactor delete the table's files.
//   - A pending delete is the recorded intent to delete the files of the snapshots that one commit expires. The cleanup
//     record, _compactor/cleanup.json, stores the pending deletes. A sweep carries them out.
//   - An unresolved version is a metadata file of the table that is in storage, but not in the metadata log. It is
//     either a failed commit or the current version of another catalog entry, so its files are kept.
//   - A guest is another table of the catalog that stores files in a directory of this table.
//   - A host is another table of the catalog in whose directory this table has files.
//   - An importer is another table of the catalog that references data files of this table, as after add_files,
//     or after it has written them here and moved out.
//   - A root is a directory that orphan removal lists: the table's location, or one that the operator has added.
//   - A loose hash identifies a path regardless of its object store, URL escapes and extra slashes. It finds a file
//     that the metadata and the listing spell differently.
package gc
