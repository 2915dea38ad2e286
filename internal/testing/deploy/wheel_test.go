package deploy

import (
	"crypto/sha256"
	"os"
	"os/exec"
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
	requireNotices(t, venv)
	requireCompacts(t, venv)
}

// requireCompacts runs the demo of the binary in prefix, outside the checkout and without other programs.
func requireCompacts(t *testing.T, prefix string) {
	t.Helper()
	out := mustRun(t, "env", "-i", "-C", t.TempDir(), "TMPDIR="+t.TempDir(), prefix+"/bin/compactor", "demo")
	require.Regexp(t, `rewrote 500 files .* into 3 files`, out)
	require.Contains(t, out, "rows are unchanged")
}

// commitCheckout returns a new Git repository whose only commit has the files of the checkout.
func commitCheckout(t *testing.T) string {
	t.Helper()
	repository := filepath.Join(t.TempDir(), "compactor.git")
	mustRun(t, "git", "init", "--quiet", "--bare", repository)
	git := []string{"-C", root, "--git-dir", repository, "--work-tree", ".", "-c", "user.name=test", "-c", "user.email=test@example.com"}
	mustRun(t, "git", append(git, "add", "--all")...)
	mustRun(t, "git", append(git, "commit", "--quiet", "--no-gpg-sign", "--message", "test")...)
	return repository
}

func TestPip_InstallsFromGitURL(t *testing.T) {
	venv := t.TempDir()
	mustRun(t, "python3", "-m", "venv", venv)
	install := []string{"install", "--no-index", "--no-cache-dir", "--no-build-isolation", "git+file://" + commitCheckout(t)}
	backend := "PYTHONPATH=" + toolPath(t, "hatchling")

	git, err := exec.LookPath("git")
	require.NoError(t, err)
	require.NoError(t, os.Symlink(git, venv+"/bin/git"))
	status, out := runCommand(t, []string{backend, "PATH=" + venv + "/bin"}, venv+"/bin/pip", install...)
	require.NotZero(t, status)
	require.Contains(t, out, "needs Go in PATH")

	// In another directory, Go compiles all of our packages again. That is faster without optimizations.
	unoptimized := "GOFLAGS=" + os.Getenv("GOFLAGS") + " '-gcflags=compactor/...=-dwarf=false -N -l'"
	status, out = runCommand(t, []string{backend, unoptimized}, venv+"/bin/pip", install...)
	require.Zero(t, status, out)
	requireNotices(t, venv)
	requireCompacts(t, venv)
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
