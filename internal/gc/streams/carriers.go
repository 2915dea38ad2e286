package streams

import (
	"maps"
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/bookmark"
	"compactor/internal/iceberg/history"
	"compactor/internal/result"
)

// Carrier is a planned empty snapshot that repeats bookmarks whose own snapshots are about to expire.
type Carrier struct {
	Branch string

	bookmarks []foundBookmark
}

// AddTo adds the bookmarks to the summary of a snapshot that is committed at the time now, and marks it as a carrier.
func (c Carrier) AddTo(summary iceberg.Properties, now time.Time) {
	lastCommits := map[string]time.Time{}
	for _, b := range c.bookmarks {
		maps.Copy(summary, b.entries())
		if b.engine != result.StreamUnknown {
			lastCommits[b.key] = b.lastCommit
		}
	}
	bookmark.MarkCarrier(summary, lastCommits, now)
}

// Bookmarks describes the carrier's bookmarks for the report.
func (c Carrier) Bookmarks() (carried []result.CarriedBookmark) {
	for _, b := range c.bookmarks {
		carried = append(carried, result.CarriedBookmark{Engine: b.engine, Writer: b.name, Operator: b.operator, Branch: c.Branch})
	}
	return carried
}

// CarryOptions configures Branches.PlanCarriers.
type CarryOptions struct {
	Keys bookmark.Keys
	// MaintainedBranch is the branch that the table's policy compacts, or "" for main. While that branch can be published,
	// carriers go there instead of to main.
	MaintainedBranch string
	// EvenIfIdle plans a carrier although nobody else has written since the bookmark. It suits a single expiration of
	// named snapshots, which have to go.
	EvenIfIdle bool
	// RetainOnly plans no carrier, so that every bookmark retains its snapshot.
	RetainOnly bool
}

// CarryPlan says how the bookmarks survive an expiration. If Writers is not empty, the caller must retain their
// snapshots and plan again, because fewer carriers may then be needed.
type CarryPlan struct {
	Carriers []Carrier               // to commit before the expiration
	Retained map[int64]bool          // IDs of the snapshots that must stay, because their bookmarks cannot be carried
	Writers  []result.RetainedStream // the writers of those bookmarks
}

// PlanCarriers finds the bookmarks that their writers could not reach once the expiring snapshots are removed, and plans
// a carrier for each. A bookmark retains its snapshot instead if a commit to the branch would do harm, or if nobody else
// has written to the branch since. An idle table would otherwise get a new snapshot in every retention period.
//
// For example, a Flink job has committed S1 and stopped, and everything but the head expires:
//
//	S2                    Result
//	another writer's      the carrier S3 repeats the bookmark, and S1 expires
//	compactor's           S1 stays, until another writer commits
//
// A carrier expires like any other snapshot, and is then replaced by the same rules.
func (b Branches) PlanCarriers(meta table.Metadata, expiring map[int64]bool, o CarryOptions, now time.Time) CarryPlan {
	p := carryPlanner{meta: meta, branches: b, expiring: expiring, opts: o, now: now}
	plan := CarryPlan{Retained: map[int64]bool{}}
	for _, h := range b {
		endangered := p.endangered(h)
		if len(endangered) == 0 {
			continue
		}

		mayCommit := !o.RetainOnly && p.mayCommit(h)
		lastWrite := slices.IndexFunc(h.chain, isForeign)
		var carried []foundBookmark
		for _, found := range endangered {
			isIdle := lastWrite < 0 || lastWrite >= found.depth
			if mayCommit && (!isIdle || o.EvenIfIdle) {
				carried = append(carried, found)
			} else {
				plan.retain(h, found, expiring)
			}
		}
		plan.Carriers = append(plan.Carriers, packCarriers(h.name, carried)...)
	}
	return plan
}

