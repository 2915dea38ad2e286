package maintenance

import (
	"cmp"
	"slices"
	"strconv"
	"time"

	"compactor/internal/engine"
	"compactor/internal/outcome"
	"compactor/internal/planner"
)

// Step names.
const (
	StepCompact    = "compact"
	StepManifests  = "manifests"
	StepStatistics = "statistics"
	StepExpire     = "expire"
)

// Report is the result of a run.
type Report struct {
	Program    string        `json:"program"`
	Version    string        `json:"version"`
	RunID      string        `json:"run_id"`
	StartedAt  time.Time     `json:"started_at"`
	FinishedAt time.Time     `json:"finished_at"`
	DryRun     bool          `json:"dry_run,omitempty"`
	ClaimMode  string        `json:"claim_mode,omitempty"` // the mode in use, never auto; empty in a dry run
	Error      string        `json:"error,omitempty"`      // set if the run could not start
	ExitCode   int           `json:"exit_code"`            // the most severe exit code of any table
	Tables     []TableReport `json:"tables"`               // the table with the most bytes in small files comes first
	WorkLeft   WorkLeft      `json:"work_left"`            // see CountWorkLeft
}

// TableReport is the result of a run for one table.
type TableReport struct {
	Table    string         `json:"table"`
	Status   outcome.Status `json:"status"` // the most severe step status; set by Close
	ExitCode int            `json:"exit_code"`
	Steps    []StepReport   `json:"steps"`
	Error    string         `json:"error,omitempty"`  // set when no step could start
	Reason   string         `json:"reason,omitempty"` // why the remaining steps were not started
}

