package maintenance

import (
	"fmt"
	"maps"
	"slices"
	"time"

	"compactor/internal/config"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/inspect"
	"compactor/internal/runner"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// erasureSlack allows a day for each of the sweep, the expiration and the purge. They wait for the next run, and runs
// expire snapshots in batches and purge the trash once a day.
const erasureSlack = 3 * 24 * time.Hour

// describeErasure adds up the periods of the table's policy that a deleted row goes through. It returns nil if the policy
// has no compact.apply_deletes_every. t must be on the policy's branch.
func describeErasure(t runner.Target) *inspect.Erasure {
	p := t.Policy
	if p.Compact.ApplyDeletesEvery == 0 {
		return nil
	}
	e := &inspect.Erasure{Delays: erasureDelays(t)}

	var total time.Duration
	add := func(d time.Duration, reason string) {
		total += d
		e.Periods = append(e.Periods, inspect.ErasurePeriod{Duration: config.Duration(d).String(), Reason: reason})
	}
	add(time.Duration(p.Compact.ApplyDeletesEvery), keyApplyDeletesEvery)
	add(time.Duration(maxSnapshotAge(t)), "snapshot retention")
	if grace := time.Duration(p.Orphans.GracePeriod); p.Expire.UseTrash && grace > 0 {
		add(grace, "orphans.grace_period")
		e.Delays = append(e.Delays, fmt.Sprintf("while another table cannot be read, the purge waits twice the grace period (%s)", config.Duration(2*grace)))
	}
	add(erasureSlack, "waiting for runs")
	e.Total = config.Duration(total).String()
	return e
}

// erasureDelays names the settings and refs that can keep the old files of the table beyond the periods of its policy.
func erasureDelays(t runner.Target) (delays []string) {
	p := t.Policy
	if rep, isDisabled := t.Disabled(compactOp{}); isDisabled {
		delays = append(delays, "runs apply no deletes: "+rep.Reason)
	}
	if p.Compact.Where != "" {
		delays = append(delays, "files that compact.where leaves out keep their deleted rows")
	}
	if blockedBy := forecastExpiration(t, t.Runner.Budget.Now()).BlockedBy; blockedBy != "" {
		delays = append(delays, "expiration deletes no files because of "+blockedBy)
	} else if !p.Expire.Enabled {
		delays = append(delays, "no snapshot expires without expire.enabled or run --expire")
	}
	if !p.Orphans.Enabled {
		delays = append(delays, "the files of failed writes stay without orphans.enabled or run --orphans")
	}

	minSnapshots := p.Expire.RetainLast
	var others []string
	refs := maps.Collect(t.Table.Metadata().Refs())
	for _, name := range slices.Sorted(maps.Keys(refs)) {
		if ref := refs[name]; name != branchview.Name(t.Table) {
			others = append(others, string(ref.SnapshotRefType)+" "+tablename.EscapeAndJoinLines(name))
		} else if ref.MinSnapshotsToKeep != nil {
			minSnapshots = *ref.MinSnapshotsToKeep
		}
	}
	if len(others) > 0 {
		delays = append(delays, "other refs keep the rows of their snapshots: "+textfmt.JoinTruncated(others))
	}
	if minSnapshots > 1 {
		delays = append(delays, fmt.Sprintf("the last %d snapshots stay, however old they are", minSnapshots))
	}
	if age := p.Expire.StreamMaxAge; age > 0 {
		delays = append(delays, fmt.Sprintf("a stopped streaming writer keeps its snapshots for %s (expire.stream_max_age)", age))
	}
	return delays
}
