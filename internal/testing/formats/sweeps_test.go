package formats_test

import (
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/steptest"
	"compactor/internal/testing/tabletest"
)

// Both records are of a sweep that began after the table's only delete.
func TestSweeps_KeepTheirSchedule(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		fixture string
		age     time.Duration
		isSwept bool
	}{
		"finished, and the next is not due": {fixture: "sweeps-finished.json", age: 6 * day},
		"finished, and the next is due":     {fixture: "sweeps-finished.json", age: 8 * day, isSwept: true},
		"unfinished":                        {fixture: "sweeps-unfinished.json", age: 6 * day, isSwept: true},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{})
			f.Settings["defaults.compact.apply_deletes_every"] = "7d"
			tabletest.AppendFilesInOneCommit(t, f.CreateTable(f.Ident), 1, 200) // One delete stays below every threshold.
			f.DeleteByPosition(0)
			rows := tabletest.Rows(t, f.Load())

			v := variablesOf(f)
			v["started-at-ms"] = strconv.FormatInt(time.Now().Add(-c.age).UnixMilli(), 10)
			writeRecord(f, "sweeps.json", readFixture(t, "0.9.0/"+c.fixture, v))

			require.NoError(t, runAll(f))
			require.Equal(t, c.isSwept, len(tabletest.DeleteFilePaths(t, f.Load())) == 0)
			require.Equal(t, rows, tabletest.Rows(t, f.Load()))
		})
	}
}
