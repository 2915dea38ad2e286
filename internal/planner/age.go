package planner

import (
	"maps"
	"slices"
	"time"

	"compactor/internal/iceberg/snapshot"
)

// The older a data file is, the fewer deleted rows justify its rewrite. Deletes slow every query and take up storage
// for as long as they stay, whereas a rewrite is paid for once. A file is therefore rewritten when its ratio of deleted
// rows, multiplied by its age, reaches maxDeleteAge:
//
//	age of the file    5 weeks   10 weeks   20 weeks   350 days or more
//	deleted rows       20%       10%        5%         2%
//
// docs/adr/0043-old-files-take-fewer-deletes.md derives the constants.
const (
	// maxDeleteAge is the threshold for a data file's age multiplied by its ratio of deleted rows. A file that reaches
	// the threshold is rewritten, such as a file that is 70 days old and has 10% of its rows deleted.
	maxDeleteAge = 7 * 24 * time.Hour
	// minAgedDeleteRatio is the lowest ratio of deleted rows for which a data file is rewritten, however old it is.
	minAgedDeleteRatio = 0.02
)

// agedDeletesNote tells the user why files with few deleted rows are rewritten. A plan has this note if it selects a
// file only because the file is old.
const agedDeletesNote = "old files are rewritten with fewer deleted rows: 10% after ten weeks, and 2% after a year; " +
	"a compact.delete_ratio_threshold above 0.3 turns that off"

// fileAges provides a lower bound on the age of each data file, for the rule that rewrites old files with few deleted
// rows.
//
// The table's metadata has a file's age only until the snapshot that added the file expires, which is usually long
// before the age matters. The object store has the age too, but the planner does no I/O. fileAges therefore collects
// the files whose exact age could change the plan; see [Plan.Undated]. Until the caller supplies that age, the lower
// bound counts.
type fileAges struct {
	now time.Time
	// addedBy returns the latest time at which a file can have been added to the table, or the zero time if the
	// metadata does not tell. isExact is true if the snapshot that added the file is still retained.
	addedBy func(*snapshot.Entry) (latest time.Time, isExact bool)
	// modified has, by path, the modification times that the caller has looked up in the object store. A zero time
	// means that the store could not tell.
	modified map[string]time.Time

	undated      map[*snapshot.Entry]bool // files whose exact age is unknown and could justify a rewrite
	highestRatio float64                  // the highest ratio of deleted rows in files that are too young for a rewrite
	hoursLeft    float64                  // at most, until the files with that ratio are old enough
}

// of returns a lower bound on the age of a data file. isKnown is false if asking the object store for the file's
// modification time could still reveal a higher age.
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

// justifyRewrite reports whether files are old enough to be rewritten, given the ratio of deleted rows among them. If
// they are not, it remembers the files whose exact age is unknown, for [Plan.Undated].
//
// The age of several files is their mean age, weighted by rows. For example, 3 million rows that are 100 days old and 1
// million rows that are 20 days old have a mean age of 80 days. A ratio of 10% then gives 8 days, which reaches the
// maxDeleteAge of 7 days. A ratio of 8% gives 6.4 days, so the files stay.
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

	if ratio > a.highestRatio {
		a.highestRatio = ratio
		a.hoursLeft = maxDeleteAge.Hours()/ratio - rowHours/max(rows, 1)
	}
	for _, e := range undated {
		a.undated[e] = true
	}
	return false
}

// Undated returns the data files that might be rewritten for their deletes if their age were known. The caller should
// add their modification times to Request.Modified and plan again.
//
// Each modification time costs a request to the object store. Undated therefore returns nil for a plan that has read
// only the recently changed manifests, as frequent runs do. The daily plan of the whole table finds these files.
func (p *Plan) Undated() []*snapshot.Entry {
	if p.Snapshot == nil || p.Snapshot.IsPartial() || p.Request.Options.RewriteAll {
		return nil
	}
	return slices.DeleteFunc(slices.Collect(maps.Keys(p.files.ages.undated)), func(e *snapshot.Entry) bool { return !p.Snapshot.Matches(e) })
}

// hasAgedDeletes reports whether g has a file whose deleted rows justify a rewrite only because the file is old.
func (g Group) hasAgedDeletes() bool {
	return slices.ContainsFunc(g.Files, func(f snapshot.File) bool { return g.markOf(f).agedDeletes })
}
