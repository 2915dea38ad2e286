package claim_test

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// commitTarget receives a writer's commits. It is a fakeCatalog or a remoteCatalog.
type commitTarget interface {
	read(ctx context.Context) (int, error)
	recordGrant(ctx context.Context, g grant) error
	compareAndSwap(ctx context.Context, c commit, latency time.Duration) (id int, err error)
	confirm(ctx context.Context, id int) error
}

// writerDelays holds the upper bounds of a writer's random delays.
type writerDelays struct {
	// Hold is the time from reading the table version to verifying the claim. Latency is the duration of the
	// commit request. Idle is the time from a release to the next claim.
	Hold, Latency, Idle time.Duration
	// SlowEvery applies Latency to only one in that many commits. Zero applies it to all.
	SlowEvery int
}

// writer repeatedly acquires the claim and commits to a fakeCatalog.
type writer struct {
	name    string
	node    int
	claimer claim.Claimer
	key     claim.Key
	catalog commitTarget
	delays  writerDelays
	random  *rand.Rand
	// retryOnError makes the writer continue after an error, like a scheduler that restarts a job.
	retryOnError bool
	// skipVerify makes the writer commit without verifying its claim.
	skipVerify bool
	// done, lost and failed count the claims that were held to the end, those that were not, and
	// those that were not granted.
	done, lost, failed int
}

// randomDelay returns a random duration of at most limit.
func (w *writer) randomDelay(limit time.Duration) time.Duration {
	return time.Duration(w.random.Int64N(int64(limit) + 1))
}

// nextLatency returns the latency of the next commit.
func (w *writer) nextLatency() time.Duration {
	if w.delays.Latency == 0 {
		return 0
	}
	if w.delays.SlowEvery > 1 && w.random.IntN(w.delays.SlowEvery) > 0 {
		return 0
	}
	return w.randomDelay(w.delays.Latency)
}

// claimAndCommit takes one claim and commits under it.
func (w *writer) claimAndCommit(ctx context.Context) error {
	sleepContext(ctx, w.randomDelay(w.delays.Idle))
	held, err := w.claimer.Acquire(ctx, w.key, claim.AcquireOptions{})
	if err != nil {
		return err
	}
	if err := w.readAndCommit(ctx, held); err != nil {
		return errors.Join(err, held.Release(ctx))
	}
	return held.Release(ctx)
}

// readAndCommit reads the table version, waits for a random time and commits.
func (w *writer) readAndCommit(ctx context.Context, held *claim.Claim) error {
	if err := w.catalog.recordGrant(ctx, grant{Ticket: held.Ticket(), Writer: w.name, Node: w.node}); err != nil {
		return err
	}
	parent, err := w.catalog.read(ctx)
	if err != nil {
		return err
	}
	sleepContext(held.Context(), w.randomDelay(w.delays.Hold)) //nolint:contextcheck // A claim's context is a child of ctx.
	return w.commit(ctx, held, parent)
}

// commit verifies the claim and sends the compare-and-swap.
func (w *writer) commit(ctx context.Context, held *claim.Claim, parent int) error {
	ticket, err := strconv.ParseInt(held.Ticket(), 10, 64)
	if err != nil {
		return err
	}
	deadline, err := w.verify(ctx, held)
	if errors.Is(err, claim.ErrLost) {
		w.lost++
		return nil
	}
	if err != nil {
		return err
	}

	commitCtx, cancel := context.WithDeadline(ctx, deadline)
	defer cancel()
	id, err := w.catalog.compareAndSwap(commitCtx, commit{Ticket: ticket, Writer: w.name, Parent: parent}, w.nextLatency())
	if err != nil || id < 0 {
		return err
	}

	respondedAt := time.Now()
	// The commit counts as interrupted only if the claim was verified beforehand and then lost
	// externally. A loss seen after the deadline may have happened after the commit.
	if _, err := held.Verify(context.WithoutCancel(ctx)); !isExternalLoss(err) || respondedAt.After(deadline) || w.skipVerify {
		w.done++
		return w.catalog.confirm(context.WithoutCancel(ctx), id)
	}
	return nil
}

// verify verifies the claim and returns the commit deadline.
func (w *writer) verify(ctx context.Context, held *claim.Claim) (time.Time, error) {
	if w.skipVerify {
		return time.Now().Add(time.Minute), nil
	}
	return held.Verify(ctx)
}

// runWriters runs all writers, each until total claims were granted or ctx ended, and returns their errors.
func runWriters(ctx context.Context, total int, writers []*writer) error {
	var wg sync.WaitGroup
	errs := make([]error, len(writers))
	for i, w := range writers {
		wg.Go(func() { errs[i] = w.run(ctx, total) })
	}
	wg.Wait()
	return errors.Join(errs...)
}

// run works until total claims were held to the end or ctx ended.
func (w *writer) run(ctx context.Context, total int) error {
	for w.done < total && ctx.Err() == nil {
		if err := w.claimAndCommit(ctx); err != nil && ctx.Err() == nil {
			w.failed++
			if !w.retryOnError {
				return fmt.Errorf("writer %s: %w", w.name, err)
			}
			sleepContext(ctx, 50*time.Millisecond)
		}
	}
	return nil
}

// newWriters opens perNode writers on every node.
func newWriters(tb testing.TB, dsns []string, perNode int, window time.Duration) ([]*writer, *fakeCatalog) {
	tb.Helper()
	seed := newSeed(tb)
	h := &fakeCatalog{}
	var writers []*writer
	for n, dsn := range dsns {
		for i := range perNode {
			name := fmt.Sprintf("writer %d on n%d", i+1, n+1)
			c, err := claim.Open(context.Background(), claim.Config{Mode: claim.ModeBakery, DSN: dsn, Holder: name, Window: window})
			require.NoError(tb, err)
			tb.Cleanup(func() { require.NoError(tb, c.Close()) })
			writers = append(writers, &writer{name: name, node: n, claimer: c, key: faultKey("t"),
				catalog: h, delays: writerDelays{Hold: 2 * time.Millisecond}, random: rand.New(rand.NewPCG(seed, uint64(len(writers))))})
		}
	}
	return writers, h
}

// newSeed makes a seed and logs it.
func newSeed(tb testing.TB) uint64 {
	tb.Helper()
	seed := uint64(time.Now().UnixNano())
	tb.Logf("seed %d", seed)
	return seed
}

// faultKey returns the key of a table in the mesh tests.
func faultKey(table string) claim.Key {
	return claim.Key{Realm: "lake", Namespace: []string{"s"}, Table: table}
}
