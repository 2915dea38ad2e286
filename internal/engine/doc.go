// Package engine compacts the data files of an Apache Iceberg table and checks the result.
//
// It neither locks the table nor commits. The caller loads the table and runs these steps:
//
//  1. [tableplan.Batches] reads the manifests and divides the files to rewrite into groups.
//  2. [Rewriter.Rewrite] reads each group with its deletes applied and writes new files. The table
//     does not reference them yet, so a crash leaves only orphan files.
//  3. [Rewriter.Check] reads the new files back, compares their values with those of the inputs
//     ([Rewriter.Verify]), and finds the delete files that become obsolete.
//  4. [Rewriter.Rebase] moves the results to a newer snapshot, if another writer has committed.
//  5. [Changes] lists the files that the commit removes and adds, for package manifest.
//
// All files are written through the caller's [tableio.Files].
//
// Package splice writes every output, column by column. Package audit, which shares no code with it,
// reads the files for the checks. docs/internals/engine.md describes both.
//
// [Rewriter.ConvertDeletes] turns equality deletes into position deletes without rewriting data files.
//
// Input files are never deleted. Output files are deleted when their group fails, when the context
// is canceled, or by [Rewriter.RemoveOutputs].
//
// # Convergence
//
// After a complete compaction, planning the table again should find nothing to do, for three reasons. Output sizes are
// between the planner's MinFileSize and MaxFileSize whenever the total allows it. Unless the options force a rewrite, a
// group is planned only if it makes progress, such as fewer files, fewer oversized files, deletes applied, or a move to
// the current partition spec. A remainder below MinFileSize is skipped until more small files arrive.
//
// # Errors
//
// [outcome.ErrIntegrity] reports a failed check, such as a row count or checksum mismatch, which needs investigation.
// After any other error the table is unchanged and the call can be retried.
package engine
