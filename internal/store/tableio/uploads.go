package tableio

import (
	"sync"

	"golang.org/x/sync/errgroup"
	"golang.org/x/sync/semaphore"

	"compactor/internal/parallel"
	"compactor/internal/store"
)

const (
	// maxUploadBytes is the memory that the upload of a large file holds in part buffers.
	maxUploadBytes = 48 << 20
	// maxMetadataUploads is the number of background uploads of a Files that is not a part.
	maxMetadataUploads = 8
)

// UploadBudget limits the memory and the number of background uploads. Copies share the limits. The
// zero value allows no background upload.
type UploadBudget struct {
	memory  *semaphore.Weighted
	minCost int64
	local   bool // local files are also closed in the background
}

// NewUploadBudget returns a budget for up to parallel.Requests uploads that hold at most bytes in memory.
// It does not apply to local files, which are closed at once.
func NewUploadBudget(bytes int64) UploadBudget {
	return UploadBudget{memory: semaphore.NewWeighted(bytes), minCost: bytes / parallel.Requests}
}

// uploads finishes files in the background, so that their writer can continue.
type uploads struct {
	budget  UploadBudget
	running errgroup.Group
	done    sync.Map // path → channel that is closed when its upload has ended
}

// start calls upload in the background, for a file of size bytes. It returns false if the budget does
// not allow that.
func (u *uploads) start(path string, size int64, upload func() error) bool {
	cost := max(u.budget.minCost, min(2*size, maxUploadBytes)) // A buffer may have grown by doubling.
	eligible := u.budget.memory != nil && (u.budget.local || !store.IsLocal(path))
	if !eligible || !u.budget.memory.TryAcquire(cost) {
		return false
	}

	done := make(chan struct{})
	u.done.Store(path, done)
	u.running.Go(func() error {
		defer close(done)
		defer u.budget.memory.Release(cost)
		return upload()
	})
	return true
}

// wait waits for all uploads and returns the first error.
func (u *uploads) wait() error {
	return u.running.Wait() //nolint:wrapcheck // The upload adds the path.
}

func (u *uploads) waitFor(path string) {
	if done, ok := u.done.Load(path); ok {
		<-done.(chan struct{})
	}
}
