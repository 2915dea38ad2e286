// Package maintenance maintains Apache Iceberg tables. It compacts data files, rewrites manifests,
// expires snapshots, removes orphan files, computes statistics and repairs tables. Each of these
// operations is called a step. To run one, connect with [OpenCatalog], load a table, and pass it to a
// method of a [Maintainer] from [New]. The compactor command does the same.
//
// # Claims and rounds
//
// A claim is a lock on a table that maintenance shares with cooperating writers. The caller provides it
// through [Claimer]. A step commits in rounds, and each round does the following:
//
//  1. Acquire the claim.
//  2. Load the table. The head of main, or of a branch from [OnBranch], becomes the parent of the commit.
//  3. Plan, write the new files, and check them.
//  4. Verify that the claim is still held.
//  5. Commit with a compare-and-swap. If another writer committed first, rebase and retry.
//  6. Release the claim.
//
// A round that outlasts Maintainer.MaxHold yields to a waiting writer: it releases the claim, finishes its
// work, acquires the claim again, reloads the table and rebases.
//
// A crash before the commit leaves only orphan files. A round never deletes a file that was live before
// its commit, and it deletes its own files only when no commit can reference them.
//
// # Commit outcomes
//
// A commit response is a success, a definite rejection, or inconclusive. A conflict is inconclusive,
// because it may be the response to a duplicate of a request that succeeded. After an inconclusive
// response, the round keeps the claim and reloads the table to determine the outcome. If it cannot, it
// keeps all files and returns [ErrAmbiguous].
//
// # Results and errors
//
// Every step returns a [Result], which is valid even with an error. Running a step again is always safe,
// because it plans from the table's current state.
package maintenance
