package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// compactor works as an unprivileged user on a read-only root file system that holds only the
// binary and its configuration: no /tmp, home directory, /proc, name service or time zone data.
func TestRun_ReadOnlyRootFileSystem(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	f := newFixture(t)
	tabletest.AppendFilesInOneCommit(t, f.create(), 20, 5)
	rows := tabletest.Rows(t, f.load())

	root := t.TempDir()
	require.NoError(t, os.Rename(testenv.CompactorBinary(t), filepath.Join(root, "compactor")))
	require.NoError(t, os.Mkdir(filepath.Join(root, "etc"), 0o755)) //nolint:gosec // The unprivileged user must be able to read it.
	config, err := os.ReadFile(f.config)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(filepath.Join(root, "etc/compactor.yaml"), config, 0o644)) //nolint:gosec // As above.
	for _, dir := range []string{root, filepath.Join(root, "etc")} {
		require.NoError(t, os.Chmod(dir, 0o555)) //nolint:gosec // As above.
	}
	t.Cleanup(func() { _ = os.Chmod(root, 0o755) }) //nolint:gosec // Cleanup needs write permission.

	p := f.startWithAttr(chrootAttr(root), "/compactor", "run", "--config", "/etc/compactor.yaml", "--output", "json", f.name())
	r := p.result(5 * time.Minute)
	require.Equal(t, 0, r.code, r.stderr)
	require.Equal(t, "done", r.steps(t)[0].Status)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
	require.Len(t, tabletest.Files(t, f.load()), 1)

	var found []string
	require.NoError(t, filepath.WalkDir(root, func(path string, _ fs.DirEntry, err error) error {
		found = append(found, path)
		return err
	}))
	require.Len(t, found, 4, "nothing was written")
}

// chrootAttr returns attributes that confine a process to root as user 65532. It uses a user
// namespace unless the test runs as the superuser.
func chrootAttr(root string) *syscall.SysProcAttr {
	const nobody = 65532
	attr := &syscall.SysProcAttr{Chroot: root, Credential: &syscall.Credential{Uid: nobody, Gid: nobody, NoSetGroups: os.Geteuid() != 0}}
	if os.Geteuid() != 0 {
		attr.Cloneflags = syscall.CLONE_NEWUSER
		attr.UidMappings = []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getuid(), Size: 1}}
		attr.GidMappings = []syscall.SysProcIDMap{{ContainerID: nobody, HostID: os.Getgid(), Size: 1}}
	}
	return attr
}
