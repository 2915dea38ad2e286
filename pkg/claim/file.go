package claim

import (
	"context"
	"crypto/sha256"
	"encoding/hex"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"os"
	"path/filepath"
	"syscall"
	"time"
)

// minPollInterval and maxPollInterval bound the random delay between two attempts to lock a file.
const minPollInterval, maxPollInterval = 10 * time.Millisecond, 30 * time.Millisecond

// fileClaimer implements ModeFile with flock on a local file system.
//
// Each table has a lock file and a queue file. Locking the first grants the claim. The next waiter
// locks the queue file, so a holder that releases and reacquires cannot overtake it.
//
// Waiters poll, because a blocking flock cannot be canceled. As a result, only the first waiter's
// position is guaranteed. Programs that use only the lock file bypass the queue, and the
// holder does not see them.
type fileClaimer struct {
	claimSet
	cfg Config
}

// openFile returns the Claimer for ModeFile. It returns a *SetupError unless cfg.Dir exists, is writable and is on a
// local file system, where flock is reliable.
func openFile(_ context.Context, cfg Config) (Claimer, error) {
	info, err := os.Stat(cfg.Dir)
	if err != nil {
		return nil, &SetupError{What: "claim directory cannot be used", Where: cfg.Dir, Advice: "create it, writable by every writer", Err: err}
	}
	if !info.IsDir() {
		return nil, &SetupError{What: "claim directory is not a directory", Where: cfg.Dir, Advice: "set claim.dir to a directory"}
	}

	network, err := networkFileSystem(cfg.Dir)
	if err != nil {
		return nil, &SetupError{What: "cannot determine the file system of the claim directory", Where: cfg.Dir, Advice: "use a directory on a local disk", Err: err}
	}
	if network != "" {
		return nil, &SetupError{What: "claim directory is on a network file system (" + network + "), where locks are unreliable", Where: cfg.Dir, Advice: "use a directory on a local disk, or claim mode advisory"}
	}

	const readWriteSearch = 7
	if err := syscall.Access(cfg.Dir, readWriteSearch); err != nil {
		return nil, &SetupError{What: "claim directory is not writable", Where: cfg.Dir, Advice: "give this user read, write and execute permission", Err: err}
	}
	return &fileClaimer{cfg: cfg}, nil
}

func (f *fileClaimer) Mode() Mode { return ModeFile }

func (f *fileClaimer) Acquire(ctx context.Context, key Key, opts AcquireOptions) (*Claim, error) {
	return acquireLocks(f.cfg, key, opts, func(o lockOrder) (*Claim, error) { return f.attempt(ctx, o) })
}

// attempt locks the lock files for the table's name and UUID in the order that o specifies, and returns the claim. It
// returns errSecondLockBusy if the second file stays locked for longer than o.patience. After an error nothing is held.
func (f *fileClaimer) attempt(ctx context.Context, o lockOrder) (*Claim, error) {
	first, err := f.lock(ctx, o.first, o.AcquireOptions, o.started)
	if err != nil {
		return nil, err
	}
	locked := fileLease{first}

	if o.second != nil {
		second, err := f.lock(ctx, *o.second, AcquireOptions{Timeout: max(o.patience, time.Nanosecond)}, f.cfg.Now()) // Zero would mean no limit.
		if errors.Is(err, ErrHeld) {
			err = errSecondLockBusy
		}
		if err != nil {
			return nil, errors.Join(err, locked.release(ctx))
		}
		locked = fileLease{second, first}
	}

	g := grant{key: o.table, mode: ModeFile, reference: o.table.String(), started: o.started, lease: locked, term: f.cfg.Timing.FileCAS}
	for _, lock := range o.table.locks() {
		_, queue := f.paths(lock)
		g.contended = append(g.contended, func(context.Context) (bool, error) { return isLocked(queue) })
	}
	return f.adopt(ctx, f.cfg, g)
}

// lock waits for the lock file of key, and returns it open and locked. Closing the file releases the lock. opts.Timeout
// is counted from started.
func (f *fileClaimer) lock(ctx context.Context, key Key, opts AcquireOptions, started time.Time) (*os.File, error) {
	w := &fileWait{cfg: f.cfg, key: key, opts: opts, started: started}
	lock, queue := f.paths(key)
	return w.run(ctx, lock, queue)
}

