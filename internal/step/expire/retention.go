package expire

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/gc"
	"compactor/internal/gc/streams"
	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/property"
	"compactor/internal/outcome"
	"compactor/internal/result"
)

// expirationPlan lists the snapshots, refs, schemas and partition specs that an expiration removes. For the report, it
// also says why other old snapshots stay.
type expirationPlan struct {
	// snapshots are the snapshots to expire, oldest first.
	snapshots []table.Snapshot
	// refs are the names of the branches and tags to remove, sorted.
	refs []string
	// schemas are the IDs of the unused schemas to remove.
	schemas []int
	// specs are the IDs of the unused partition specs to remove.
	specs []int
	// carriers are the empty snapshots that must be committed first, so that no bookmark expires.
	carriers    []streams.Carrier
	streams     []result.RetainedStream // the streaming writers for which old snapshots stay
	keptByCount int                     // the old snapshots that stay only because they are among the newest of main
	keepers     []result.RetainingRef   // the refs for which old snapshots stay
	overdue     *int                    // see result.Expire.OldLeft; it includes the snapshots that expire
	skipReason  string                  // why nothing may expire at all, or ""
}

func (p expirationPlan) empty() bool {
	return len(p.snapshots) == 0 && len(p.refs) == 0 && len(p.schemas) == 0 && len(p.specs) == 0
}

// commits reports whether executing the plan changes the table, if only by adding carriers.
func (p expirationPlan) commits() bool { return !p.empty() || len(p.carriers) > 0 }

// addTo lists in rep what the plan removes from tbl, and what it retains. It replaces what an earlier plan has listed
// there, so an empty plan resets the report.
func (p expirationPlan) addTo(rep *result.Expire, tbl *table.Table) {
	p.listRemovals(rep)
	rep.Retained = len(tbl.Metadata().Snapshots()) - len(p.snapshots)
	rep.Streams = p.streams
	rep.KeptByCount = p.keptByCount
	rep.Keepers = p.keepers
	rep.OldLeft = p.overdue
	rep.Skipped = p.skipReason
}

// listRemovals lists in rep what the plan removes.
func (p expirationPlan) listRemovals(rep *result.Expire) {
	rep.Snapshots = make([]result.ExpiredSnapshot, len(p.snapshots))
	for i, s := range p.snapshots {
		rep.Snapshots[i] = result.NewExpiredSnapshot(s)
	}
	rep.Refs = p.refs
	rep.Schemas = p.schemas
	rep.Specs = p.specs
}

// with returns a plan that removes what p and then next remove.
func (p expirationPlan) with(next expirationPlan) expirationPlan {
	return expirationPlan{
		snapshots: slices.Concat(p.snapshots, next.snapshots), refs: slices.Concat(p.refs, next.refs),
		schemas: slices.Concat(p.schemas, next.schemas), specs: slices.Concat(p.specs, next.specs),
	}
}

func (p expirationPlan) ids() []int64 { return history.IDs(p.snapshots) }

// Validate returns the error with which Run would reject expiring o.SnapshotIDs from a table that has meta, for example
// because a ref or a streaming writer needs one of the snapshots. It sends no request, and so omits the checks of
// storage.
func Validate(meta table.Metadata, o Options) error {
	_, err := planExpiration(meta, o, time.Now())
	return err
}

// planExpiration selects the snapshots and refs to remove: o.SnapshotIDs if given, and otherwise by
// age. Snapshots that streaming writers need are protected in both cases. The result depends only
// on the arguments.
func planExpiration(meta table.Metadata, o Options, now time.Time) (plan expirationPlan, err error) {
	if err := ownership.MayDelete(meta.Properties()); err != nil {
		return expirationPlan{}, err
	}
	if len(o.SnapshotIDs) > 0 {
		plan, err = planByID(meta, o.SnapshotIDs)
	} else {
		plan, err = planByAge(meta, o, now)
	}
	if err != nil {
		return expirationPlan{}, err
	}
	return protectStreams(meta, plan, o, now)
}