// Close records the exit code of err, the table's most severe error, and sets its status to the most severe status of its steps.
// A step that does not apply to the table counts only if the other steps had nothing to do.
func (t *TableReport) Close(err error) {
	class := outcome.Of(err)
	all := []outcome.Status{outcome.NothingToDo}
	for _, s := range t.Steps {
		if !s.isNotApplicable() {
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
	t.ExitCode, t.Status = class.ExitCode, slices.MinFunc(all, outcome.Compare)
	if t.Status == outcome.NothingToDo && slices.ContainsFunc(t.Steps, StepReport.isNotApplicable) {
		t.Status = outcome.Skipped
	}
}

// StepReport is the result of one step on one table. Byte counts refer to data files.
type StepReport struct {
	Step              string             `json:"step"`
	Branch            string             `json:"branch,omitempty"` // empty for main
	Status            outcome.Status     `json:"status"`
	Reason            string             `json:"reason,omitempty"`
	Limitation        outcome.Limitation `json:"limitation,omitempty"` // set by a run that skipped the step, or some files, without failing
	SnapshotBefore    *int64             `json:"snapshot_before"`
	SnapshotAfter     *int64             `json:"snapshot_after"`
	Before            TableSize          `json:"before"`
	Groups            int                `json:"groups"`
	Rewritten         Change             `json:"rewritten"`
	SortedBy          string             `json:"sorted_by,omitempty"`  // the order that rows are written in
	SortNotes         []string           `json:"sort_notes,omitempty"` // what weakens or prolongs the sort, and how to avoid it
	OverlapBefore     []planner.Depth    `json:"overlap_before,omitempty"`
	OverlapAfter      []planner.Depth    `json:"overlap_after,omitempty"` // overlap of data files in that order
	Engines           []EngineStats      `json:"engines,omitempty"`
	DeletesRemoved    int                `json:"delete_files_removed"`
	ManifestsRepaired int                `json:"manifests_repaired"` // malformed manifests that were rewritten
	DeletesAdded      int                `json:"delete_files_written,omitempty"`
	DeletesConverted  int                `json:"equality_delete_files_converted,omitempty"` // included in DeletesRemoved
	EqualityFiles     int                `json:"equality_delete_files_left,omitempty"`
	EqualityKeys      int64              `json:"equality_delete_records_left,omitempty"`
	GroupsLeft        int                `json:"groups_left"`
	FilesLeft         int                `json:"files_left"` // input files of the groups that are left, and files that were not planned
	BytesLeft         int64              `json:"bytes_left"`
	SmallFilesLeft    *int               `json:"small_files_left,omitempty"` // live data files below the minimum size after a compaction
	Notes             []string           `json:"notes,omitempty"`            // decisions that the operator may not expect
	Skipped           []Skip             `json:"skipped,omitempty"`
	Failed            []Skip             `json:"failed,omitempty"`
	Rounds            []RoundReport      `json:"rounds,omitempty"`
	ConcurrentCommits []ConcurrentCommit `json:"foreign_commits,omitempty"`
	KeptFiles         []string           `json:"kept_files,omitempty"` // uncommitted files that are unsafe to delete
	Plan              *PlanReport        `json:"plan,omitempty"`       // dry run
	Manifests         *ManifestsReport   `json:"manifests,omitempty"`
	Statistics        *StatisticsReport  `json:"statistics,omitempty"`
	Expire            *ExpireReport      `json:"expire,omitempty"`
	Orphans           *OrphanReport      `json:"orphans,omitempty"`
	Repair            *RepairReport      `json:"repair,omitempty"`
	Duration          Seconds            `json:"duration_seconds"`
	ClaimWait         Seconds            `json:"claim_wait_seconds"`
	ClaimHold         Seconds            `json:"claim_hold_seconds"`
	LongestHold       Seconds            `json:"claim_longest_hold_seconds"`
}

// TableSize counts the live data files of the snapshot used for planning.
type TableSize struct {
	Files int   `json:"files"`
	Bytes int64 `json:"bytes"`
	Rows  int64 `json:"rows"`

	PrunedFiles int `json:"pruned_files,omitempty"` // further data files, in manifests that a condition ruled out
}

// Change counts the inputs and outputs of a rewrite.
type Change struct {
	FilesIn     int   `json:"files_in"`
	FilesOut    int   `json:"files_out"`
	BytesIn     int64 `json:"bytes_in"`
	BytesOut    int64 `json:"bytes_out"`
	RowsIn      int64 `json:"rows_in"`
	RowsDeleted int64 `json:"rows_deleted"`
	RowsOut     int64 `json:"rows_out"`
	// RowCountVerified is true if data files were rewritten and every group passed the independent
	// row count check.
	RowCountVerified bool `json:"row_count_verified"`
}

// EngineStats sums the work of the file groups that have the same engine and Reason.
type EngineStats struct {
	Engine string `json:"engine"`
	// Reason explains why the splice engine could not be used.
	Reason string `json:"reason,omitempty"`
	Groups int    `json:"groups"`
	Files  int    `json:"files"`
	Bytes  int64  `json:"bytes"`
	// The page counters classify the splice engine's output pages: copied verbatim (moved), copied
	// with another codec (recompressed), or built from decoded rows (encoded). They are zero for the
	// general engine.
	PagesMoved        int64 `json:"pages_moved"`
	PagesRecompressed int64 `json:"pages_recompressed"`
	PagesEncoded      int64 `json:"pages_encoded"`
	// ChunksConverted counts the column chunks whose pages could not be moved because of schema
	// evolution, default values or row lineage.
	ChunksConverted int64 `json:"chunks_converted"`
	// BytesMoved and BytesEncoded are the compressed sizes of verbatim and newly written pages.
	BytesMoved   int64 `json:"bytes_moved"`
	BytesEncoded int64 `json:"bytes_encoded"`
	// BytesCopied counts bytes transferred by server-side copy. NotCopied counts, by reason, the row
	// groups of large files that were not eligible. A reason that covers a file group counts once.
	BytesCopied int64          `json:"bytes_copied"`
	NotCopied   map[string]int `json:"not_copied,omitempty"`
}

// updateSmallFiles updates SmallFilesLeft after a round. Outputs can be small too, if a partition
// holds little data.
func (s *StepReport) updateSmallFiles(plan *planner.Plan, results []engine.Result) {
	if s.SmallFilesLeft == nil {
		return
	}
	left := *s.SmallFilesLeft
	for _, r := range results {
		left -= r.Group.SmallFiles
		for _, f := range r.Outputs {
			if plan.IsSmall(f.FileSizeBytes()) {
				left++
			}
		}
	}
	s.SmallFilesLeft = &left
}

// addEngines counts the results of a round by engine and reason.
func (s *StepReport) addEngines(results []engine.Result) {
	for _, r := range results {
		pages := r.Engine.Pages
		s.addEngine(EngineStats{
			Engine: r.Engine.Name, Reason: r.Engine.Reason, Groups: 1, Files: len(r.Group.Files), Bytes: r.BytesIn,
			PagesMoved: pages.Moved, PagesRecompressed: pages.Recompressed, PagesEncoded: pages.Encoded, ChunksConverted: pages.ChunksConverted,
			BytesMoved: pages.BytesMoved, BytesEncoded: pages.BytesEncoded, BytesCopied: pages.BytesCopied, NotCopied: r.Engine.NotCopied,
		})
	}
}

// addEngine adds more to the entry for its engine and reason.
func (s *StepReport) addEngine(more EngineStats) {
	i := slices.IndexFunc(s.Engines, func(u EngineStats) bool { return u.Engine == more.Engine && u.Reason == more.Reason })
	if i < 0 {
		i = len(s.Engines)
		s.Engines = append(s.Engines, EngineStats{Engine: more.Engine, Reason: more.Reason})
	}

	u := &s.Engines[i]
	u.Groups += more.Groups
	u.Files += more.Files
	u.Bytes += more.Bytes
	u.PagesMoved += more.PagesMoved
	u.PagesRecompressed += more.PagesRecompressed
	u.PagesEncoded += more.PagesEncoded
	u.ChunksConverted += more.ChunksConverted
	u.BytesMoved += more.BytesMoved
	u.BytesEncoded += more.BytesEncoded
	u.BytesCopied += more.BytesCopied
	for reason, n := range more.NotCopied {
		if u.NotCopied == nil {
			u.NotCopied = make(map[string]int)
		}
		u.NotCopied[reason] += n
	}
}

// Skip identifies files that were skipped or failed, with the reason.
type Skip = planner.Skip

// RoundReport describes one round: a single acquisition of the claim and the commit made under it.
type RoundReport struct {
	Round             int     `json:"round"`
	Groups            int     `json:"groups"`
	Parent            *int64  `json:"parent_snapshot"`
	SnapshotID        *int64  `json:"snapshot"` // nil if no snapshot was created
	Committed         bool    `json:"committed"`
	Change            Change  `json:"rewritten"`
	ClaimWait         Seconds `json:"claim_wait_seconds"`
	ClaimHold         Seconds `json:"claim_hold_seconds"`
	ConfirmedByReload bool    `json:"confirmed_by_reload,omitempty"` // the response was ambiguous, but a reload showed the commit
	// Attempts counts commit requests, including retries after conflicts. CommitWindow is the time from
	// loading the table to the response of the last attempt.
	Attempts     int     `json:"commit_attempts"`
	CommitWindow Seconds `json:"commit_window_seconds"`
}

// PlanReport is the plan of a dry run, with groups in execution order.
type PlanReport struct {
	SnapshotID      int64       `json:"snapshot"`
	EstimatedRounds int         `json:"estimated_rounds"`
	Total           GroupTotals `json:"total"`
	Groups          []GroupPlan `json:"groups"`                 // only the first groups if the table is planned in batches
	DeleteFiles     int         `json:"delete_files,omitempty"` // removed or replaced independently of the groups
	EqualityFiles   int         `json:"equality_delete_files_to_convert,omitempty"`
}

// GroupTotals sums up all planned groups.
type GroupTotals struct {
	Groups  int   `json:"groups"`
	Files   int   `json:"files"`
	Bytes   int64 `json:"bytes"`
	Outputs int   `json:"expected_outputs"`
}

// GroupPlan is one planned group.
type GroupPlan struct {
	ID        string   `json:"id"`
	SpecID    int      `json:"spec_id"`
	Partition string   `json:"partition"`
	Files     []string `json:"files"`
	Bytes     int64    `json:"bytes"`
	Rows      int64    `json:"rows"`
	Outputs   int      `json:"expected_outputs"`
}

// Seconds is a duration that is marshaled to JSON in seconds.
type Seconds time.Duration

// MarshalJSON writes seconds with millisecond precision.
func (s Seconds) MarshalJSON() ([]byte, error) {
	return strconv.AppendFloat(nil, time.Duration(s).Seconds(), 'f', 3, 64), nil
}

// addRound adds a round's claim times and changes to the step's totals.
func (s *StepReport) addRound(r RoundReport) {
	s.Rounds = append(s.Rounds, r)
	s.ClaimWait += r.ClaimWait
	s.ClaimHold += r.ClaimHold
	s.LongestHold = max(s.LongestHold, r.ClaimHold)
	if r.SnapshotID != nil {
		s.Rewritten.add(r.Change)
		s.SnapshotAfter = r.SnapshotID
	}
}

func (c *Change) add(o Change) {
	// A change without data files has no row count check, so it does not affect the result.
	if o.FilesIn > 0 {
		c.RowCountVerified = o.RowCountVerified && (c.FilesIn == 0 || c.RowCountVerified)
	}

	c.FilesIn += o.FilesIn
	c.FilesOut += o.FilesOut
	c.BytesIn += o.BytesIn
	c.BytesOut += o.BytesOut
	c.RowsIn += o.RowsIn
	c.RowsDeleted += o.RowsDeleted
	c.RowsOut += o.RowsOut
}

func changeOf(results []engine.Result) Change {
	var sum Change
	for _, r := range results {
		sum.add(Change{
			FilesIn: len(r.Group.Files), FilesOut: len(r.Outputs),
			BytesIn: r.BytesIn, BytesOut: r.BytesOut,
			RowsIn: r.RowsIn, RowsDeleted: r.RowsDeleted, RowsOut: r.RowsOut,
			RowCountVerified: r.CountedIndependently,
		})
	}
	return sum
}

// maxListedFiles is the number of files after which a report stops listing the groups of batches.
const maxListedFiles = 10_000

func (r *PlanReport) addGroups(p *planner.Plan) {
	for _, g := range p.Groups {
		full := p.IsBatch() && r.Total.Files >= maxListedFiles
		r.Total.Groups++
		r.Total.Files += len(g.Files)
		r.Total.Bytes += g.Bytes
		r.Total.Outputs += g.Outputs
		if full {
			continue
		}

		gp := GroupPlan{ID: g.ID, SpecID: g.SpecID, Partition: g.Partition, Bytes: g.Bytes, Rows: g.Rows, Outputs: g.Outputs}
		for _, f := range g.Files {
			gp.Files = append(gp.Files, f.Data.FilePath())
		}
		r.Groups = append(r.Groups, gp)
	}
}
