package maintenance

import (
	"cmp"
	"context"
	"math/rand/v2"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/result"
)

// DefaultCommitRetryTimeout is the default for Maintainer.CommitRetryTimeout.
const DefaultCommitRetryTimeout = time.Minute

const (
	maxCommitAttempts   = 100 // per round
	immediateRetries    = 2   // retries that are sent without a backoff
	conflictBackoffStep = 10 * time.Millisecond
	maxConflictBackoff  = time.Second
)

// conflictRetry limits and paces the commit attempts of one round.
type conflictRetry struct {
	maxAttempts int
	timeout     time.Duration

	deadline  time.Time // zero until the first attempt, so a conflict before it is not retried
	conflicts int
	inDoubt   bool // the last request may have been applied, so a retry could commit the work twice
}

func (m *Maintainer) newConflictRetry() *conflictRetry {
	return &conflictRetry{
		maxAttempts: cmp.Or(m.maxAttempts, maxCommitAttempts),
		timeout:     cmp.Or(m.CommitRetryTimeout, DefaultCommitRetryTimeout),
	}
}

// start starts the retry timeout. Only the first call has an effect.
func (r *conflictRetry) start() {
	if r.deadline.IsZero() {
		r.deadline = time.Now().Add(r.timeout)
	}
}

// wait counts a conflict, backs off if necessary, and reports whether another attempt is allowed.
func (r *conflictRetry) wait(ctx context.Context) bool {
	r.conflicts++
	exhausted := r.conflicts >= r.maxAttempts || !time.Now().Before(r.deadline)
	if r.inDoubt || exhausted {
		return false
	}

	// The delay is random so that competing writers do not retry in lockstep.
	if r.needsBackoff() {
		delay := rand.N(min(maxConflictBackoff, time.Duration(r.conflicts)*conflictBackoffStep))
		select {
		case <-ctx.Done():
		case <-time.After(delay):
		}
	}
	return ctx.Err() == nil
}

// needsBackoff reports whether the retry after the latest conflict is delayed.
func (r *conflictRetry) needsBackoff() bool { return r.conflicts > immediateRetries }

// recordConcurrentCommits reports and logs the snapshots that are in current but not in before.
func (s *step) recordConcurrentCommits(before, current *table.Table) {
	for _, snap := range current.Metadata().Snapshots() {
		if before.Metadata().SnapshotByID(snap.SnapshotID) != nil {
			continue
		}
		commit := result.ConcurrentCommit{SnapshotID: snap.SnapshotID}
		if snap.Summary != nil {
			commit.Operation, commit.Engine = string(snap.Summary.Operation), engineOf(snap.Summary.Properties)
		}
		s.rep.ConcurrentCommits = append(s.rep.ConcurrentCommits, commit)
		s.Log.Warn().Str("table", tableName(current)).Str("snapshot", describeSnapshot(&snap)).Msg("another writer has committed without the claim")
	}
}

// engineOf returns the name of the engine that wrote a snapshot, according to its summary.
func engineOf(summary map[string]string) string {
	if summary["flink.job-id"] != "" {
		return "flink"
	}
	return cmp.Or(summary["engine-name"], summary["app-name"], summary["spark.app.id"], summary["app-id"])
}
