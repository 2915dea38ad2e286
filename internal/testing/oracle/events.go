package oracle

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Events is a table with the columns id, ts and s that Java writes. Its methods fail the test on an error.
type Events struct {
	t    *testing.T
	java *Java
}

// CreateEvents creates the empty table db.t in the SQLite catalog of dir, partitioned by a bucket of id. timeType is the
// type of ts, and seed determines the rows. Only the latest table of a Java can be used.
func (j *Java) CreateEvents(t *testing.T, dir string, version int, timeType string, seed int64) Events {
	t.Helper()
	e := Events{t: t, java: j}
	e.run("create", dir, version, timeType, seed)
	return e
}

// PartitionBy replaces the partition field of ts with hour, day, month, year or identity. "none" only removes it.
func (e Events) PartitionBy(transform string) { e.run("partition", transform) }

// Write appends rows whose ts is null, or up to 50 years from the start of 2020. From format version 2, it then deletes
// some of them by position, and upserts others.
func (e Events) Write() { e.run("write") }

// Rows returns the sorted rows of main.
func (e Events) Rows() []string { return e.run("read") }

// SelectNewer returns the sorted rows of a snapshot whose ts is null, or not before cutoff.
func (e Events) SelectNewer(snapshot int64, cutoff time.Time) []string {
	return e.run("select-newer", snapshot, cutoff.Format(time.RFC3339))
}

// DeleteOlder applies Java's DeleteFiles for the rows before cutoff to a temporary branch at a snapshot, and returns the
// sorted rows that remain there. It fails if a file has rows on both sides.
func (e Events) DeleteOlder(snapshot int64, cutoff time.Time) []string {
	return e.run("delete-older", snapshot, cutoff.Format(time.RFC3339))
}

// RowsWithIDs returns the sorted rows of main as "id,ts,s,extra,_row_id". A column that the table lacks is null.
func (e Events) RowsWithIDs() []string { return e.run("read-with-ids") }

// DeleteKey commits an equality delete in the partition where RowsWithIDs has last seen the row, even if it is gone.
func (e Events) DeleteKey(id string) { e.run("delete-key", id) }

// Upsert is like DeleteKey, but also adds a new version of the row to that partition.
func (e Events) Upsert(id string) { e.run("upsert", id) }

// DeletePosition deletes a live row by its position, unless its file already has a deletion vector.
func (e Events) DeletePosition(id string) { e.run("delete-position", id) }

// ToggleExtra adds the column extra, which Write then fills, or drops it.
func (e Events) ToggleExtra() { e.run("toggle-extra") }

func (e Events) run(arguments ...any) []string {
	var words []string
	for _, a := range arguments {
		words = append(words, fmt.Sprint(a))
	}
	out, err := e.java.call(e.t, "events", words...)
	require.NoError(e.t, err)
	return sortedLines(out)
}
