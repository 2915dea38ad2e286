// Package commit is the only code through which a step acquires a table's claim and commits to the table. A step opens
// a [Committer] and gives it [Work]. The committer runs that work in rounds, each of which makes at most one commit:
//
//  1. Acquire the claim and load the table.
//  2. Let the work write and check its files. With [ClaimCommit], this comes before stage 1.
//  3. Stage a request on the table that was loaded under the claim.
//  4. Verify the claim, and send the request, which asserts the head of the branch.
//  5. After a conflict, rebase the work and return to stage 3.
//  6. Release the claim, and delete the files that no commit can reference.
//
// A hold is the time from one acquisition of the claim to its release. To stage a request is to write its
// manifests and manifest list, and to build its updates and requirements, without sending anything.
//
// A follower is a published branch that points at the head of main. A commit to main that changes no rows moves its
// followers too, so that they can be published again. A handover is a round that only stages its request. The caller
// of package rewrite then locks the table and commits.
//
// # Yielding
//
// A round yields to a waiting writer once it has held the claim for Config.MaxHold, or once its work has had to back
// off. It releases the claim, and its work continues. Before the round commits, it acquires the claim again, reloads
// the table and rebases. A backoff between commit requests releases the claim even if nobody waits, unless MaxHold is
// 0. A round does not yield between sending a request and learning its outcome. The parent of every commit is therefore
// loaded during the hold in which the commit is sent.
//
// On a ColdFront mesh, a claim can stop being exclusive without notice. A round keeps such a claim while it works, but
// commits or deletes only if the claim was granted recently ([Claim.IsRecent]). Otherwise the round acquires the claim
// again, as after a yield. See docs/adr/0039-a-mesh-claim-must-be-recent.md.
//
// # Retries
//
// A step has one budget of attempts. Conflicts, throttled requests, outages, yields and invalidated work all spend it.
// Progress restores it: a finished round, a batch of deleted files, or work that was requeued ([ErrRequeued]).
//
// # Outcomes
//
// Only a success response is conclusive. A conflict may be the response to a duplicate of a request that succeeded, and
// an error status can follow the swap. After such a response, the round keeps the claim and reloads the table to
// determine the outcome.
//
// Deleting a file that a commit references would break the table. A round therefore deletes its files only if the
// catalog has responded to every request, and a later version of the table confirms each conflict. After an error
// status, it keeps and records them, and the next run deletes them if the commit is still not in the table. A crash
// leaves only orphan files.
package commit