// planByAge selects the snapshots and refs that are too old at the time now. It applies the "Snapshot Retention Policy"
// of the Iceberg specification, with two additions, listed last. A snapshot is retained if
//
//   - a retained ref points at it. A ref other than main is removed once its snapshot is older than max-ref-age-ms;
//   - it is an ancestor of a retained branch, and is among the newest min-snapshots-to-keep or no older than
//     max-snapshot-age-ms. The branch's own settings take precedence over o;
//   - no retained branch reaches it, and it is no older than o.OlderThan;
//   - it is compactor's own commit, and a branch cannot be published without it; see addUnpublished; or
//   - it was the head of a retained branch at some time during the retention period. Running queries, time travel and
//     rollback need it, however long ago it was committed. If it is an ancestor of main, the snapshots in between are
//     retained too; see pathFromMain.
//
// For example, on day 30 with a retention period of 5 days, the period starts on day 25. main consists of S1 to S5, and
// the staged writes W1 and W2 are on no branch:
//
//	Snapshot  Committed  Result
//	S1        day 1      retained, because a tag points at it
//	S2        day 10     expires: it stopped being the head on day 20
//	S3        day 20     retained: it was the head until day 27
//	S4        day 27     retained: committed within the period
//	S5        day 29     retained: the head of main
//	W1        day 22     expires
//	W2        day 28     retained: committed within the period
//
// Under the specification alone, S3 would expire too.
func planByAge(meta table.Metadata, o Options, now time.Time) (expirationPlan, error) {
	if !o.Cutoff.IsZero() {
		// An age of zero would stop protecting the snapshot that was current at the cutoff.
		o.OlderThan = time.Duration(max(1, now.UnixMilli()-o.Cutoff.UnixMilli())) * time.Millisecond
	}

	maxRefAge, err := gc.MaxRefAge(meta.Properties())
	if err != nil {
		return expirationPlan{}, err
	}

	// Remove the refs that are too old. Every other ref retains its snapshot, and a branch also its recent history.
	var plan expirationPlan
	r := newRetention()
	main := history.NewMainline(meta)
	overdue := overdueSnapshots(meta, o, now)
	plan.overdue = new(len(overdue))
	keptByRefs := map[int64]bool{}
	refs := maps.Collect(meta.Refs())
	for _, refName := range slices.Sorted(maps.Keys(refs)) {
		ref := refs[refName]
		head := meta.SnapshotByID(ref.SnapshotID)
		if head == nil {
			return expirationPlan{}, fmt.Errorf("ref %s points at snapshot %d, which the table does not have: %w",
				refName, ref.SnapshotID, outcome.ErrSkipped)
		}
		pastMaxAge := ageMillis(*head, now) > *cmp.Or(ref.MaxRefAgeMs, &maxRefAge)
		if refName != table.MainBranch && pastMaxAge {
			plan.refs = append(plan.refs, refName)
			continue
		}

		own := newRetention()
		own.reachable = r.reachable // Shared, so that addBranch can stop where another branch has been.
		own.keep[head.SnapshotID] = true
		if ref.SnapshotRefType == table.BranchRef {
			own.addBranch(meta, ref, o, now)
			own.addUnpublished(meta, main, head)
		}
		r.add(own)

		maps.DeleteFunc(own.keep, func(id int64, _ bool) bool { return !overdue[id] })
		if len(own.keep) > 0 {
			maps.Copy(keptByRefs, own.keep)
			plan.keepers = append(plan.keepers, result.RetainingRef{Name: refName, Type: string(ref.SnapshotRefType), Snapshots: len(own.keep)})
		}
	}

	// Retain the snapshots that were recently current according to the snapshot log. After a rollback, a fast-forward
	// or a table replacement, the ancestry of main does not show them.
	maxAge := *cmp.Or(refs[table.MainBranch].MaxSnapshotAgeMs, new(o.OlderThan.Milliseconds()))
	log := slices.Collect(meta.SnapshotLogs())
	for i := 1; i < len(log); i++ {
		if afterCutoff(log[i].TimestampMs, maxAge, now) {
			r.formerHeads[log[i-1].SnapshotID] = true
		}
	}

	// Retain the former heads, and leave no gap between them and the head of main.
	maps.Copy(r.keep, r.formerHeads)
	recentPath := pathFromMain(meta, r.formerHeads)
	maps.Copy(r.keep, recentPath)

	// Expire whatever no rule retains. For the report, count the old snapshots that only their number keeps.
	for _, s := range meta.Snapshots() {
		id := s.SnapshotID
		isRecent := ageMillis(s, now) <= o.OlderThan.Milliseconds()

		// A recent snapshot that no ref reaches may be a staged write.
		recentlyStaged := !r.reachable[id] && isRecent
		if !r.keep[id] && !recentlyStaged {
			plan.snapshots = append(plan.snapshots, s)
			continue
		}

		isMainHead := id == refs[table.MainBranch].SnapshotID
		hasOtherReason := isRecent || isMainHead || keptByRefs[id] || r.formerHeads[id] || recentPath[id]
		if !hasOtherReason {
			plan.keptByCount++
		}
	}
	sortByAge(plan.snapshots)
	return plan, nil
}

