package claim_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/pkg/claim"
)

// fakeCatalog is the shared state that a claim protects: a catalog reduced to its compare-and-swap. It
// also records every grant of the claim.
type fakeCatalog struct {
	mu       sync.Mutex
	version  int
	commits  []*commit
	rejected []*commit
	sent     []*commit
	grants   []grant
}

// commit is one compare-and-swap that was sent under a claim.
type commit struct {
	Ticket    int64
	Writer    string
	Parent    int
	arrivedAt time.Time
	// interrupted means that the claim's session was terminated while the request was in flight, so
	// this commit or another may be rejected. It is true until the writer confirms the commit.
	interrupted bool
}

// grant records that a writer on a node (zero-based) acquired the claim.
type grant struct {
	Ticket string
	Writer string
	Node   int
	at     time.Time
}

// read returns the table version.
func (f *fakeCatalog) read(context.Context) (int, error) {
	f.mu.Lock()
	defer f.mu.Unlock()
	return f.version, nil
}

// compareAndSwap performs a compare-and-swap after the given latency and returns an ID for confirm. If ctx
// ends first, it drops the request and returns -1.
func (f *fakeCatalog) compareAndSwap(ctx context.Context, c commit, latency time.Duration) (id int, err error) {
	if !sleepContext(ctx, latency) {
		return -1, nil
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	c.arrivedAt, c.interrupted = time.Now(), true
	if deadline, ok := ctx.Deadline(); ok && !c.arrivedAt.Before(deadline) {
		return -1, nil
	}

	f.sent = append(f.sent, &c)
	if f.version == c.Parent {
		f.version++
		f.commits = append(f.commits, &c)
	} else {
		f.rejected = append(f.rejected, &c)
	}
	return len(f.sent) - 1, nil
}

// confirm records that a commit's claim was still held after the commit arrived.
func (f *fakeCatalog) confirm(_ context.Context, id int) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.sent[id].interrupted = false
	return nil
}

func (f *fakeCatalog) recordGrant(_ context.Context, g grant) error {
	f.mu.Lock()
	defer f.mu.Unlock()
	g.at = time.Now()
	f.grants = append(f.grants, g)
	return nil
}

// isExternalLoss reports whether err is a kind of loss that can make an in-flight commit fail. An
// expired lease is not, because the commit's deadline passes before another writer can enter.
func isExternalLoss(err error) bool {
	return errors.Is(err, claim.ErrLost) && !slices.ContainsFunc([]string{"out of contact", "was paused", "no response within"},
		func(reason string) bool { return strings.Contains(err.Error(), reason) })
}

// requireSerialized asserts that no commit was rejected and that commits are in ticket order,
// except for interrupted commits. It returns the number of rejections that those explain.
func (f *fakeCatalog) requireSerialized(tb testing.TB) (excused int) {
	tb.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, c := range f.rejected {
		// The winning commit had the same parent, which is also its index.
		winner := f.commits[c.Parent]
		require.True(tb, c.interrupted || winner.interrupted, "commit %+v was rejected despite its claim; it conflicted with %+v", c, winner)
		excused++
	}

	for i := 1; i < len(f.commits); i++ {
		if before, c := f.commits[i-1], f.commits[i]; !before.interrupted && !c.interrupted {
			require.Greater(tb, c.Ticket, before.Ticket, "commit %d: %+v after %+v", i, c, before)
		}
	}
	return excused
}

// grantedSince returns the names of the writers that acquired the claim after start.
func (f *fakeCatalog) grantedSince(start time.Time) map[string]bool {
	f.mu.Lock()
	defer f.mu.Unlock()
	names := map[string]bool{}
	for _, g := range f.grants {
		if g.at.After(start) {
			names[g.Writer] = true
		}
	}
	return names
}

// longestWait returns the longest interval between from and to without a grant on any of nodes.
func (f *fakeCatalog) longestWait(nodes []int, from, to time.Time) (longest time.Duration) {
	f.mu.Lock()
	defer f.mu.Unlock()
	last := from
	for _, g := range f.grants {
		if slices.Contains(nodes, g.Node) && g.at.After(from) && g.at.Before(to) {
			longest, last = max(longest, g.at.Sub(last)), g.at
		}
	}
	return max(longest, to.Sub(last))
}

// commitCount returns how many compare-and-swaps were accepted.
func (f *fakeCatalog) commitCount() int {
	f.mu.Lock()
	defer f.mu.Unlock()
	return len(f.commits)
}

// sleepContext waits for d. It returns false if ctx ends first.
func sleepContext(ctx context.Context, d time.Duration) bool {
	if d <= 0 {
		return ctx.Err() == nil
	}
	timer := time.NewTimer(d)
	defer timer.Stop()
	select {
	case <-timer.C:
		return true
	case <-ctx.Done():
		return false
	}
}
