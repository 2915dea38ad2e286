//go:build long

// Package guards is a mutation test of compactor's safety checks. It disables each check in turn and
// expects a test to fail.
package guards

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

const root = "../../.."

// guard is a safety check that protects table data, with a source edit that disables it.
type guard struct {
	name        string
	file        string
	snippet     string // Must occur exactly once in file.
	replacement string
	test        string // Pattern for -run.
	pkg         string // The test's package. The default is the package of file.
}

// TestGuards_CoveredByTests disables each guard through a build overlay and expects its test to fail.
// It also checks that the documentation lists every guard.
func TestGuards_CoveredByTests(t *testing.T) {
	doc, err := os.ReadFile(filepath.Join(root, "docs/internals/reliability.md"))
	require.NoError(t, err)

	for _, g := range slices.Concat(commitGuards, rewriteGuards, repairGuards, ownershipGuards, expireGuards, orphansGuards) {
		t.Run(g.name, func(t *testing.T) {
			require.Contains(t, string(doc), "| "+g.name+" |", "docs/internals/reliability.md")
			path, err := filepath.Abs(filepath.Join(root, g.file))
			require.NoError(t, err)
			source, err := os.ReadFile(path)
			require.NoError(t, err)
			require.Equal(t, 1, strings.Count(string(source), g.snippet), "the snippet must occur exactly once in %s: %s", g.file, g.snippet)

			mutated := filepath.Join(t.TempDir(), "mutated.go")
			require.NoError(t, os.WriteFile(mutated, []byte(strings.Replace(string(source), g.snippet, g.replacement, 1)), 0o600))
			overlay, err := json.Marshal(map[string]map[string]string{"Replace": {path: mutated}})
			require.NoError(t, err)
			overlayPath := filepath.Join(t.TempDir(), "overlay.json")
			require.NoError(t, os.WriteFile(overlayPath, overlay, 0o600))

			test := exec.CommandContext(t.Context(), "go", "test", "-tags", "long,interop", "-vet=off", "-overlay", overlayPath, "-run", g.test, "./"+cmp.Or(g.pkg, filepath.Dir(g.file)))
			test.Dir = root
			out, err := test.CombinedOutput()
			require.Error(t, err, "no test failed with the guard disabled: %s", out)
			require.Contains(t, string(out), "--- FAIL: ", "go test failed, but not because of a test failure")
			t.Logf("%s fails", g.test)
		})
	}
}
