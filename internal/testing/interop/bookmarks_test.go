//go:build interop

package interop

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// watermarkJob defines a PyIceberg job that loads the IDs up to last. It searches the table's history for its watermark.
const watermarkJob = `
def load(name, last, branch="main", **properties):
    from pyiceberg.table.snapshots import ancestors_of
    table = catalog.load_table(name)
    found = (s.summary["watermark"] for s in ancestors_of(table.current_snapshot(), table.metadata))
    watermark = int(next(filter(None, found), 0))
    table.append(pa.table({"id": range(watermark + 1, last + 1)}), {"watermark": str(last), **properties}, branch)
`

// runLater does a scheduled run with every cleanup step, for which the table's commits so far lie days in the past.
func (h *harness) runLater(table string, days int) {
	h.t.Helper()
	clock := testenv.NewLakeClock(h.t, h.lake)
	clock.PassDays(days, nil)
	proxy := testenv.NewProxy(h.t, h.lake.CatalogURI)
	proxy.Handle(testenv.Rule{Action: testenv.RewriteResponse(clock.AgeResponse)})
	lake, later := *h.lake, *h
	lake.CatalogURI = proxy.URL
	later.lake = &lake
	later.mustRun(table, "run", "--expire", "--orphans")
}

func (h *harness) requireRowCount(table string, want int) {
	h.t.Helper()
	rows, err := pyIcebergReader.rows(h.t, h.table(table), "")
	require.NoError(h.t, err)
	require.Equal(h.t, want, len(rows), table)
}

func TestPyIceberg_DormantWatermarkJob(t *testing.T) {
	h := newHarness(t)
	for name, c := range map[string]struct {
		properties, otherWriter string
		wantRows                int
	}{
		"idle":        {wantRows: 1300},
		"shared":      {`"compactor.bookmark-keys": "watermark"`, `append(name, id=[0])`, 1301},
		"overwritten": {`"compactor.bookmark-keys": "watermark"`, `catalog.load_table(name).overwrite(pa.table({"id": [0]}))`, 1301},
	} {
		h.run(python, watermarkJob+fmt.Sprintf(`
name = %q
catalog.create_table(name, pa.schema([("id", pa.int64())]), properties={%s})
for last in range(200, 1201, 200):
    load(name, last)
`, h.table(name), c.properties))
		lastCommit := h.load(name).CurrentSnapshot().SnapshotID
		h.mustRun(name, "run")
		h.run(python, fmt.Sprintf("name = %q\n%s", h.table(name), c.otherWriter))

		h.runLater(name, 45)
		require.Nil(t, h.load(name).SnapshotByID(lastCommit), name)

		h.run(python, watermarkJob+fmt.Sprintf("load(%q, 1300)", h.table(name)))
		h.requireRowCount(name, c.wantRows)
	}
}

// stageWatermark creates a table with the IDs 1 to 6, stages an append of ID 7, and does a scheduled run. It returns the
// ID of the staged snapshot.
func (h *harness) stageWatermark(table string) (staged int64) {
	h.t.Helper()
	require.NoError(h.t, python.eval(h.t, watermarkJob+fmt.Sprintf(`
name = %q
catalog.create_table(name, pa.schema([("id", pa.int64())]))
for last in range(1, 7):
    load(name, last)
load(name, 7, None, **{"wap.id": "job"})
result = max(catalog.load_table(name).snapshots(), key=lambda s: s.sequence_number).snapshot_id
`, h.table(table)), &staged))
	h.mustRun(table, "run")
	return staged
}

// requireWatermarkWasPublished checks that a run compacts the table of stageWatermark, and that the job then resumes.
func (h *harness) requireWatermarkWasPublished(table string) {
	h.t.Helper()
	h.mustRun(table, "run")
	require.Equal(h.t, "1", h.load(table).CurrentSnapshot().Summary.Properties["total-data-files"])

	h.run(python, watermarkJob+fmt.Sprintf("load(%q, 8)", h.table(table)))
	h.requireRowCount(table, 8)
}

// PyIceberg has no cherry-pick, and can publish only a child of the current snapshot.
func TestPyIceberg_StagedWatermark(t *testing.T) {
	h := newHarness(t)
	staged := h.stageWatermark("t")
	tbl := h.load("t")
	require.Equal(t, tbl.CurrentSnapshot().SnapshotID, *tbl.SnapshotByID(staged).ParentSnapshotID)

	h.run(python, fmt.Sprintf("catalog.load_table(%q).manage_snapshots().set_current_snapshot(%d).commit()", h.table("t"), staged))
	h.requireWatermarkWasPublished("t")
}