// paths returns the two files of a key. The holder of the claim locks the first, and the next waiter the second.
func (f *fileClaimer) paths(key Key) (lock, queue string) {
	sum := sha256.Sum256([]byte(key.String()))
	base := filepath.Join(f.cfg.Dir, hex.EncodeToString(sum[:]))
	return base + ".lock", base + ".queue"
}

// fileWait is one writer's wait for the lock file of a key.
type fileWait struct {
	cfg        Config
	key        Key
	opts       AcquireOptions
	started    time.Time // the timeout is counted from this time
	lastReport time.Time // when OnWait was last called
	path       string    // of the lock file, which names the current holder
}

// run waits for the lock file, writes this writer's name into it, and returns it open and locked. It first locks the
// file queue, which marks this writer as next in line, and keeps that lock during the wait, so that a holder that
// releases and acquires again cannot overtake this writer. It returns a *HeldError if the timeout expires.
func (w *fileWait) run(ctx context.Context, lock, queue string) (*os.File, error) {
	w.path = lock
	q, err := w.pollLock(ctx, queue)
	if err != nil {
		return nil, err
	}
	defer q.Close() //nolint:errcheck // Nothing was written; closing frees the queue.

	l, err := w.pollLock(ctx, lock)
	if err != nil {
		return nil, err
	}
	if err := writeHolder(l, holderRecord{Holder: w.cfg.Holder, Since: w.cfg.Now().UTC()}); err != nil {
		return nil, errors.Join(fmt.Errorf("write holder of claim %s: %w", w.key, err), l.Close())
	}
	return l, nil
}

// pollLock tries to lock path until it succeeds, and returns the open, locked file. It returns a *HeldError if the
// timeout expires, and the cause if ctx is done.
func (w *fileWait) pollLock(ctx context.Context, path string) (*os.File, error) {
	pause := time.NewTimer(0)
	defer pause.Stop()
	for {
		select {
		case <-ctx.Done():
			return nil, fmt.Errorf("acquire claim %s: %w", w.key, context.Cause(ctx))
		case <-pause.C:
		}

		f, err := tryLock(path)
		if f != nil || err != nil {
			return f, err
		}

		// Give up after the timeout, and report the wait at intervals.
		now := w.cfg.Now()
		waited := now.Sub(w.started)
		if w.opts.Timeout > 0 && waited >= w.opts.Timeout {
			held := readHolder(w.path)
			return nil, &HeldError{Key: w.key, Holder: held.Holder, HeldFor: held.age(now), Waited: waited}
		}

		if w.opts.OnWait != nil && now.Sub(w.lastReport) >= w.cfg.Timing.Monitor {
			w.lastReport = now
			held := readHolder(w.path)
			w.opts.OnWait(Waiting{Elapsed: waited, Holder: held.Holder, HeldFor: held.age(now)})
		}

		pause.Reset(minPollInterval + rand.N(maxPollInterval-minPollInterval))
	}
}

// lockFileMode is the permission of new lock files. It lets other users in the same group acquire claims.
const lockFileMode = 0o660

// tryLock locks path exclusively without blocking, and returns the open file. It returns nil, nil if the caller should
// try again: the lock is already held, or the file was replaced between opening and locking.
func tryLock(path string) (*os.File, error) {
	f, err := openLockFile(path)
	if err != nil {
		return nil, fmt.Errorf("open lock file: %w", err)
	}
	return lockOpened(f, path)
}

// lockOpened is the part of tryLock that follows opening path as f. It closes f unless it returns it.
func lockOpened(f *os.File, path string) (*os.File, error) {
	err := flock(f, syscall.LOCK_EX)
	if err == nil {
		err = checkSameFile(f, path)
	}
	switch {
	case err == nil:
		return f, nil
	case errors.Is(err, syscall.EWOULDBLOCK), errors.Is(err, errLockFileReplaced):
		return nil, f.Close() //nolint:wrapcheck // An *os.PathError names the file.
	}
	return nil, errors.Join(fmt.Errorf("lock %s: %w", path, err), f.Close())
}

