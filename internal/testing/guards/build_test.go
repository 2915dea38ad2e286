//go:build long || mutants

package guards

import (
	"encoding/json"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// insertion is code to insert into a source file, at a byte offset.
type insertion struct {
	offset int
	code   string
}

// withInsertions returns source with the insertions, and with the import that they need. Insertions at the same
// offset keep their order.
func withInsertions(source, importSpec string, insertions []insertion) string {
	slices.SortStableFunc(insertions, func(a, b insertion) int { return a.offset - b.offset })
	for _, i := range slices.Backward(insertions) {
		source = source[:i.offset] + i.code + source[i.offset:]
	}
	return regexp.MustCompile(`(?m)^package \w+$`).ReplaceAllString(source, "$0; import "+importSpec)
}

// buildTests compiles the tests of a package, with other contents for some files.
func buildTests(t *testing.T, pkg, tags string, sources map[string]string, binary string) {
	dir := t.TempDir()
	replace := map[string]string{}
	for file, source := range sources {
		replace[file] = filepath.Join(dir, strings.ReplaceAll(file, "/", "-"))
		require.NoError(t, os.WriteFile(replace[file], []byte(source), 0o600))
	}
	overlay, err := json.Marshal(map[string]any{"Replace": replace})
	require.NoError(t, err)
	overlayPath := filepath.Join(dir, "overlay.json")
	require.NoError(t, os.WriteFile(overlayPath, overlay, 0o600))

	build := exec.CommandContext(t.Context(), "go", "test", "-c", "-o", binary, "-ldflags=-s", "-tags", tags, "-vet=off", "-overlay", overlayPath, "./"+pkg)
	build.Dir = root
	out, err := build.CombinedOutput()
	require.NoError(t, err, "%s", out)
}
