package planner

import (
	"maps"
	"slices"
	"time"

	"compactor/internal/iceberg/snapshot"
)

// The older a data file is, the fewer deleted rows justify its rewrite. Deletes slow every query and take up storage
// for as long as they stay, whereas a rewrite is paid for once. A file is therefore rewritten when its ratio of deleted rows,
// multiplied by its age, reaches maxDeleteAge:
//
//	age of the file    5 weeks   10 weeks   20 weeks   350 days or more
//	deleted rows       20%       10%        5%         2%
//
// docs/adr/0043-old-files-take-fewer-deletes.md derives the constants.
const (
	// maxDeleteAge is the product of the ratio and the age at which a file is rewritten.
	maxDeleteAge = 7 * 24 * time.Hour
	// minAgedDeleteRatio is the ratio below which no age justifies a rewrite.
	minAgedDeleteRatio = 0.02
)

// agedDeletesNote explains the rewrites that only the age of the files justifies.
const agedDeletesNote = "old files are rewritten with fewer deleted rows: 10% after ten weeks, and 2% after a year; " +
	"a compact.delete_ratio_threshold above 0.3 turns that off"

// fileAges tells how old the data files of a snapshot are at least.
//
// The table's metadata has a file's age only until the snapshot that added the file expires, which is usually long before
// the age matters. The object store has it too, but the planner does no I/O. fileAges therefore collects the files whose exact age
// could change the plan; see [Plan.Undated]. Until the caller supplies that age, a file counts as young.
type fileAges struct {
	now      time.Time
	addedBy  func(*snapshot.Entry) (latest time.Time, isExact bool)
	modified map[string]time.Time // see Request.Modified

	undated      map[*snapshot.Entry]bool
	highestRatio float64 // of deleted rows, in the files that are still too young for a rewrite
}

// of returns the lowest age that a file can have, and whether there is nothing more to learn about it.
func (a *fileAges) of(e *snapshot.Entry) (age time.Duration, isKnown bool) {
	addedBy, isExact := a.addedBy(e)
	modified, wasLookedUp := a.modified[e.Path()]
	for _, at := range []time.Time{addedBy, modified} {
		if at.Unix() > 0 { // A missing time must not make the file look ancient.
			age = max(age, a.now.Sub(at))
		}
	}
	return age, isExact || wasLookedUp
}

// justifyRewrite reports whether files are old enough to be rewritten for the given ratio of deleted rows among them.
// The age of several files is their mean age, weighted by rows.
func (a *fileAges) justifyRewrite(ratio float64, files ...*snapshot.Entry) bool {
	if ratio < minAgedDeleteRatio {
		return false
	}

	var rows, rowHours float64
	var undated []*snapshot.Entry
	for _, e := range files {
		age, isKnown := a.of(e)
		rows += float64(e.File.Count())
		rowHours += float64(e.File.Count()) * age.Hours()
		if !isKnown {
			undated = append(undated, e)
		}
	}
	if rows > 0 && ratio*rowHours/rows >= maxDeleteAge.Hours() {
		return true
	}

	a.highestRatio = max(a.highestRatio, ratio)
	for _, e := range undated {
		a.undated[e] = true
	}
	return false
}

// Undated returns the data files that might be rewritten for their deletes if their age were known. The caller should
// add their modification times to Request.Modified and plan again.
//
// A partial snapshot has none, so that frequent runs make no such requests. The daily full plan finds these files.
func (p *Plan) Undated() []*snapshot.Entry {
	if p.Snapshot == nil || p.Snapshot.IsPartial() || p.Request.Options.RewriteAll {
		return nil
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(p.files.ages.undated)), func(e *snapshot.Entry) bool { return !p.Snapshot.Matches(e) })
}

// hasAgedDeletes reports whether any file of g is rewritten because it is too old for its deletes.
func (g Group) hasAgedDeletes() bool {
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return g.markOf(f).agedDeletes })
}