// openLockFile opens or creates the file. A new file gets lockFileMode regardless of the umask.
func openLockFile(path string) (*os.File, error) {
	f, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE|os.O_EXCL, lockFileMode)
	if errors.Is(err, os.ErrExist) {
		return os.OpenFile(path, os.O_RDWR, 0) //nolint:wrapcheck // An *os.PathError names the file.
	}
	if err != nil {
		return nil, err //nolint:wrapcheck // An *os.PathError names the file.
	}
	if err := f.Chmod(lockFileMode); err != nil {
		return nil, errors.Join(err, f.Close())
	}
	return f, nil
}

// flock locks f without blocking. kind is syscall.LOCK_SH or syscall.LOCK_EX. It returns syscall.EWOULDBLOCK if a
// conflicting lock is held.
func flock(f *os.File, kind int) error {
	for {
		err := syscall.Flock(int(f.Fd()), kind|syscall.LOCK_NB)
		if !errors.Is(err, syscall.EINTR) {
			return err //nolint:wrapcheck // Callers check the errno and add the path.
		}
	}
}

// errLockFileReplaced means that the path no longer refers to the locked file.
var errLockFileReplaced = errors.New("the lock file was removed or replaced")

// checkSameFile returns errLockFileReplaced unless path still refers to the open file f. A lock on a removed file
// excludes no one, because the next writer creates a new file.
func checkSameFile(f *os.File, path string) error {
	opened, err := f.Stat()
	if err != nil {
		return err //nolint:wrapcheck // An *os.PathError names the file.
	}
	current, err := os.Stat(path)
	if err != nil || !os.SameFile(opened, current) {
		return errLockFileReplaced
	}
	return nil
}

// holderRecord is the content of a lock file. It is informational; only the flock is authoritative.
type holderRecord struct {
	Holder string    `json:"holder"`
	Since  time.Time `json:"since"`
}

// age returns how long the holder has held the lock, or zero if that is unknown.
func (h holderRecord) age(now time.Time) time.Duration {
	if h.Since.IsZero() {
		return 0
	}
	return max(now.Sub(h.Since), 0)
}

// writeHolder replaces the content of a lock file with h, so that waiters can name the holder. It does not seek, so f
// must have just been opened.
func writeHolder(f *os.File, h holderRecord) error {
	if err := f.Truncate(0); err != nil {
		return err //nolint:wrapcheck // An *os.PathError names the file.
	}
	return json.NewEncoder(f).Encode(h) //nolint:wrapcheck // An *os.PathError names the file.
}

// readHolder returns the lock file's record, or the zero value if it is missing or unreadable.
func readHolder(path string) holderRecord {
	var h holderRecord
	f, err := os.Open(path)
	if err != nil {
		return h
	}
	defer f.Close() //nolint:errcheck // It was only read.

	const maxRecordBytes = 4096
	data, err := io.ReadAll(io.LimitReader(f, maxRecordBytes))
	if err != nil {
		return holderRecord{}
	}
	if err := json.Unmarshal(data, &h); err != nil {
		return holderRecord{}
	}
	return h
}

// fileLease holds the locked files of a claim.
type fileLease []*os.File

// check verifies that the locked files are still the files that other writers would lock. Nothing needs renewing,
// because even a paused process keeps its flock.
func (l fileLease) check(context.Context) error {
	for _, file := range l {
		if err := checkSameFile(file, file.Name()); err != nil {
			return err
		}
	}
	return nil
}

func (fileLease) idle(ctx context.Context) error {
	<-ctx.Done()
	return nil
}

// release clears the holder records and closes the files, which unlocks them. It does not remove the
// files, because two writers could then lock different files with the same name.
func (l fileLease) release(context.Context) (err error) {
	for _, file := range l {
		err = errors.Join(err, file.Truncate(0), file.Close())
	}
	if err != nil {
		return fmt.Errorf("release lock file: %w", err)
	}
	return nil
}

func (l fileLease) abandon() {
	for _, file := range l {
		_ = file.Close() // Closing the file releases the lock.
	}
}
