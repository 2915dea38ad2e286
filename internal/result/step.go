package result

import (
	"slices"
	"strconv"
	"time"

	"compactor/internal/iceberg/sortorder"
	"compactor/internal/outcome"
	"compactor/internal/planner"
)

// MaxPaths is the maximum number of paths in each list of a dry run.
const MaxPaths = 10_000

// Step is the result of one step on one table. Byte counts refer to data files.
type Step struct {
	Step              string             `json:"step"`
	Branch            string             `json:"branch,omitempty"`         // empty for main
	MovedBranches     []string           `json:"moved_branches,omitempty"` // other branches that moved with main, or would in a dry run
	Status            outcome.Status     `json:"status"`
	Code              Code               `json:"-"`
	Reason            string             `json:"reason,omitempty"`     // the sentence for Code or the error; see report.Explain
	Limitation        outcome.Limitation `json:"limitation,omitempty"` // set by a run that skipped the step, or some files, without failing
	Wait              string             `json:"wait,omitempty"`       // why a run leaves work undone although it is due
	SnapshotBefore    *int64             `json:"snapshot_before"`
	SnapshotAfter     *int64             `json:"snapshot_after"`
	Before            TableSize          `json:"before"`
	Groups            int                `json:"groups"`
	Rewritten         Change             `json:"rewritten"`
	SortedBy          string             `json:"sorted_by,omitempty"`  // the order that rows are written in
	SortNotes         []string           `json:"sort_notes,omitempty"` // what weakens or prolongs the sort, and how to avoid it
	OverlapBefore     []sortorder.Depth  `json:"overlap_before,omitempty"`
	OverlapAfter      []sortorder.Depth  `json:"overlap_after,omitempty"` // overlap of data files in that order
	Pages             *Pages             `json:"pages,omitempty"`
	DeletesRemoved    int                `json:"delete_files_removed"`
	ManifestsRepaired int                `json:"manifests_repaired"`          // malformed manifests that were rewritten
	ManifestsSkipped  int                `json:"manifests_skipped,omitempty"` // not read, because an earlier run has planned them
	UnchangedSince    time.Time          `json:"unchanged_since,omitzero"`    // set if the result repeats that of an earlier run
	DeletesAdded      int                `json:"delete_files_written,omitempty"`
	DeletesConverted  int                `json:"equality_delete_files_converted,omitempty"` // included in DeletesRemoved
	Healed            Healing            `json:"lost_deletes_healed,omitzero"`
	UsesVectors       bool               `json:"-"` // new deletes are deletion vectors
	EqualityFiles     int                `json:"equality_delete_files_left,omitempty"`
	EqualityKeys      int64              `json:"equality_delete_records_left,omitempty"`
	EqualityPerQuery  int                `json:"equality_delete_files_per_query,omitempty"` // the most that stay in a partition
	KeysPerQuery      int64              `json:"equality_delete_keys_per_query,omitempty"`  // the most that stay in a partition
	GroupsLeft        int                `json:"groups_left"`
	FilesLeft         int                `json:"files_left"` // input files of the groups that are left, and files that were not planned
	BytesLeft         int64              `json:"bytes_left"`
	SmallFilesLeft    *int               `json:"small_files_left,omitempty"`  // live data files below the minimum size after a compaction
	HeldBack          planner.HeldBack   `json:"postponed,omitzero"`          // small files that are left alone to save work
	ActiveFiles       int                `json:"-"`                           // small files that min_partition_idle leaves alone
	NeglectedFiles    int                `json:"neglected_files,omitempty"`   // small files that stay until a setting changes
	ReclaimableBytes  int64              `json:"reclaimable_bytes,omitempty"` // an estimate of what a disabled step would free
	Notes             []string           `json:"notes,omitempty"`             // decisions that the operator may not expect
	Overdue           []Overdue          `json:"overdue,omitempty"`           // rows that the step's policy should have removed, by cause
	SweepDue          time.Time          `json:"sweep_due,omitzero"`          // of the unfinished sweep of deletes, or else the next
	Skipped           []planner.Skip     `json:"skipped,omitempty"`
	Failed            []planner.Skip     `json:"failed,omitempty"`
	Rounds            []Round            `json:"rounds,omitempty"`
	ConcurrentCommits []ConcurrentCommit `json:"foreign_commits,omitempty"`
	KeptFiles         []string           `json:"kept_files,omitempty"` // uncommitted files that are unsafe to delete
	Plan              *Plan              `json:"plan,omitempty"`       // dry run
	TTL               *TTL               `json:"ttl,omitempty"`
	Manifests         *Manifests         `json:"manifests,omitempty"`
	Statistics        *Statistics        `json:"statistics,omitempty"`
	Expire            *Expire            `json:"expire,omitempty"`
	Orphans           *Orphans           `json:"orphans,omitempty"`
	Repair            *Repair            `json:"repair,omitempty"`
	Restore           *Restore           `json:"restore,omitempty"`
	UndoTTL           *UndoTTL           `json:"undo,omitempty"`
	Duration          Seconds            `json:"duration_seconds"`
	ClaimWait         Seconds            `json:"claim_wait_seconds"`
	ClaimHold         Seconds            `json:"claim_hold_seconds"`
	LongestHold       Seconds            `json:"claim_longest_hold_seconds"`

	// Detail quotes a lower layer, such as the planner or an error, for the codes that mention it.
	Detail string `json:"-"`
	// Advice is the part of Detail that is worth a note where the reason of an idle step is not shown.
	Advice string `json:"-"`
	Limits Limits `json:"-"`
	// Target is set by a compaction.
	Target Target `json:"-"`
	// PartitionsSorted counts the partitions in which a compaction has planned to sort all data files.
	PartitionsSorted int `json:"-"`
	// WasDeferred reports whether the step stopped at the time limit, even if it has completed some rounds.
	WasDeferred bool `json:"-"`
	// Distribution is set by a distributed compaction.
	Distribution Distribution `json:"-"`
}

