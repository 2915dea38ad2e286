// Package result defines what steps and runs return: a status, a reason [Code] and counts. The types
// are also the JSON report, whose schema is docs/reference/report.schema.json. Package report turns
// them into text.
package result

import (
	"cmp"
	"slices"
	"time"

	"compactor/internal/outcome"
)

// Run is the result of a run.
type Run struct {
	Program    string    `json:"program"`
	Version    string    `json:"version"`
	RunID      string    `json:"run_id"`
	StartedAt  time.Time `json:"started_at"`
	FinishedAt time.Time `json:"finished_at"`
	DryRun     bool      `json:"dry_run,omitempty"`
	ClaimMode  string    `json:"claim_mode,omitempty"` // the mode in use, never auto; empty in a dry run
	Error      string    `json:"error,omitempty"`      // set if the run could not start
	ExitCode   int       `json:"exit_code"`            // the most severe exit code of any table
	Tables     []Table   `json:"tables"`               // by Plan.Benefit, largest first
	Totals     Totals    `json:"totals"`               // see CountTotals
	WorkLeft   WorkLeft  `json:"work_left"`            // see CountWorkLeft
	Cost       Cost      `json:"cost"`
}

// Table is the result of a run for one table.
type Table struct {
	Table    string         `json:"table"`
	Status   outcome.Status `json:"status"` // the most severe step status; set by Close
	ExitCode int            `json:"exit_code"`
	Steps    []Step         `json:"steps"`
	Error    string         `json:"error,omitempty"`  // set when no step could start
	Reason   string         `json:"reason,omitempty"` // why the remaining steps were not started

	// Cause is equal for tables that failed for the same, single cause. It is empty if that is unknown.
	Cause string `json:"-"`
}

// Close records the exit code of err, the table's most severe error, and sets its status to the most severe status of its steps.
// A step that does not apply to the table counts only if the other steps had nothing to do.
func (t *Table) Close(err error) {
	class := outcome.Of(err)
	all := []outcome.Status{outcome.NothingToDo}
	for _, s := range t.Steps {
		if !s.IsNotApplicable() {
			all = append(all, cmp.Or(s.Status, outcome.NothingToDo))
		}
	}
	switch {
	case t.Error == "":
	case class.Status == outcome.Stopped:
		all = append(all, outcome.Stopped)
	default:
		all = append(all, outcome.Failed)
	}
	if t.Reason != "" {
		all = append(all, outcome.Deferred)
	}
	t.ExitCode = class.ExitCode
	t.Status = slices.MinFunc(all, outcome.Compare)
	if t.Status == outcome.NothingToDo && slices.ContainsFunc(t.Steps, Step.IsNotApplicable) {
		t.Status = outcome.Skipped
	}
}

// FoundNoWork reports whether every step had nothing to do or does not apply to the table.
func (t *Table) FoundNoWork() bool {
	return t.ExitCode == 0 && (t.Status == outcome.NothingToDo || t.Status == outcome.Skipped)
}

// Cost is what a run has used. CPU time and memory are measured for the whole process, so they include any concurrent
// work of an application that uses the Go API.
type Cost struct {
	Requests   int64   `json:"store_requests"` // to object stores, including retries
	Downloaded int64   `json:"bytes_downloaded"`
	Uploaded   int64   `json:"bytes_uploaded"`
	CPU        Seconds `json:"cpu_seconds"`
	PeakMemory int64   `json:"peak_memory_bytes"` // the largest resident size of the process; 0 if unknown
}

// Since returns the cost that was added to before. The peak stays that of the whole process.
func (c Cost) Since(before Cost) Cost {
	c.Requests -= before.Requests
	c.Downloaded -= before.Downloaded
	c.Uploaded -= before.Uploaded
	c.CPU -= before.CPU
	return c
}

// WorkLeft is the work that a run leaves for the next run. Groups, Files and Bytes count the planned
// input of the compactions that were started.
type WorkLeft struct {
	Groups           int   `json:"groups"`
	Files            int   `json:"files"`
	Bytes            int64 `json:"bytes"`
	TablesNotReached int   `json:"tables_not_reached"` // deferred or stopped before their first step

	Behind []BehindTable `json:"tables_behind,omitempty"`
}

// BehindTable is a table whose maintenance is not up to date after the run.
type BehindTable struct {
	Table  string `json:"table"`
	Reason string `json:"reason"`          // not-reached, overdue, unfinished or neglected
	Files  int    `json:"files,omitempty"` // that are overdue, left or neglected, as far as they are known
}

// Values of BehindTable.Reason.
const (
	NotReached = "not-reached" // the run ended before the table's first step
	HasOverdue = "overdue"     // a retention policy is not met; see Overdue
	Unfinished = "unfinished"  // a step has left work for the next run
	Neglected  = "neglected"   // the table has many small files that stay until a setting changes
)

// ManySmallFiles is the number of files to merge from which a table counts as behind.
const ManySmallFiles = 100

// Behind returns the reasons why the table is behind, if any.
func (t *Table) Behind() (reasons []BehindTable) {
	if (t.Status == outcome.Deferred || t.Status == outcome.Stopped) && len(t.Steps) == 0 {
		return []BehindTable{{Table: t.Table, Reason: NotReached}}
	}

	var left, neglected, overdue int
	var isUnfinished, isOverdue bool
	for _, s := range t.Steps {
		left += s.FilesLeft
		if s.TTL != nil {
			left += s.TTL.FilesLeft
		}
		neglected += s.NeglectedFiles
		isUnfinished = isUnfinished || s.WasDeferred
		for _, o := range s.Overdue {
			isOverdue = true
			overdue += o.Files
		}
	}

	if isOverdue {
		reasons = append(reasons, BehindTable{Table: t.Table, Reason: HasOverdue, Files: overdue})
	}
	switch {
	case isUnfinished || left > 0:
		reasons = append(reasons, BehindTable{Table: t.Table, Reason: Unfinished, Files: left})
	case neglected >= ManySmallFiles:
		reasons = append(reasons, BehindTable{Table: t.Table, Reason: Neglected, Files: neglected})
	}
	return reasons
}

// IsBehind reports whether Behind has the given reason.
func (t *Table) IsBehind(reason string) bool {
	return slices.ContainsFunc(t.Behind(), func(b BehindTable) bool { return b.Reason == reason })
}

// CountWorkLeft sums up the work left in the report's tables.
func (r Run) CountWorkLeft() (left WorkLeft) {
	for _, t := range r.Tables {
		left.Behind = append(left.Behind, t.Behind()...)
		if t.IsBehind(NotReached) {
			left.TablesNotReached++
		}
		for _, s := range t.Steps {
			left.Groups += s.GroupsLeft
			left.Files += s.FilesLeft
			left.Bytes += s.BytesLeft
		}
	}
	return left
}
