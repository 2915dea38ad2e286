//go:build interop

package interop

import (
	"cmp"
	"maps"
	"slices"
	"strings"

	"github.com/aws/aws-sdk-go-v2/service/s3/types"
	"github.com/stretchr/testify/assert"

	"compactor/internal/testing/testenv"
)

// slackDays is how late compactor may be. It can delay expiration and the search for orphans by a day.
const slackDays = 1

// inspectionDays is the interval at which the result of inspect is compared with the bucket.
const inspectionDays = 3

// Records that stay in a table's location.
const (
	hintSuffix   = "/_compactor/hint.json"
	sweepsSuffix = "/_compactor/sweeps.json"
)

// fileModel tracks the stored files that no table references, by object key.
type fileModel struct {
	kept    map[string]string // Files that must stay, with the reason.
	garbage map[string]int    // All others, with the day on which they were first seen unreferenced.
	dropped []tableView       // Dropped tables whose files must stay and be reported.
}

func newFileModel() *fileModel {
	return &fileModel{kept: map[string]string{}, garbage: map[string]int{}}
}

// keepDropped expects the files of a table to outlive it.
func (s *simulation) keepDropped(table *modelTable) {
	view := s.view(table)
	s.files.dropped = append(s.files.dropped, view)
	for _, key := range view.Files {
		s.files.kept[key] = "dropped without purge"
	}
}

// keepDroppedWhileRecent allows reports of a dropped table until its files are old enough for the trash.
func (s *simulation) keepDroppedWhileRecent(table *modelTable) {
	view := s.view(table)
	s.files.dropped = append(s.files.dropped, view)
	s.on(s.day+orphanDays, func() {
		s.files.dropped = slices.DeleteFunc(s.files.dropped, func(other tableView) bool { return other.UUID == view.UUID })
	})
}

// keepWhileRecent expects the files that an action writes to stay until they are old enough to be
// orphans. Before that, they could belong to a write in progress.
func (s *simulation) keepWhileRecent(action func()) {
	before := s.lake.Objects(s.t, "")
	action()
	after := s.lake.Objects(s.t, "")
	assert.Greater(s.t, len(after), len(before), "no file was written")

	for key := range after {
		if _, isOld := before[key]; !isOld {
			s.files.kept[key] = "too recent to be an orphan"
			s.on(s.day+orphanDays, func() { delete(s.files.kept, key) })
		}
	}
}

// storedFiles returns the sizes of all objects. The keys omit the time of a trash run, which changes daily.
func storedFiles(objects map[string]types.Object) map[string]int64 {
	sizes := map[string]int64{}
	for key, object := range objects {
		sizes[testenv.TrashRun.ReplaceAllString(key, "${1}TIME${3}")] = *object.Size
	}
	return sizes
}

// audit compares the lake with the model after a scheduled run, and ends the test if they differ.
func (s *simulation) audit(run lakeReport, stored map[string]int64) {
	views := map[*modelTable]tableView{}
	users := map[string]int{}
	needed := maps.Clone(s.files.kept)
	for _, table := range s.tables {
		view := s.view(table)
		views[table] = view
		users[view.Prefix]++
		for _, key := range view.Files {
			needed[key] = "referenced by " + table.name
		}
	}

	garbage := maps.Clone(stored)
	for key, reason := range needed {
		_, exists := stored[key]
		assert.True(s.t, exists, "%s is gone (%s)", key, reason)
		delete(garbage, key)
	}

	var excused []string
	for table, view := range views {
		s.auditRows(table, view)
		s.auditSnapshots(table, view)

		// A limitation counts as a report of the table's garbage, but only if it is true.
		orphans := run.table(table.name).step("orphans")
		isShared := users[view.Prefix] > 1
		if (isShared && orphans.Limitation == "shared-location") || table.hasFailedCommit {
			excused = append(excused, view.Prefix)
		}
		if hasSearched := orphans.Orphans.NextSearch == ""; hasSearched && !isShared { // A killed run may have searched instead.
			s.auditDropped(view.Prefix, orphans.Orphans.Dropped, stored)
		}
	}
	s.auditGarbage(garbage, excused)

	if s.day%inspectionDays == 0 {
		inspection := s.operator.run("inspect", "--all", "--estimate-orphans")
		s.requireQuiet(inspection)
		for table, view := range views {
			isSearchSkipped := run.table(table.name).step("orphans").Orphans.NextSearch != "" // The model may be ahead of the policy.
			s.auditStorage(inspection.table(table.name), view, stored, users[view.Prefix] > 1 || table.hasFailedCommit || isSearchSkipped)
		}
	}

	if s.t.Failed() {
		s.t.Fatalf("day %d: %s", s.day, run.output)
	}
}

