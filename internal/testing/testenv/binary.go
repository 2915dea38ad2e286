package testenv

import (
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"
)

// CompactorBinary returns the path of a release build of compactor, in a directory that belongs to
// the test. It builds only once per package. The race detector is off, so the binary is suitable for
// memory measurements.
func CompactorBinary(tb testing.TB) string {
	tb.Helper()
	built, err := buildCompactor()
	if err != nil {
		tb.Fatal(err)
	}

	path := filepath.Join(tb.TempDir(), "compactor")
	if err := os.Link(built, path); err != nil {
		tb.Fatal(err)
	}
	return path
}

var buildCompactor = sync.OnceValues(func() (string, error) {
	// Hard links need the same file system as TempDir, which prefers GOTMPDIR.
	dir, err := os.MkdirTemp(os.Getenv("GOTMPDIR"), "compactor-binary-")
	if err != nil {
		return "", fmt.Errorf("build compactor: %w", err)
	}
	AfterAllTests(func() { _ = os.RemoveAll(dir) })

	path := filepath.Join(dir, "compactor")
	build := exec.Command("go", "build", "-buildvcs=false", "-ldflags", "-s -w", "-o", path, "compactor/cmd/compactor")
	build.Env = append(build.Environ(), "CGO_ENABLED=0")
	if out, err := build.CombinedOutput(); err != nil {
		return "", fmt.Errorf("build compactor: %w\n%s", err, out)
	}
	return path, nil
})
