package claim_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
)

// An external module can import the package as docs/reference/operations.md describes.
func TestImportFromExternalModule(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	root, err := filepath.Abs(filepath.Join("..", ".."))
	require.NoError(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs", "reference", "operations.md"))
	require.NoError(t, err)
	dir := t.TempDir()
	call := func(name string, args ...string) {
		t.Helper()
		cmd := exec.CommandContext(t.Context(), name, args...)
		cmd.Dir, cmd.Env = dir, append(os.Environ(), "GOWORK=off", "GOFLAGS=-mod=mod "+os.Getenv("GOFLAGS"), "GOSUMDB=off")
		out, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s %v: %s", name, args, out)
	}
	call("go", "mod", "init", "example.org/writer")
	const edit = "go mod edit -require=compactor@v0.0.0 -replace=compactor="
	require.Contains(t, string(page), edit+"../compactor")
	call("go", append(strings.Fields(edit)[1:3], "-require=compactor@v0.0.0", "-replace=compactor="+root)...)
	require.NoError(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(`package main

import (
	"context"
	"os"

	"compactor/pkg/claim"
)

func main() {
	claimer, err := claim.Open(context.Background(), claim.Config{Mode: claim.ModeFile, Dir: os.Args[1]})
	if err != nil {
		panic(err)
	}
	held, err := claimer.Acquire(context.Background(), claim.Key{Realm: "lake", Namespace: []string{"sales"}, Table: "orders"}, claim.AcquireOptions{})
	if err != nil {
		panic(err)
	}
	if err := held.Release(context.Background()); err != nil {
		panic(err)
	}
}
`), 0o600))
	call("go", "run", ".", t.TempDir())
}