// retain keeps the snapshots that lead from the head of a branch to a bookmark.
func (p *CarryPlan) retain(h branchHistory, found foundBookmark, expiring map[int64]bool) {
	w := result.RetainedStream{Engine: found.engine, Writer: found.name, Operator: found.operator, Branch: h.name, SnapshotID: found.holder.SnapshotID}
	for _, s := range h.chain[:found.depth+1] {
		p.Retained[s.SnapshotID] = true
		if expiring[s.SnapshotID] {
			w.Snapshots++
		}
	}
	p.Writers = append(p.Writers, w)
}

// packCarriers distributes bookmarks over as few carriers as possible. All Flink jobs use the same keys, as do all Spark
// queries, so a carrier holds at most one of each.
func packCarriers(branch string, bookmarks []foundBookmark) (carriers []Carrier) {
	used := map[string]int{}
	for _, b := range slices.Backward(bookmarks) {
		i := used[b.key]
		used[b.key]++
		if i == len(carriers) {
			carriers = append(carriers, Carrier{Branch: branch})
		}
		carriers[i].bookmarks = append(carriers[i].bookmarks, b)
	}
	return carriers
}

// isForeign reports whether another program than compactor has committed s.
func isForeign(s *table.Snapshot) bool { return history.StepOf(s) == "" }

// carryPlanner holds the arguments of PlanCarriers.
type carryPlanner struct {
	meta     table.Metadata
	branches Branches
	expiring map[int64]bool
	opts     CarryOptions
	now      time.Time
}

// endangered returns the bookmarks of a branch that the expiration would cut off from its head, newest first.
func (p carryPlanner) endangered(h branchHistory) []foundBookmark {
	// The history that a branch shares with main is main's concern, unless the branch is to become main. A backup branch
	// would otherwise retain the history of main forever.
	inheritsMain := h.containsMain && (len(h.ahead) > 0 || h.name == table.MainBranch || h.name == p.opts.MaintainedBranch)
	if !inheritsMain {
		h.chain = h.chain[:h.own]
	}

	gap := slices.IndexFunc(h.chain, func(s *table.Snapshot) bool { return p.expiring[s.SnapshotID] })
	if gap < 0 {
		return nil
	}

	keys := p.opts.Keys
	keys.Named = slices.Concat(keys.Named, bookmark.KeysOf(p.meta.Properties()).Named)
	found := slices.DeleteFunc(slices.Concat(h.recentJobBookmarks(), h.keyBookmarks(keys)), func(f foundBookmark) bool { return f.depth < gap })
	slices.SortFunc(found, compareDepth)
	return found
}

// mayCommit reports whether a carrier may be added to a branch.
//
// A branch that is neither main nor maintained belongs to someone else. It gets a carrier only if retaining would let
// its history grow without bound: it is still written to, and is not about to be published.
func (p carryPlanner) mayCommit(h branchHistory) bool {
	switch h.name {
	case table.MainBranch:
		return !p.awaitsPublish()
	case p.opts.MaintainedBranch:
		return true
	}

	if len(h.ahead) > 0 {
		isAbandoned := p.expiring[h.ahead[0].SnapshotID] && p.now.Sub(time.UnixMilli(h.ahead[0].TimestampMs)) > history.MaxJobDuration
		if !isAbandoned {
			return false
		}
	}
	return slices.ContainsFunc(h.chain[:h.own], func(s *table.Snapshot) bool {
		return isForeign(s) && p.now.Sub(time.UnixMilli(s.TimestampMs)) < DefaultMaxAge
	})
}

// awaitsPublish reports whether a commit to main could keep a branch or a staged snapshot from being published by a
// fast-forward. The wait needs no deadline: the next write to main ends it, and until then the history of main does not
// grow.
func (p carryPlanner) awaitsPublish() bool {
	for _, h := range p.branches {
		isMaintained := h.name == p.opts.MaintainedBranch && h.name != table.MainBranch
		if len(h.ahead) > 0 || (h.containsMain && isMaintained) {
			return true
		}
	}

	head := p.meta.CurrentSnapshot().SnapshotID
	return slices.ContainsFunc(p.meta.Snapshots(), func(s table.Snapshot) bool {
		return s.ParentSnapshotID != nil && *s.ParentSnapshotID == head && !p.expiring[s.SnapshotID]
	})
}
