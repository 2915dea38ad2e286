package claim_test

import (
	"context"
	"errors"
	"fmt"
	"os"
	"time"

	"compactor/pkg/claim"
)

// A writer acquires the claim before it loads the table, verifies the claim just before it commits,
// and releases it afterward. This example uses file mode; the other modes differ only in Config.
func Example() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "claims")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Best-effort cleanup.

	claimer, err := claim.Open(ctx, claim.Config{Mode: claim.ModeFile, Dir: dir})
	if err != nil {
		panic(err)
	}
	defer claimer.Close() //nolint:errcheck // Best-effort cleanup.

	key := claim.Key{Realm: "analytics", Namespace: []string{"sales"}, Table: "orders"}
	held, err := claimer.Acquire(ctx, key, claim.AcquireOptions{Timeout: time.Minute})
	if err != nil {
		panic(err)
	}
	defer held.Release(ctx) //nolint:errcheck // The claim is freed even if Release fails.

	// Load the table and write data files here, using held.Context().
	fmt.Println("acquired", held.Key())

	deadline, err := held.Verify(held.Context())
	if err != nil {
		panic(err) // The claim may be lost, so do not commit.
	}
	if !held.IsRecent() {
		return // This happens only on a ColdFront mesh. Acquire the claim again, and reload the table.
	}
	commitCtx, cancel := context.WithDeadline(held.Context(), deadline)
	defer cancel()

	// Commit to the catalog here, using commitCtx.
	fmt.Println("safe to commit:", commitCtx.Err() == nil)

	// Output:
	// acquired analytics"sales"."orders"
	// safe to commit: true
}

// When Acquire times out, the error identifies the writer that holds the claim.
func ExampleHeldError() {
	ctx := context.Background()
	dir, err := os.MkdirTemp("", "claims")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(dir) //nolint:errcheck // Best-effort cleanup.

	claimer, err := claim.Open(ctx, claim.Config{Mode: claim.ModeFile, Dir: dir, Holder: "nightly-load"})
	if err != nil {
		panic(err)
	}
	defer claimer.Close() //nolint:errcheck // Best-effort release of the remaining claims.

	key := claim.Key{Namespace: []string{"sales"}, Table: "orders"}
	if _, err := claimer.Acquire(ctx, key, claim.AcquireOptions{}); err != nil {
		panic(err)
	}

	// Claims are not reentrant, so a second Acquire waits like any other writer.
	_, err = claimer.Acquire(ctx, key, claim.AcquireOptions{Timeout: 10 * time.Millisecond})
	if heldErr, ok := errors.AsType[*claim.HeldError](err); ok {
		fmt.Println("held by", heldErr.Holder)
	}

	// Output: held by nightly-load
}

// Programs in other languages lock these strings to share a claim with Go writers.
func ExampleKey() {
	key := claim.Key{Realm: "analytics", Namespace: []string{"sales"}, Table: "orders"}
	fmt.Println(key)
	fmt.Println(key.ColdFront(claim.DefaultCatalogAlias))

	// Output:
	// analytics"sales"."orders"
	// "ice"."sales"."orders"
}