// auditStorage compares the result of inspect with the bucket. If the owner of the unreferenced files is in
// doubt, only their sum must match.
func (s *simulation) auditStorage(report tableReport, view tableView, stored map[string]int64, isInDoubt bool) {
	want := map[string]int64{}
	for key, size := range stored {
		if strings.HasPrefix(key, view.Prefix) {
			want["total_bytes"] += size
			want[s.kindOf(key, view)] += size
		}
	}

	got := report.Storage
	assert.InEpsilon(s.t, want["total_bytes"], got.Live+got.Retained+got.Reclaimable, 0.01, "storage of %s", report.Table)
	if isInDoubt {
		for _, kind := range []string{"orphan_bytes", "dropped_table_bytes"} {
			want["other_bytes"] += want[kind]
			got.Listed["other_bytes"] += got.Listed[kind]
			delete(want, kind)
			delete(got.Listed, kind)
		}
	}
	isZero := func(_ string, bytes int64) bool { return bytes == 0 }
	maps.DeleteFunc(want, isZero)
	maps.DeleteFunc(got.Listed, isZero)
	assert.Equal(s.t, want, got.Listed, "listed bytes of %s", report.Table)
}

// kindOf returns the field of inspect's report that must count an object in a table's location.
func (s *simulation) kindOf(key string, view tableView) string {
	isReferenced := slices.Contains(view.Files, key)
	switch {
	case strings.Contains(key, "/_compactor/trash/"):
		return "trash_bytes"
	case strings.Contains(key, "/_compactor/"), isReferenced && strings.Contains(key, "/metadata/"):
		return "metadata_bytes"
	case slices.Contains(view.LiveFiles, key):
		return "live_data_bytes"
	case isReferenced:
		return "history_bytes"
	case slices.ContainsFunc(s.files.dropped, func(dropped tableView) bool { return slices.Contains(dropped.Files, key) }):
		return "dropped_table_bytes"
	}
	return "orphan_bytes"
}

// auditRows reads a table with both engines, if it has changed.
func (s *simulation) auditRows(table *modelTable, view tableView) {
	if view.Head == table.verified {
		return
	}
	table.verified = view.Head

	var want [][2]int
	for id, value := range table.rows {
		want = append(want, [2]int{id, value})
	}
	for _, reader := range []string{byPyIceberg, byDuckDB} {
		var got [][2]int
		s.call(&got, "rows", reader, table.name)
		assert.ElementsMatch(s.t, want, got, "%s read by %s", table.name, reader)
	}
}

// auditSnapshots checks that snapshots expire neither early nor late.
func (s *simulation) auditSnapshots(table *modelTable, view tableView) {
	for _, id := range view.Snapshots {
		if _, isKnown := table.lastCurrent[id]; !isKnown || id == view.Head {
			table.lastCurrent[id] = s.day
		}
	}
	for id, day := range table.lastCurrent {
		switch age := s.day - day; {
		case age < retentionDays:
			assert.Contains(s.t, view.Snapshots, id, "%s: a snapshot of day %d expired early", table.name, day)
		case age > retentionDays+slackDays && !table.hasFailedCommit:
			assert.NotContains(s.t, view.Snapshots, id, "%s: a snapshot of day %d has not expired", table.name, day)
		}
	}
}

// auditDropped checks the report on the dropped tables in a location.
func (s *simulation) auditDropped(prefix string, got droppedTables, stored map[string]int64) {
	var want droppedTables
	for _, view := range s.files.dropped {
		if view.Prefix != prefix {
			continue
		}
		if s.day-view.day < orphanDays {
			return // Recent files are not examined yet.
		}
		want.UUIDs = append(want.UUIDs, view.UUID)
		want.Files += len(view.Files)
		for _, key := range view.Files {
			want.Bytes += stored[key]
		}
	}
	slices.Sort(want.UUIDs)
	slices.Sort(got.UUIDs)
	assert.Equal(s.t, want, got, "dropped tables in %s", prefix)
}

// auditGarbage checks that garbage is freed in time, except under the excused prefixes, and that the
// trash keeps it for the grace period.
func (s *simulation) auditGarbage(garbage map[string]int64, excused []string) {
	isTrash := func(key string) bool { return strings.Contains(key, "/_compactor/trash/") }
	for key, since := range s.files.garbage {
		if _, exists := garbage[key]; !exists {
			assert.False(s.t, isTrash(key) && s.day-since < graceDays, "%s of day %d was purged early", key, since)
			delete(s.files.garbage, key)
		}
	}

	for key := range garbage {
		since := cmp.Or(s.files.garbage[key], s.day)
		s.files.garbage[key] = since

		isExcused := slices.ContainsFunc(excused, func(prefix string) bool { return strings.HasPrefix(key, prefix) })
		if isExcused || strings.HasSuffix(key, hintSuffix) || strings.HasSuffix(key, sweepsSuffix) {
			continue
		}
		limit := orphanDays
		if isTrash(key) {
			limit = graceDays
		}
		assert.Less(s.t, s.day-since, limit+slackDays, "%s has been garbage since day %d", key, since)
	}
}
