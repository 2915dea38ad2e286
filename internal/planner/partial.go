package planner

import (
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
)

// A partial snapshot omits the cold manifests, in which an earlier run has left no work (see snapshot.Cold). That is
// enough for most scheduled runs, which only merge new small files. If a partial snapshot shows any other work, the
// table is planned again in full, from all manifests.

// maxUnplannedDeletes is the number of new delete files in one partition that makes a run read all manifests, instead
// of only the recently changed ones. Only deletes that may apply to files in the skipped manifests count.
const maxUnplannedDeletes = 20

// ColdOptions returns the options for snapshot.FindCold, which decides after a compaction which manifests later runs
// may skip. The options tell it which files are small and recently added. The next plans are likely to merge those
// files, so they should read their manifests.
//
// previous is the last result of FindCold. wasPartial reports whether the latest plan skipped any manifest. previous
// may be nil only if wasPartial is false.
func (o Options) ColdOptions(tbl *table.Table, previous *snapshot.Cold, wasPartial bool) snapshot.ColdOptions {
	out := snapshot.ColdOptions{
		Known:       previous,
		Sequence:    tbl.Metadata().LastSequenceNumber(),
		SmallBytes:  SmallFileSize(o.MinFileSize, o.TargetFileSize),
		ActiveSince: time.Now().Add(-quietPeriod - max(quietPeriod, o.MinPartitionIdle)),
	}
	if wasPartial {
		out.Sequence = previous.Sequence
	}
	return out
}

// HasRecentWrites reports whether a commit may have changed the table's rows within the 31 hours (quietPeriod) before
// now. Only such a table may be planned without reading all manifests. A quiet table is planned in full, so that it
// ends up as if no manifest had ever been skipped.
func HasRecentWrites(meta table.Metadata, now time.Time) bool {
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		if now.Sub(time.UnixMilli(s.TimestampMs)) >= quietPeriod {
			break
		}
		if s.Summary == nil || !history.PreservesRows(s.Summary) {
			return true
		}
	}
	return false
}

// HasAged reports whether the passing of time since plannedAt may have made work due, even if the table has not
// changed. That is the case if a snapshot has since reached an age at which a rule changes: partitions become quiet,
// equality deletes must be converted, or minPartitionIdle ends. A scheduled run then plans again instead of skipping
// the step.
func HasAged(meta table.Metadata, minPartitionIdle time.Duration, plannedAt time.Time) bool {
	now := time.Now()
	for _, s := range meta.Snapshots() {
		for _, age := range []time.Duration{quietPeriod, maxConversionDelay, minPartitionIdle} {
			if at := time.UnixMilli(s.TimestampMs).Add(age); age > 0 && at.After(plannedAt) && !at.After(now) {
				return true
			}
		}
	}
	return false
}

// limitToPartial restricts a plan that skipped some manifests to the groups that can be decided without them. It sets
// NeedsFullPlan if it removes a group, if p.Skipped is not empty, or if new deletes may call for work on the unread
// files.
func (p *Plan) limitToPartial() {
	groups := len(p.Groups)
	p.Groups = slices.DeleteFunc(p.Groups, p.dependsOnUnread)
	p.NeedsFullPlan = len(p.Groups) < groups || len(p.Skipped) > 0 || p.hasUnplannedDeletes()
}

// dependsOnUnread reports whether the decision to rewrite g needs the manifests that p has not read, because an earlier
// run left no work in them. A plain merge of small files does not. The manifests are needed if a file is not small, if
// a file may be listed in them too, or if g has deletes and is large enough to need the partition's observed order.
// With Options.MinPartitionIdle, they are always needed.
func (p *Plan) dependsOnUnread(g Group) bool {
	if p.Request.Options.MinPartitionIdle > 0 { // The partition's latest write may be unread.
		return true
	}
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool {
		needsOrder := !p.IsSmall(g.Bytes) && f.Applied.FileCount() > 0
		return !p.IsSmall(f.Data.FileSizeBytes()) || needsOrder || p.Snapshot.MayBeListedElsewhere(f.Entry)
	})
}

// hasUnplannedDeletes reports whether a plan that skipped some manifests has found deletes that justify reading them
// all. Such deletes may call for a rewrite, a merge or a conversion that involves the unread data files.
func (p *Plan) hasUnplannedDeletes() bool {
	counts := make(map[string]int)
	equalityFiles := 0
	for _, d := range p.Snapshot.UnplannedDeletes() {
		counts[d.Scope()]++
		if counts[d.Scope()] >= maxUnplannedDeletes || p.Request.Options.DeleteFileThreshold > 0 {
			return true
		}
		equalityFiles += boolToInt(d.File.ContentType() == iceberg.EntryContentEqDeletes)
	}

	// Only a full plan can tell whether a conversion is cheap, so it is needed if all equality deletes are new. If some
	// are older, a full plan has already let them wait, and the table's totals decide.
	if p.Request.Options.ConvertDeletes && equalityFiles > 0 && equalityFiles == p.Live.EqualityFiles {
		return true
	}
	isDue, _ := p.findDueDeletes(nil)
	return len(isDue) > 0
}
