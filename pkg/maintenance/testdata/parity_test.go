package maintenance_test

import (
	"bytes"
	"encoding/json"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	sqlcatalog "github.com/apache/iceberg-go/catalog/sql"
	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"

	"compactor/pkg/maintenance"
)

// TestAnotherModule runs this file in a module of its own, next to the binary.

// compactor returns a command of the binary that uses the catalog and the claims in dir.
func compactor(t *testing.T, dir string, args ...string) *exec.Cmd {
	flags := []string{"--catalog-uri", "sqlite:" + dir + "/catalog.db", "--warehouse", dir, "--claim-mode", "file", "--claim-dir", dir}
	cmd := exec.CommandContext(t.Context(), "../compactor", append(flags, args...)...)
	cmd.Env = []string{"PATH=" + os.Getenv("PATH")}
	return cmd
}

// commands lists command lines in the order in which they run. A nil step stands for Run or Check.
var commands = []struct {
	line string
	step maintenance.Step
}{
	{"manifests", maintenance.ManifestsOptions{}},
	{"compact --max-files-to-rewrite 5", maintenance.CompactOptions{MaxFiles: 5}},
	{"statistics", maintenance.StatisticsOptions{}},
	{"expire", maintenance.ExpireOptions{}},
	{"orphans", maintenance.OrphanOptions{}},
	{"restore --all-runs", maintenance.RestoreOptions{AllRuns: true}},
	{"run", nil},
	{"repair", maintenance.RepairOptions{}},
	{"check", nil},
}

// variable matches the values that differ between two runs: new names and IDs, times, and sizes that depend on them. It
// also matches the start of a suggested command, in which only the command line repeats its own flags.
var variable = regexp.MustCompile(`\d{8}T\d{6}Z-[\w-]+|[0-9a-f]{8}-[0-9a-f-]{27}|\d{4}-\d\d-\d\d([T ][\d:.]+Z?)?|\d{12,}|[\d.]+ KiB|` +
	`(_seconds|[_"]bytes|bytes_freed|bytes_trashed)":[\d.]+|"(version|engine)":"[^"]*"|compactor repair [^"]*?sales\.orders`)

func normalize(t *testing.T, report []byte) string {
	var compacted bytes.Buffer
	require.NoError(t, json.Compact(&compacted, report), "%s", report)
	return strings.ReplaceAll(variable.ReplaceAllString(compacted.String(), "X"), ",", ",\n")
}

// tableState describes a table that iceberg-go has read without compactor.
type tableState struct{ snapshots, rows, storedFiles int }

// readAndAppend returns the state of the table, and then shows that iceberg-go can still write to it.
func readAndAppend(t *testing.T, dir string) (state tableState) {
	withIcebergGo(dir, func(cat *sqlcatalog.Catalog) {
		tbl, err := cat.LoadTable(t.Context(), orders)
		require.NoError(t, err)
		rows, err := tbl.Scan().ToArrowTable(t.Context())
		require.NoError(t, err)
		defer rows.Release()
		files, err := filepath.Glob(dir + "/orders/*/*")
		require.NoError(t, err)

		state = tableState{len(tbl.Metadata().Snapshots()), int(rows.NumRows()), len(files)}
		appendRow(t.Context(), tbl, 100)
	})
	return state
}

func TestParity_EveryStep(t *testing.T) {
	const age, count = "history.expire.max-snapshot-age-ms", "history.expire.min-snapshots-to-keep"
	for name, c := range map[string]struct {
		props     iceberg.Properties
		snapshots int // of six appends and the commits of manifests and compact
	}{
		"defaults":          {nil, 8},
		"a year of history": {iceberg.Properties{age: "31536000000", "compactor.expire.enabled": "true"}, 8},
		"three snapshots":   {iceberg.Properties{age: "0", count: "3", "compactor.orphans.enabled": "true"}, 3},
		"disabled":          {iceberg.Properties{age: "0", "compactor.disabled": "true"}, 6},
		"invalid retention": {iceberg.Properties{age: "0", count: "many"}, 8},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			dir, backup := newOrders(t, c.props), t.TempDir()
			require.NoError(t, os.CopyFS(backup, os.DirFS(dir)))

			var want []string
			var failed []bool
			for _, command := range commands {
				out, err := compactor(t, dir, append(strings.Fields(command.line), "-o", "json", "sales.orders")...).Output()
				want = append(want, normalize(t, out))
				failed = append(failed, err != nil)
			}
			wantState := readAndAppend(t, dir)

			// The metadata has absolute paths, so the copy takes the place of the original.
			require.NoError(t, os.RemoveAll(dir))
			require.NoError(t, os.CopyFS(dir, os.DirFS(backup)))
			ageOrphan(t, dir)

			m := newMaintainer(t, dir, maintenance.Config{})
			tables := maintenance.Tables{Names: []table.Identifier{orders}}
			for i, command := range commands {
				var report json.Marshaler
				var err error
				switch command.line {
				case "run":
					report, err = m.Run(t.Context(), tables, maintenance.RunOptions{})
				case "check":
					report, err = m.Check(t.Context(), tables, maintenance.CheckOptions{})
				default:
					report, err = m.Apply(t.Context(), tables, command.step)
				}
				require.Equal(t, failed[i], err != nil, "%s: %v", command.line, err)

				got, err := report.MarshalJSON()
				require.NoError(t, err)
				require.Equal(t, want[i], normalize(t, got), command.line)
			}
			require.Equal(t, wantState, readAndAppend(t, dir))
			require.Equal(t, c.snapshots, wantState.snapshots)
			require.Equal(t, 6, wantState.rows)
		})
	}
}

func TestParity_WaitsForClaimExec(t *testing.T) {
	for name, flag := range map[string]string{"by name": "--no-catalog", "by UUID": "--claim-realm=another"} {
		t.Run(name, func(t *testing.T) {
			dir := newOrders(t, nil)
			holder := compactor(t, dir, "claim", "exec", flag, "sales.orders", "--", "sh", "-c", "echo; cat")
			release, err := holder.StdinPipe()
			require.NoError(t, err)
			started, err := holder.StdoutPipe()
			require.NoError(t, err)
			require.NoError(t, holder.Start())
			_, err = started.Read(make([]byte, 1))
			require.NoError(t, err)

			impatient := newMaintainer(t, dir, maintenance.Config{ClaimTimeout: 100 * time.Millisecond})
			_, err = impatient.Compact(t.Context(), orders, maintenance.CompactOptions{})
			require.ErrorIs(t, err, maintenance.ErrClaimHeld)

			log := zerolog.New(io.Discard).Hook(zerolog.HookFunc(func(_ *zerolog.Event, _ zerolog.Level, message string) {
				if message == "waiting for the claim" {
					_ = release.Close()
				}
			}))
			compacted, err := newMaintainer(t, dir, maintenance.Config{Log: log}).Compact(t.Context(), orders, maintenance.CompactOptions{})
			require.NoError(t, err)
			require.Equal(t, 6, compacted.FilesIn)
			require.NoError(t, holder.Wait())
		})
	}
}
