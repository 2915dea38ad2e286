package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
	"compactor/pkg/claim/claimtest"
)

// TestMatrix runs every step on a small table for each combination of format version, catalog and
// claim mode. It compares the rows after each command. The sample covers every pair of values.
func TestMatrix(t *testing.T) {
	t.Parallel()
	modes := matrixModes(t)
	for c, cat := range matrixCatalogs() {
		for m, mode := range modes {
			for version := 1; version <= 3; version++ {
				if sampled := version == 1+(c+m)%3; !sampled && !testenv.FullSweeps {
					continue
				}
				t.Run(fmt.Sprintf("%s/%s/v%d", cat.name, mode.name, version), func(t *testing.T) {
					if mode.mode != claim.ModeBakery {
						testenv.Integration(t)
					}
					t.Parallel()
					f := newFixtureOn(t, cat.lake(t))
					f.mode, f.db = mode.mode, mode.db
					if mode.db != nil {
						f.env["COMPACTOR_CLAIM_POSTGRES"] = mode.db.DSN
					}
					cat.configure(f, mode)
					runMatrixSteps(t, f, version, version >= 2)
				})
			}
		}
	}
}

// matrixMode is a claim mode with the database or directory that it needs.
type matrixMode struct {
	name string
	mode claim.Mode
	db   *testenv.Database
	dir  string
}

// claimConfig returns the mode-specific YAML keys of the claim section.
func (m matrixMode) claimConfig() string {
	if m.dir == "" {
		return ""
	}
	return "  dir: " + m.dir + "\n"
}

// matrixModes returns the claim modes to test. All subtests of a mode share its database.
func matrixModes(t *testing.T) []matrixMode {
	t.Helper()
	bakeryDB := testenv.Postgres(t)
	claimtest.InstallBakery(t, bakeryDB.DSN)
	single, mesh := testenv.Postgres(t), testenv.Postgres(t)
	claimtest.InstallColdFront(t, single.DSN)
	claimtest.InstallColdFrontMesh(t, mesh.DSN)

	return []matrixMode{
		{name: "none", mode: claim.ModeNone},
		{name: "file", mode: claim.ModeFile, dir: t.TempDir()},
		{name: "advisory", mode: claim.ModeAdvisory, db: testenv.Postgres(t)},
		{name: "bakery", mode: claim.ModeBakery, db: bakeryDB},
		{name: "coldfront", mode: claim.ModeColdFront, db: single},
		{name: "coldfront-mesh", mode: claim.ModeColdFront, db: mesh},
	}
}

// matrixCatalog is a catalog to test. Its configure function points a fixture at it.
type matrixCatalog struct {
	name      string
	lake      func(testing.TB) *testenv.Lake
	configure func(f *fixture, m matrixMode)
}

// allStepsPolicy enables every step, with thresholds low enough that each has work.
const allStepsPolicy = "defaults: {compact: {min_input_files: 2}, statistics: {enabled: true}, expire: {enabled: true, older_than: 0s}, orphans: {enabled: true}}\n"

func matrixCatalogs() []matrixCatalog {
	rest := func(f *fixture, m matrixMode) { f.writeConfig(string(m.mode), m.claimConfig()+allStepsPolicy) }
	return []matrixCatalog{
		{name: "reference", lake: testenv.SharedLake, configure: rest},
		{name: "lakekeeper", configure: func(f *fixture, m matrixMode) {
			f.env["COMPACTOR_STORAGE_OVERRIDE_DELETE_DISABLED"] = "true" // Lakekeeper disables deletes.
			rest(f, m)
		}, lake: func(tb testing.TB) *testenv.Lake { return testenv.NewLakekeeper(tb, testenv.LakekeeperOptions{}) }},
		{name: "local", lake: testenv.SharedLake, configure: func(f *fixture, m matrixMode) {
			f.useEmbeddedCatalog(f.t.TempDir(), "file://"+filepath.Join(f.t.TempDir(), "warehouse"), store.Options{}, fmt.Sprintf("claim:\n  mode: %s\n  realm: test\n%s%s", m.mode, m.claimConfig(), allStepsPolicy))
		}},
	}
}

// runMatrixSteps creates a table with the given format version and runs every step on it.
func runMatrixSteps(t *testing.T, f *fixture, version int, deletes bool) {
	t.Helper()
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{3}, FieldID: 1000, Name: "p", Transform: iceberg.IdentityTransform{}})
	f.createPartitioned(icebergcatalog.WithPartitionSpec(&spec), props("format-version", fmt.Sprint(version)))
	require.Equal(t, version, f.load().Metadata().Version())

	next := 0
	write := func() {
		for range 3 {
			tabletest.Append(t, f.load(), matrixRows(next))
			next += 6
		}
		if deletes {
			tabletest.DeleteWhere(t, f.load(), iceberg.EqualTo(iceberg.Reference("id"), int64(next-3)))
		}
	}

	// requireDone runs a command and checks that the given steps did work without changing any rows.
	requireDone := func(steps []string, command string, flags ...string) {
		t.Helper()
		rows := tabletest.Rows(t, f.load())
		r := f.runOnTable(command, flags...)
		require.Equal(t, 0, r.code, "%s: %s%s", command, r.stdout, r.stderr)
		for _, s := range r.steps(t) {
			require.True(t, s.Status == "done" || !slices.Contains(steps, s.Step), "%s: %s %s", command, s.Step, s.Reason)
		}
		require.Equal(t, rows, tabletest.Rows(t, f.load()), "after %s", command)
	}

	write()
	requireDone([]string{"compact"}, "compact", "--rewrite-deletes")

	write()
	requireDone([]string{"manifests"}, "manifests")
	requireDone([]string{"statistics"}, "statistics")
	require.Equal(t, "nothing-to-do", f.runOnTable("statistics").step(t).Status, "the catalog stored the statistics")

	tabletest.Append(t, f.load(), matrixRows(next)) // Compaction alone leaves the statistics current.
	f.addOrphanFile()
	if version != 2 {
		f.env["COMPACTOR_DEFAULTS_COMPACT_CLAIM_SCOPE"] = "commit"
	}
	requireDone([]string{"compact", "statistics", "expire", "orphans"}, "run")

	if f.mode != claim.ModeNone {
		r := f.compactor("claim", "status", "--config", f.config, f.name())
		require.Zero(t, r.code, r.stderr)
	}
}

// matrixRows returns six JSON rows in three partitions, with IDs starting at first.
func matrixRows(first int) string {
	rows := make([]string, 0, 6)
	for i, p := range []string{`"a b"`, `null`, `"käse"`, `"a b"`, `null`, `"käse"`} {
		rows = append(rows, fmt.Sprintf(`{"id":%d,"s":"row %d","p":%s}`, first+i, first+i, p))
	}
	return "[" + strings.Join(rows, ",") + "]"
}