// retention collects the IDs of the snapshots that the retention rules keep, while planByAge examines a table's refs.
type retention struct {
	// keep has the snapshots that any retention rule keeps.
	keep map[int64]bool
	// formerHeads has the snapshots that are kept because they were a branch's head during the retention period, so
	// that time travel still finds them. Iceberg Java might expire them.
	formerHeads map[int64]bool
	reachable   map[int64]bool // heads and ancestors of retained branches, whether kept or not
}

func newRetention() retention {
	return retention{keep: map[int64]bool{}, formerHeads: map[int64]bool{}, reachable: map[int64]bool{}}
}

// add adds the snapshots that other keeps to r.
func (r retention) add(other retention) {
	maps.Copy(r.keep, other.keep)
	maps.Copy(r.formerHeads, other.formerHeads)
}

// overdueSnapshots returns the IDs of the snapshots that would expire if the table had only main, without retention
// settings of its own.
func overdueSnapshots(meta table.Metadata, o Options, now time.Time) map[int64]bool {
	plain := newRetention()
	if head := meta.CurrentSnapshot(); head != nil {
		plain.addBranch(meta, table.SnapshotRef{SnapshotID: head.SnapshotID}, o, now)
	}

	overdue := map[int64]bool{}
	for _, s := range meta.Snapshots() {
		if isRecent := o.OlderThan > 0 && ageMillis(s, now) <= o.OlderThan.Milliseconds(); !isRecent && !plain.keep[s.SnapshotID] {
			overdue[s.SnapshotID] = true
		}
	}
	return overdue
}

// addBranch records in r which snapshots of the branch ref are retained. Starting at the head, it keeps each snapshot
// that is among the minimum number to keep, is within the retention period, or was still the head during that period.
// The first snapshot that is none of these expires, with all of its ancestors, unless another rule retains them. The
// branch's own settings take precedence over o.
//
// Carriers of bookmarks do not count toward the minimum. They would displace the snapshots that the owner wants to keep,
// and committing one would change the plan that called for it.
func (r retention) addBranch(meta table.Metadata, ref table.SnapshotRef, o Options, now time.Time) {
	minSnapshots := *cmp.Or(ref.MinSnapshotsToKeep, new(max(1, o.RetainLast)))
	maxAge := *cmp.Or(ref.MaxSnapshotAgeMs, new(o.OlderThan.Milliseconds()))

	kept := 0
	keeping := true
	recentlyHead := false
	for s := range history.Ancestry(meta, meta.SnapshotByID(ref.SnapshotID)) {
		// The retained snapshots are contiguous: once a snapshot expires, so do its ancestors.
		isKeptBySpec := kept < minSnapshots || ageMillis(*s, now) <= maxAge
		keeping = keeping && (isKeptBySpec || recentlyHead)
		if !keeping && r.reachable[s.SnapshotID] {
			return // Another branch has reached all ancestors too.
		}

		r.reachable[s.SnapshotID] = true
		if keeping {
			r.keep[s.SnapshotID] = true
		}
		if keeping && !bookmark.IsCarrier(s) {
			kept++
		}

		// planByAge retains all of main back to each former head. A branch with a longer retention than the table
		// therefore adds none.
		if keeping && !isKeptBySpec && maxAge <= o.OlderThan.Milliseconds() {
			r.formerHeads[s.SnapshotID] = true
		}

		// The parent was the head until s was committed.
		recentlyHead = afterCutoff(s.TimestampMs, maxAge, now)
	}
}

