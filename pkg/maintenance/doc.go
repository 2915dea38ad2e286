// Package maintenance maintains Apache Iceberg tables. It compacts data files, rewrites manifests,
// expires snapshots, removes orphan files, drops old partitions, computes statistics and repairs tables. Each of these
// operations is called a step. The compactor command calls this package, so both have the same defaults
// and the same safeguards.
//
// This program does what "compactor run --all" does:
//
//	cat, err := maintenance.OpenCatalog(ctx, maintenance.CatalogConfig{
//		URI: "https://catalog.example.com", Warehouse: "lake",
//	})
//	if err != nil {
//		return err
//	}
//	defer cat.Close()
//
//	claims, err := claim.Open(ctx, claim.Config{Mode: claim.ModeAuto, DSN: "postgres://db.example.com/lake"})
//	if err != nil {
//		return err
//	}
//	defer claims.Close()
//
//	m, err := maintenance.New(cat, claims, maintenance.Config{})
//	if err != nil {
//		return err
//	}
//	report, err := m.Run(ctx, maintenance.Tables{All: true}, maintenance.RunOptions{})
//	fmt.Print(report)
//	return err
//
// Methods such as [Maintainer.Expire] run one step on one table. [Maintainer.Inspect] reports the health of tables, and
// [Maintainer.Check] looks for corruption.
//
// # Policies and options
//
// A table's policy is the set of settings that apply to it: which steps run, and with which options. A step that is
// called with zero options follows the policy. In order of precedence, a setting comes from:
//
//  1. A nonzero field of the step's options, which acts like the command's flag. Its key tag names the setting.
//  2. The tables section of Config.YAML.
//  3. The table's properties, such as history.expire.max-snapshot-age-ms or compactor.expire.older-than.
//  4. The defaults section of Config.YAML.
//  5. The built-in default, which the field's comment gives.
//
// A table with the property compactor.disabled=true is changed only by Repair and Restore, unless an entry of the
// tables section overrides that property too. Unlike the command, the package
// does not search for a configuration file and reads no COMPACTOR_ variables.
//
// # Claims and rounds
//
// A claim is a lock on a table that maintenance shares with cooperating writers; see [compactor/pkg/claim].
// A step commits in rounds, and each round does the following:
//
//  1. Acquire the claim.
//  2. Load the table. The head of the branch becomes the parent of the commit.
//  3. Plan, write the new files, and check them.
//  4. Verify that the claim is still held.
//  5. Commit with a compare-and-swap. If another writer committed first, rebase and retry.
//  6. Release the claim.
//
// A round that outlasts Config.MaxHold yields to a waiting writer: it releases the claim, finishes its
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
// The result of every step embeds a [Result], and is valid even with an error. Errors wrap the variables of this
// package, such as [ErrClaimHeld], and the advice in their messages names the command's flags. A step can be repeated,
// because it plans from the table's current state. After [ErrAmbiguous] or [ErrIntegrity], find the cause first; see
// docs/guides/troubleshooting.md.
package maintenance
