// Package commit is the only code that acquires a table's claim and commits to the table. A step opens a
// [Committer] and gives it [Work]. The committer runs that work in rounds, each of which makes at most one
// commit:
//
//  1. Acquire the claim and load the table.
//  2. Let the work write and check its files. With [ClaimCommit], this precedes the first stage.
//  3. Stage a request on the table that was loaded under the claim.
//  4. Verify the claim, and send the request, which asserts the head of the branch.
//  5. After a conflict, rebase the work and return to stage 3.
//  6. Release the claim, and delete the files that no commit can reference.
//
// # Yielding
//
// Once a round has held the claim for Config.MaxHold, or waits for a backoff, it yields: as soon as another
// writer is waiting, it releases the claim and carries on. Before it commits, it acquires the claim again,
// reloads the table and rebases. A backoff between commit requests always releases the claim. A round does
// not yield between sending a request and learning its outcome. The parent of every commit is therefore
// loaded during the hold in which it is sent.
//
// On a ColdFront mesh, a claim can stop being exclusive without notice. A round keeps such a claim while it works,
// but acts only under one that is recent. Otherwise it proceeds as after a yield. See
// docs/adr/0039-a-mesh-claim-must-be-recent.md.
//
// # Retries
//
// Conflicts, throttled requests, yields and invalidated work all spend one budget of attempts, which progress
// restores: a finished round, a batch of deleted files, or work that was requeued.
//
// # Outcomes
//
// A response is a success, a definite rejection, or inconclusive. A conflict is inconclusive, because it
// may be the response to a duplicate of a request that succeeded. After an inconclusive response, the
// round keeps the claim and reloads the table to determine the outcome. A round deletes its files only if
// the catalog has answered every request, and a later version confirms each conflict. A crash leaves only orphan files.
package commit
