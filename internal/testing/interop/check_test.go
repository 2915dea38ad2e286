package interop

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/check"
	"compactor/internal/testing/checktest"
	"compactor/internal/testing/testenv"
)

// exitBroken is the exit code of a check that found errors.
const exitBroken = 6

// requireIntact requires that the most thorough check finds no errors.
func (h *harness) requireIntact(table string) {
	h.t.Helper()
	h.mustRun(table, "check", "--read-data", "--all-snapshots")
}

// assertCheckFindsCorruptions injects every applicable corruption in turn, and restores the table.
func (h *harness) assertCheckFindsCorruptions(table string) {
	h.t.Helper()
	victim := checktest.Open(h.t, h.load(table))
	for _, c := range testenv.Sample(h.t, 3, checktest.Corruptions()) {
		file := c.Inject(victim)
		if file == "" {
			continue
		}
		cmd := h.command("check", fmt.Sprint("--read-data=", c.ReadData), "--output", "json", h.table(table))
		output, _ := cmd.Output() // The exit code is checked below.
		victim.Restore()

		var doc struct{ Tables []check.Report }
		require.NoError(h.t, json.Unmarshal(output, &doc), c.Name)
		if assert.Equal(h.t, exitBroken, cmd.ProcessState.ExitCode(), "%s: %s", c.Name, output) {
			got := doc.Tables[0].Findings[0]
			assert.Equal(h.t, []any{c.Kind, file, c.Repairable}, []any{got.Kind, got.File, got.Repairable}, "%s: %s", c.Name, output)
		}
	}
}

func TestCheck_FindsCorruptionsInFixtures(t *testing.T) {
	testenv.Integration(t)
	for _, name := range []string{"trino/partitioned", "spark/streaming_append", "flink/flinksink_upsert_v3"} {
		t.Run(name, func(t *testing.T) {
			engine, table, _ := strings.Cut(name, "/")
			h := newReferenceHarness(t)
			h.loadFixture(engine, table)
			h.assertCheckFindsCorruptions(table)
		})
	}
}
