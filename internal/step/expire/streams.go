package expire

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
)

// protectStreams returns plan without the snapshots that streaming writers need in order to be restored. If a Flink job
// needs the complete history of a branch, it returns an empty plan that states the reason. If the operator has named a
// needed snapshot in o.SnapshotIDs, it returns ErrSkipped instead of expiring only the others.
func protectStreams(meta table.Metadata, plan expirationPlan, o Options, now time.Time) (expirationPlan, error) {
	if len(plan.snapshots) == 0 {
		return plan, nil
	}
	named := len(o.SnapshotIDs) > 0
	expiring := history.IDSet(plan.ids())
	branches := streams.BranchesOf(meta, plan.refs, o.HarmlessSummaryKeys)

	if branch := branches.NeedsCompleteHistory(meta, expiring, o.StreamMaxAge, now); branch != "" && !o.AllowFlinkV3Upsert {
		reason := fmt.Sprintf("Flink upserts into branch %s of this format v3 table, and with Iceberg 1.11 and 1.12 its commits fail permanently "+
			"(\"Cannot determine history\") once any snapshot of the branch has expired; if the job is retired or you have confirmed that its Iceberg version is not affected, "+
			"override with expire.allow_flink_v3_upsert (--allow-flink-v3-upsert)", branch)
		if named {
			return expirationPlan{}, fmt.Errorf("%s: %w", reason, outcome.ErrSkipped)
		}
		return expirationPlan{skipReason: reason}, nil
	}

	required, writers := branches.Required(expiring, o.StreamMaxAge, now)
	if named && len(writers) > 0 {
		advice := streams.ReleaseAdvice(writers, true)
		return expirationPlan{}, fmt.Errorf("restoring %s requires %d of the snapshots; %s: %w", writers[0], writers[0].Snapshots, advice, outcome.ErrSkipped)
	}
	plan.streams = writers

	// Retain the needed snapshots. If one of them is an ancestor of main, also retain the snapshots in between, so that
	// main's history has no gap.
	maps.DeleteFunc(required, func(id int64, _ bool) bool { return !expiring[id] })
	between := pathFromMain(meta, required)
	plan.snapshots = slices.DeleteFunc(plan.snapshots, func(s table.Snapshot) bool { return required[s.SnapshotID] || between[s.SnapshotID] })
	return plan, nil
}
