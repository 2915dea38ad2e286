package planner

import (
	"slices"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/snapshot"
)

// A partial snapshot is enough for the work of most scheduled runs, which merge new small files. Any other work
// that it shows is left to a full plan.

// maxUnplannedDeletes is the number of delete files that a partition may receive between full plans.
const maxUnplannedDeletes = 20

// ColdOptions returns the options that keep those manifests hot that the next plans of tbl need. previous may be nil.
// wasPartial reports whether the latest plan skipped any manifest.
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

// HasRecentWrites reports whether a table is not quiet. A quiet table is planned in full, so that it ends up as it
// would without cold manifests.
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

// HasAged reports whether time alone may have created work in an unchanged table since a plan was made.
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

// limitToPartial removes the groups that depend on unread manifests, and sets NeedsFullPlan.
func (p *Plan) limitToPartial() {
	groups := len(p.Groups)
	p.Groups = slices.DeleteFunc(p.Groups, p.dependsOnUnread)
	p.NeedsFullPlan = len(p.Groups) < groups || len(p.Skipped) > 0 || p.hasUnplannedDeletes()
}

func (p *Plan) dependsOnUnread(g Group) bool {
	if p.Request.Options.MinPartitionIdle > 0 { // The partition's latest write may be unread.
		return true
	}
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool {
		needsOrder := !p.IsSmall(g.Bytes) && f.Applied.FileCount() > 0
		return !p.IsSmall(f.Data.FileSizeBytes()) || needsOrder || p.Snapshot.MayBeListedElsewhere(f.Entry)
	})
}

// hasUnplannedDeletes reports whether the deletes of unread files may call for a rewrite, a merge or a conversion.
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

	// Only a full plan can tell whether a conversion is cheap. Once it has let deletes wait, the totals decide.
	if p.Request.Options.ConvertDeletes && equalityFiles > 0 && equalityFiles == p.Live.EqualityFiles {
		return true
	}
	isDue, _ := p.findDueDeletes(nil)
	return len(isDue) > 0
}
