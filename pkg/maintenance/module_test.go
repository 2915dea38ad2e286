package maintenance_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// The examples of all public packages must work in a module that cannot import internal packages. There,
// the API must also have the same results as the binary.
func TestAnotherModule(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	root, err := filepath.Abs(filepath.Join("..", ".."))
	require.NoError(t, err)
	module := t.TempDir()

	copyFile := func(path, dir string) {
		t.Helper()
		content, err := os.ReadFile(path)
		require.NoError(t, err)
		require.NoError(t, os.MkdirAll(dir, 0o700))
		require.NoError(t, os.WriteFile(filepath.Join(dir, filepath.Base(path)), content, 0o600))
	}
	runGo := func(args ...string) string {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), "go", args...)
		cmd.Dir, cmd.Env = module, append(os.Environ(), "GOWORK=off")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "go %v: %s", args, out)
		return string(out)
	}

	// With the same dependency versions, nothing is downloaded and the build cache is reused.
	copyFile(filepath.Join(root, "go.mod"), module)
	copyFile(filepath.Join(root, "go.sum"), module)
	runGo("mod", "edit", "-module=example.org/consumer", "-require=compactor@v0.0.0", "-replace=compactor="+root)

	for _, pkg := range []string{"claim", "maintenance", "rewrite"} {
		examples, err := filepath.Glob(filepath.Join(root, "pkg", pkg, "example*_test.go"))
		require.NoError(t, err)
		require.NotEmpty(t, examples, "pkg/%s has no examples", pkg)
		for _, path := range examples {
			copyFile(path, filepath.Join(module, pkg))
		}
	}

	copyFile("maintainer_test.go", filepath.Join(module, "maintenance"))
	copyFile("testdata/parity_test.go", filepath.Join(module, "maintenance"))
	runGo("build", "-C", root, "-buildvcs=false", "-ldflags=-s", "-o", module, "./cmd/compactor")

	out := runGo("test", "-vet=off", "-v", "-run=^Example|^TestParity", "./...")
	require.Contains(t, out, "--- PASS: TestParity_EveryStep")
	require.NotContains(t, out, "no tests to run", "every package needs an example with an Output comment")
}