// addUnpublished retains compactor's own commits on a write-audit-publish branch with the given head. It covers the
// commits that directly follow the head of main, up to the first commit of another writer. Publishing fast-forwards
// main, which needs every snapshot since the head of main, however long the job pauses. It does nothing unless the
// table enables write-audit-publish.
func (r retention) addUnpublished(meta table.Metadata, main history.Mainline, head *table.Snapshot) {
	if !property.Bool(meta.Properties(), property.WAPEnabledKey, false) {
		return
	}
	ahead, _ := main.Ahead(head)
	for _, s := range ahead {
		if history.StepOf(s) == "" {
			return
		}
		r.keep[s.SnapshotID] = true
	}
}

// pathFromMain returns the IDs of the head of main and its ancestors, back to the oldest ancestor that is in snapshots.
// For example, if main consists of S1 to S5 and snapshots has S2, the result is S2 to S5. It is empty if none of the
// snapshots is on main.
//
// Whenever compactor retains a snapshot that Iceberg Java would expire, it retains this path too, so that main's
// history has no gap. Iceberg Java 1.9 takes a snapshot behind a gap for a commit that was rolled back, and deletes the
// files that it added even if they are live (apache/iceberg#13568).
func pathFromMain(meta table.Metadata, snapshots map[int64]bool) map[int64]bool {
	var ids []int64
	length := 0
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		ids = append(ids, s.SnapshotID)
		if snapshots[s.SnapshotID] {
			length = len(ids)
		}
	}
	return history.IDSet(ids[:length])
}

// leavesGap reports whether a plan expires an ancestor of main, but retains an older one.
func leavesGap(meta table.Metadata, plan expirationPlan) bool {
	path := pathFromMain(meta, history.IDSet(history.IDs(history.Without(meta.Snapshots(), plan.ids()))))
	return slices.ContainsFunc(plan.ids(), func(id int64) bool { return path[id] })
}

// afterCutoff reports whether timestampMs is within a retention period of maxAge milliseconds, that is, later than now
// minus maxAge. If maxAge is zero, the result is always false, even for a timestamp from a writer whose clock is ahead.
func afterCutoff(timestampMs, maxAge int64, now time.Time) bool {
	return maxAge > 0 && now.UnixMilli()-timestampMs < maxAge
}

// planByID selects exactly the given snapshots. It returns ErrSkipped if a snapshot is unknown or a
// ref points at it.
func planByID(meta table.Metadata, ids []int64) (expirationPlan, error) {
	var plan expirationPlan
	for _, id := range slices.Compact(slices.Sorted(slices.Values(ids))) {
		s := meta.SnapshotByID(id)
		if s == nil {
			return expirationPlan{}, fmt.Errorf("snapshot %d is not in the table: %w", id, outcome.ErrSkipped)
		}
		for refName, ref := range meta.Refs() {
			if ref.SnapshotID == id {
				return expirationPlan{}, fmt.Errorf("snapshot %d is referenced by %s %s: %w", id, ref.SnapshotRefType, refName, outcome.ErrSkipped)
			}
		}
		plan.snapshots = append(plan.snapshots, *s)
	}
	sortByAge(plan.snapshots)
	return plan, nil
}

// sortByAge sorts snapshots by commit time, oldest first.
func sortByAge(list []table.Snapshot) {
	slices.SortFunc(list, func(a, b table.Snapshot) int {
		return cmp.Or(cmp.Compare(a.TimestampMs, b.TimestampMs), cmp.Compare(a.SequenceNumber, b.SequenceNumber),
			cmp.Compare(a.SnapshotID, b.SnapshotID))
	})
}

func ageMillis(s table.Snapshot, now time.Time) int64 { return now.UnixMilli() - s.TimestampMs }
