//go:build long

package guards

import (
	"cmp"
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"
)

// TestGuards_CoveredByTests disables each guard through a build overlay and expects its test to fail.
func TestGuards_CoveredByTests(t *testing.T) {
	for _, g := range guards {
		t.Run(g.name, func(t *testing.T) {
			path, err := filepath.Abs(filepath.Join(root, g.file))
			require.NoError(t, err)
			mutated := filepath.Join(t.TempDir(), "mutated.go")
			require.NoError(t, os.WriteFile(mutated, []byte(g.disabledSource(t)), 0o600))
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
