// Package sweep tracks the policy compact.apply_deletes_every. A sweep rewrites every data file that has deletes, and
// may take many runs. This package decides when a sweep begins, and finds the files that it has left. The planner selects
// those files, and an ordinary compaction rewrites them.
//
// The record _compactor/sweeps.json only says when each sweep began. The table's manifests show which files are left, so
// a kill or a rollback needs no bookkeeping. If the record is lost or implausible, the next run begins a sweep.
package sweep

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
)

const (
	// maxClockSkew is how far in the future a sweep may have begun, because the clocks of machines differ.
	maxClockSkew = 15 * time.Minute
	// maxOtherBranches limits the entries that the record keeps for other branches and tables, which may be gone.
	maxOtherBranches = 20
)

// Schedule has the sweeps of one branch. Its methods change it in memory, and Save stores it.
type Schedule struct {
	period time.Duration
	record records.Record
	own    records.BranchSweeps
	others []records.BranchSweeps
}

// Load reads the schedule of the branch that tbl presents as current. A sweep is due once in each period.
func Load(ctx context.Context, tbl *table.Table, period time.Duration, now time.Time) (*Schedule, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	s := &Schedule{
		period: period,
		record: records.Open(files, tbl.Location(), records.Sweeps),
		own:    records.BranchSweeps{TableUUID: tbl.Metadata().TableUUID().String(), Branch: branchview.Name(tbl)},
	}

	var stored []records.BranchSweeps
	if err := s.record.Read(ctx, &stored); errors.Is(err, records.ErrInvalid) {
		return s, nil
	} else if err != nil {
		return nil, err
	}

	// A start in the future would postpone the next sweep, or the alarm. A sequence number that the table has not reached
	// would make a sweep select its own outputs.
	isPlausible := func(sweep records.Sweep) bool {
		return !startOf(sweep).After(now.Add(maxClockSkew)) && sweep.Sequence <= tbl.Metadata().LastSequenceNumber()
	}
	for _, b := range stored {
		switch {
		case b.TableUUID != s.own.TableUUID || b.Branch != s.own.Branch:
			s.others = append(s.others, b)
		case isPlausible(b.Latest) && (b.Unfinished == nil || isPlausible(*b.Unfinished)):
			s.own = b
		}
	}
	return s, nil
}

// Save writes the record.
func (s *Schedule) Save(ctx context.Context) error {
	others := s.others[:min(len(s.others), maxOtherBranches)]
	return s.record.Write(ctx, slices.Concat([]records.BranchSweeps{s.own}, others))
}

// HasBegun reports whether any sweep is known to have begun.
func (s *Schedule) HasBegun() bool { return s.own.Latest.StartedAtMs > 0 }

// IsRunning reports whether a sweep has begun and has not finished.
func (s *Schedule) IsRunning() bool { return s.own.Unfinished != nil }

// BeginIfDue begins a sweep of the current snapshot of tbl if a period has passed since the last one began, and reports
// whether it did. An unfinished sweep does not delay that, or a single file that cannot be rewritten would keep the later
// deletes of all other files.
func (s *Schedule) BeginIfDue(tbl *table.Table, now time.Time) bool {
	if now.Before(startOf(s.own.Latest).Add(s.period)) {
		return false
	}

	s.own.Latest = records.Sweep{StartedAtMs: now.UnixMilli()}
	if head := tbl.CurrentSnapshot(); head != nil {
		s.own.Latest.Sequence = head.SequenceNumber
	}
	if !s.IsRunning() {
		s.own.Unfinished = new(s.own.Latest)
	}
	return true
}

// Finish ends the oldest running sweep. A later sweep keeps running.
func (s *Schedule) Finish() {
	if *s.own.Unfinished == s.own.Latest {
		s.own.Unfinished = nil
	} else {
		s.own.Unfinished = new(s.own.Latest)
	}
}

// LatestSequence returns the planner.Options.SweepSequence that serves all running sweeps.
func (s *Schedule) LatestSequence() int64 { return s.own.Latest.Sequence }

// OldestSequence returns the planner.Options.SweepSequence of the oldest running sweep. A sweep must be running.
func (s *Schedule) OldestSequence() int64 { return s.own.Unfinished.Sequence }

// DueAt returns when the oldest running sweep began, or else when the next one is due.
func (s *Schedule) DueAt() time.Time {
	if s.IsRunning() {
		return startOf(*s.own.Unfinished)
	}
	return startOf(s.own.Latest).Add(s.period)
}

// IsOverdue reports whether a sweep has been due for another period.
func (s *Schedule) IsOverdue(now time.Time) bool { return !now.Before(s.DueAt().Add(s.period)) }

func startOf(sweep records.Sweep) time.Time { return time.UnixMilli(sweep.StartedAtMs).UTC() }
