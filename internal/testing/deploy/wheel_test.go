package deploy

import (
	"crypto/sha256"
	"os"
	"path/filepath"
	"runtime"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// buildWheel packages a binary and returns the path of the wheel.
func buildWheel(t *testing.T, binary, platform string) string {
	t.Helper()
	dir := t.TempDir()
	mustRun(t, root+"/scripts/package.sh", "wheel", binary, platform, dir)
	files, err := filepath.Glob(dir + "/*")
	require.NoError(t, err)
	require.Len(t, files, 1)
	return files[0]
}

func hashFile(t *testing.T, path string) [sha256.Size]byte {
	t.Helper()
	raw, err := os.ReadFile(path)
	require.NoError(t, err)
	return sha256.Sum256(raw)
}

func TestWheel_InstallsWithoutGo(t *testing.T) {
	binary, err := buildBinary()
	require.NoError(t, err)
	wheel := buildWheel(t, binary, runtime.GOOS+"/"+runtime.GOARCH)

	venv := t.TempDir()
	mustRun(t, "python3", "-m", "venv", venv)
	path := "PATH=" + venv + "/bin"
	mustRun(t, "env", "-i", path, "pip", "install", "--no-index", "--no-cache-dir", wheel)

	require.Contains(t, mustRun(t, "env", "-i", path, "compactor", "version"), "compactor "+releaseVersion(t)+" ")
	require.Equal(t, hashFile(t, binary), hashFile(t, venv+"/bin/compactor"), "the command must not be a launcher")
}

func TestWheel_NamesVersionAndPlatform(t *testing.T) {
	binary := tempFile(t, "#!/bin/sh\n")
	for platform, tag := range map[string]string{
		"linux/amd64":  "manylinux2014_x86_64.musllinux_1_1_x86_64",
		"linux/arm64":  "manylinux2014_aarch64.musllinux_1_1_aarch64",
		"darwin/amd64": "macosx_13_0_x86_64",
		"darwin/arm64": "macosx_13_0_arm64",
	} {
		require.Equal(t, "compactor-"+releaseVersion(t)+"-py3-none-"+tag+".whl", filepath.Base(buildWheel(t, binary, platform)))
	}
}

func TestWheel_IsReproducible(t *testing.T) {
	binary := tempFile(t, "#!/bin/sh\n")
	first := buildWheel(t, binary, "linux/amd64")

	require.NoError(t, os.Chtimes(binary, time.Time{}, time.Now().Add(-time.Hour)))
	t.Setenv("TZ", "Asia/Tokyo")
	t.Setenv("SOURCE_DATE_EPOCH", "1700000000")
	require.Equal(t, hashFile(t, first), hashFile(t, buildWheel(t, binary, "linux/amd64")))
}
