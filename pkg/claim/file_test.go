package claim_test

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// lockPath returns the documented path of the lock file for key.
func lockPath(dir string, key claim.Key) string {
	sum := sha256.Sum256([]byte(key.String()))
	return filepath.Join(dir, hex.EncodeToString(sum[:])+".lock")
}

// revokeFileLock returns a function that invalidates a claim by removing its lock file.
func revokeFileLock(dir string) func(testing.TB, *claim.Claim) {
	return func(tb testing.TB, c *claim.Claim) {
		tb.Helper()
		require.NoError(tb, os.Remove(lockPath(dir, c.Key())))
	}
}

func openFile(t *testing.T, dir, holder string) claim.Claimer {
	t.Helper()
	c, err := claim.Open(context.Background(), claim.Config{Mode: claim.ModeFile, Dir: dir, Holder: holder})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

func TestFile_InteroperatesWithFlock(t *testing.T) {
	testenv.RequireLinux(t, "flock(1)")
	testenv.Integration(t)
	old := syscall.Umask(0o077)
	defer syscall.Umask(old)
	dir, key := t.TempDir(), keyOf("orders")
	c := openFile(t, dir, "compactor@here 1 run-a")
	held, err := c.Acquire(context.Background(), key, claim.AcquireOptions{})
	require.NoError(t, err)

	path := lockPath(dir, key)
	info, err := os.Stat(path)
	require.NoError(t, err)
	require.Equal(t, os.FileMode(0o660), info.Mode().Perm(), "the lock file mode must not depend on the umask")

	content, err := os.ReadFile(path)
	require.NoError(t, err)
	var holder struct {
		Holder string    `json:"holder"`
		Since  time.Time `json:"since"`
	}
	require.NoError(t, json.Unmarshal(content, &holder))
	require.Equal(t, "compactor@here 1 run-a", holder.Holder)
	require.WithinDuration(t, time.Now(), holder.Since, time.Minute)

	// flock(1) from util-linux stands for any other program.
	require.Error(t, exec.Command("flock", "--nonblock", path, "true").Run())
	require.NoError(t, held.Release(context.Background()))
	require.NoError(t, exec.Command("flock", "--nonblock", path, "true").Run())

	after, err := os.Stat(path)
	require.NoError(t, err)
	require.True(t, os.SameFile(info, after), "the file must persist, or two writers could lock different inodes")
	require.Zero(t, after.Size(), "Release clears the holder")
}

func TestFile_WaitsForExternalLock(t *testing.T) {
	dir, key := t.TempDir(), keyOf("orders")
	c := openFile(t, dir, "first")
	held, err := c.Acquire(context.Background(), key, claim.AcquireOptions{})
	require.NoError(t, err)
	require.NoError(t, held.Release(context.Background()))

	other, err := os.OpenFile(lockPath(dir, key), os.O_RDWR, 0)
	require.NoError(t, err)
	require.NoError(t, syscall.Flock(int(other.Fd()), syscall.LOCK_EX))

	_, err = c.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: 50 * time.Millisecond})
	require.ErrorIs(t, err, claim.ErrHeld)
	require.NoError(t, other.Close())

	held, err = c.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: time.Minute})
	require.NoError(t, err)
	require.NoError(t, held.Release(context.Background()))
}

// A lock on a file that no longer has the name excludes no one, so the attempt must be repeated.
func TestFile_DoesNotLockReplacedFile(t *testing.T) {
	for name, c := range map[string]struct {
		change   func(path string) error
		isLocked bool
	}{
		"unchanged": {change: func(string) error { return nil }, isLocked: true},
		"removed":   {change: os.Remove},
		"replaced":  {change: func(path string) error { return errors.Join(os.Remove(path), os.WriteFile(path, nil, 0o600)) }},
	} {
		t.Run(name, func(t *testing.T) {
			path := filepath.Join(t.TempDir(), "table.lock")
			opened, err := os.Create(path)
			require.NoError(t, err)
			require.NoError(t, c.change(path))

			locked, err := claim.LockOpened(opened, path)
			require.NoError(t, err)
			require.Equal(t, c.isLocked, locked != nil)
			if locked != nil {
				require.NoError(t, locked.Close())
			}
		})
	}
}

func TestFile_SetupErrors(t *testing.T) {
	plain := filepath.Join(t.TempDir(), "plain")
	require.NoError(t, os.WriteFile(plain, nil, 0o600))
	for name, dir := range map[string]string{
		"empty path": "", "missing": filepath.Join(t.TempDir(), "missing"), "not a directory": plain,
	} {
		t.Run(name, func(t *testing.T) {
			_, err := claim.Open(context.Background(), claim.Config{Mode: claim.ModeFile, Dir: dir})
			var setup *claim.SetupError
			require.ErrorAs(t, err, &setup)
			require.NotEmpty(t, setup.Advice)
		})
	}
}

// The holder releases and immediately acquires again. Without a queue, it would starve the waiter.
func TestFile_DoesNotStarveWaiter(t *testing.T) {
	dir, key := t.TempDir(), keyOf("orders")
	rounds, writer := openFile(t, dir, "rounds"), openFile(t, dir, "writer")
	held, err := rounds.Acquire(context.Background(), key, claim.AcquireOptions{})
	require.NoError(t, err)
	for round := range 20 {
		queued := make(chan struct{})
		var once sync.Once
		order := make(chan string, 2)
		go func() {
			got, err := writer.Acquire(context.Background(), key, claim.AcquireOptions{
				Timeout: time.Minute, OnWait: func(claim.Waiting) { once.Do(func() { close(queued) }) },
			})
			if err != nil {
				t.Error(err)
				return
			}

			order <- "writer"
			if err := got.Release(context.Background()); err != nil {
				t.Error(err)
			}
		}()

		<-queued
		require.NoError(t, held.Release(context.Background()))
		held, err = rounds.Acquire(context.Background(), key, claim.AcquireOptions{Timeout: time.Minute})
		require.NoError(t, err)
		order <- "rounds"
		require.Equal(t, "writer", <-order, "round %d", round)
		require.Equal(t, "rounds", <-order, "round %d", round)
	}
	require.NoError(t, held.Release(context.Background()))
}