// AddRound adds a round's claim times and changes to the step's totals.
func (s *Step) AddRound(r Round) {
	s.Rounds = append(s.Rounds, r)
	s.ClaimWait += r.ClaimWait
	s.ClaimHold += r.ClaimHold
	s.LongestHold = max(s.LongestHold, r.LongestHold)
	if r.SnapshotID != nil {
		s.Rewritten.Add(r.Change)
		s.SnapshotAfter = r.SnapshotID
	}
}

// AddMovedBranches adds names to MovedBranches, which stays sorted and has each name once.
func (s *Step) AddMovedBranches(names []string) {
	s.MovedBranches = slices.Compact(slices.Sorted(slices.Values(slices.Concat(s.MovedBranches, names))))
}

// AddFailedFile lists a file that could not be deleted or restored, unless the list is full.
func (s *Step) AddFailedFile(path string, err error) {
	const maxFailuresShown = 100
	if len(s.Failed) < maxFailuresShown {
		s.Failed = append(s.Failed, planner.Skip{Subject: path, Reason: err.Error(), Files: 1})
	}
}

// Committed returns the number of committed rounds and the total number of groups in them.
func (s Step) Committed() (rounds, groups int) {
	for _, r := range s.Rounds {
		if r.Committed {
			rounds++
			groups += r.Groups
		}
	}
	return rounds, groups
}

// SkipLimitation returns the limitation of the first skipped file, provided that nothing failed and
// every skip has a limitation. Otherwise it returns "".
func (s Step) SkipLimitation() outcome.Limitation {
	needsAttention := len(s.Failed) > 0 || slices.ContainsFunc(s.Skipped, func(skip planner.Skip) bool { return skip.Limitation == "" })
	if needsAttention || len(s.Skipped) == 0 {
		return ""
	}
	return s.Skipped[0].Limitation
}

// IsDisabled reports whether the configuration turns off the step or its table.
func (s Step) IsDisabled() bool {
	return s.Code == TableDisabled || s.Code == TableReadOnly || s.Code == StepDisabled
}

// IsNotApplicable reports whether a limitation ruled out the whole step.
func (s Step) IsNotApplicable() bool { return s.Status == outcome.Skipped && s.Limitation != "" }

// Limits are the limits that kept a step from finishing. Each is zero if it does not apply.
type Limits struct {
	Rounds  int // max_rounds
	Groups  int // left because of Rounds
	Deletes int // of the run
}

// Round describes one round: its holds of the claim and the commit that it made.
type Round struct {
	Round             int     `json:"round"`
	Groups            int     `json:"groups"`
	Parent            *int64  `json:"parent_snapshot"`
	SnapshotID        *int64  `json:"snapshot"` // nil if no snapshot was created
	Committed         bool    `json:"committed"`
	Change            Change  `json:"rewritten"`
	ClaimWait         Seconds `json:"claim_wait_seconds"`
	ClaimHold         Seconds `json:"claim_hold_seconds"`
	ConfirmedByReload bool    `json:"confirmed_by_reload,omitempty"` // the response was ambiguous, but a reload showed the commit
	// Yields counts how often the round released the claim before its commit and acquired it again.
	Yields      int     `json:"claim_yields,omitempty"`
	LongestHold Seconds `json:"-"`

	// Attempts counts commit requests, including retries after conflicts. CommitWindow is the time from
	// loading the table to the response of the last attempt.
	Attempts     int     `json:"commit_attempts"`
	CommitWindow Seconds `json:"commit_window_seconds"`
}

// ConcurrentCommit is a snapshot that another writer committed while a round held the claim.
type ConcurrentCommit struct {
	SnapshotID int64  `json:"snapshot"`
	Operation  string `json:"operation,omitempty"`
	Engine     string `json:"engine,omitempty"` // empty if the snapshot summary does not identify it
}

// Seconds is a duration that is marshaled to JSON in seconds.
type Seconds time.Duration

// MarshalJSON writes seconds with millisecond precision.
func (s Seconds) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, time.Duration(s).Seconds(), 'f', 3, 64), nil
}
