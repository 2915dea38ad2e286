package result

import (
	"slices"

	"compactor/internal/outcome"
)

// Totals sums up what a run changed, or what a dry run would change.
type Totals struct {
	Tables  int `json:"tables"` // that had work
	Commits int `json:"commits"`

	// FilesRead to BytesWritten count the data files of compactions.
	FilesRead    int   `json:"files_read"`
	BytesRead    int64 `json:"bytes_read"`
	FilesWritten int   `json:"files_written"`
	BytesWritten int64 `json:"bytes_written"`
	// Repartitions is as in GroupTotals: FilesWritten is then only a lower bound.
	Repartitions bool `json:"repartitions,omitempty"`

	Dropped Dropped `json:"dropped"` // by ttl

	SnapshotsExpired int   `json:"snapshots_expired"`
	FilesDeleted     int   `json:"files_deleted"` // including those purged from a trash
	BytesFreed       int64 `json:"bytes_freed"`
	FilesTrashed     int   `json:"files_trashed"`
	BytesTrashed     int64 `json:"bytes_trashed"`
	FilesRestored    int   `json:"files_restored"`

	// ReclaimableBytes is the sum of the steps' values.
	ReclaimableBytes int64 `json:"reclaimable_bytes"`
}

// CountTotals sums up the steps of all tables. The totals of a dry run ignore the limit on deletes.
func (r Run) CountTotals() (sum Totals) {
	for _, t := range r.Tables {
		if slices.ContainsFunc(t.Steps, Step.hasWork) {
			sum.Tables++
		}
		for _, s := range t.Steps {
			if sum.addDone(s); s.Status == outcome.Planned {
				sum.addPlanned(s)
			}
		}
	}
	return sum
}

func (s Step) hasWork() bool {
	commits, _ := s.Committed()
	return commits > 0 || s.Status == outcome.Planned || s.Status == outcome.Done
}

func (t *Totals) addDone(s Step) {
	commits, _ := s.Committed()
	t.Commits += commits
	t.ReclaimableBytes += s.ReclaimableBytes
	t.addRewrite(s.Rewritten)

	if s.TTL != nil { // Its counts are those of the plan only in a dry run.
		t.Dropped.Add(s.TTL.Dropped)
	}
	if e := s.Expire; e != nil {
		t.addPurge(e.Files.Trash)
		t.addDead(e.Files.Deleted, e.Files.DeletedBytes, e.Files.Trash)
		if commits > 0 {
			t.SnapshotsExpired += len(e.Snapshots)
		}
	}
	if o := s.Orphans; o != nil {
		t.addPurge(o.Trash)
		t.addDead(o.Deleted, o.Bytes, o.Trash)
	}
	if s.Restore != nil {
		t.FilesRestored += s.Restore.Restored
	}
}

func (t *Totals) addPlanned(s Step) {
	if p := s.Plan; p != nil {
		t.addRewrite(p.Change())
		t.Repartitions = t.Repartitions || p.Total.Repartitions
	}
	if e := s.Expire; e != nil {
		t.SnapshotsExpired += len(e.Snapshots)
		if e.Files.LeftCode == 0 {
			t.addDead(e.Files.Planned, e.Files.PlannedBytes, e.Files.Trash)
		}
	}
	if o := s.Orphans; o != nil {
		t.addDead(o.Found, o.FoundBytes, o.Trash)
	}
}

func (t *Totals) addRewrite(c Change) {
	t.FilesRead += c.FilesIn
	t.BytesRead += c.BytesIn
	t.FilesWritten += c.FilesOut
	t.BytesWritten += c.BytesOut
}

func (t *Totals) addPurge(trash Trash) { t.addDead(trash.Purged, trash.PurgedBytes, Trash{}) }

func (t *Totals) addDead(files int, bytes int64, trash Trash) {
	if trash.IsUsed {
		t.FilesTrashed += files - trash.Bypassed
		t.BytesTrashed += bytes - trash.BypassedBytes
		files, bytes = trash.Bypassed, trash.BypassedBytes
	}
	t.FilesDeleted += files
	t.BytesFreed += bytes
}
