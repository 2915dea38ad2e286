package runner

import (
	"cmp"
	"context"
	"errors"
	"runtime"
	"time"

	"github.com/rs/zerolog"

	"compactor/internal/catalog"
	"compactor/internal/parallel"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/store"
	"compactor/internal/version"
)

// Budget is the resources of a run. Runner.NewRun gives the first four fields their defaults if they are zero.
// In the other limits, zero means no limit.
type Budget struct {
	Memory         int64 // in bytes; per table after Divide
	ParallelTables int
	ParallelGroups int // concurrent file groups per table
	Now            func() time.Time

	TempDir    string         // empty means os.TempDir()
	TempSize   int64          // of its volume in bytes, if the file system reports more
	TempSpace  *rowsort.Space // set by Runner.NewRun
	MaxDeletes int
	// The store enforces these two limits. Compactions only size their rounds by them.
	RequestsPerSecond int
	BytesPerSecond    int64

	MaxDuration time.Duration
	Deadline    time.Time // no table starts after it; zero without MaxDuration
}

// start fills in the defaults and the deadline.
func (b *Budget) start() {
	if b.Memory == 0 {
		b.Memory = defaultMemory()
	}
	b.ParallelTables = max(1, b.ParallelTables)
	b.ParallelGroups = cmp.Or(b.ParallelGroups, runtime.GOMAXPROCS(0))
	b.TempSpace = rowsort.NewSpace(int64(b.freeTempBytes()))
	if b.Now == nil {
		b.Now = time.Now
	}
	if b.MaxDuration > 0 && !b.HasDeadline() {
		b.Deadline = b.Now().Add(b.MaxDuration)
	}
}

// ErrMaxDuration stops work that the next run can continue.
var ErrMaxDuration = errors.New("--max-duration was reached")

// CheckDeadline returns ErrMaxDuration once the deadline has passed.
func (b *Budget) CheckDeadline() error {
	if b.HasDeadline() && b.TimeLeft() <= 0 {
		return ErrMaxDuration
	}
	return nil
}

// HasDeadline reports whether the run's duration is limited.
func (b *Budget) HasDeadline() bool { return !b.Deadline.IsZero() }

// TimeLeft returns the time until the deadline, which the budget must have.
func (b *Budget) TimeLeft() time.Duration { return b.Deadline.Sub(b.Now()) }

// Fixed memory costs and minimums, in bytes.
const (
	// BaseMemory covers the executable and its baseline heap.
	BaseMemory = 64 << 20
	// manifestMemory is the part of BaseMemory that caches manifests.
	manifestMemory = 24 << 20
	// storeMemory covers the upload and read-ahead buffers of one file group.
	storeMemory = 48 << 20
	// groupMemory is the minimum budget for each concurrent file group.
	groupMemory = 256 << 20
	// tableMemory is the minimum budget for each concurrent table.
	tableMemory = 128 << 20
	// requestMemory is the minimum budget for each concurrent object store request.
	requestMemory = 8 << 20
)

// CatalogOptions returns the options for a catalog and its object stores that the command and the Go API share.
func (b *Budget) CatalogOptions(settings catalog.Settings) catalog.Options {
	settings.MustExist = true
	return catalog.Options{
		Catalog:   settings,
		UserAgent: "compactor/" + version.Get().Version,
		Storage: store.Options{
			MaxRequests:        b.MaxRequests(),
			RequestsPerSecond:  b.RequestsPerSecond,
			BytesPerSecond:     b.BytesPerSecond,
			ManifestCacheBytes: manifestMemory,
			RetryThrottled:     true,
		},
	}
}

// MaxRequests returns how many object store requests the memory permits at a time.
func (b *Budget) MaxRequests() int {
	return int(min(parallel.Requests, cmp.Or(b.Memory, defaultMemory())/requestMemory))
}

// ReservedMemory returns the part of the budget that is unavailable to the rewriter.
func ReservedMemory(parallel int) int64 { return BaseMemory + int64(parallel)*storeMemory }

// ShareUploads returns a context in which the file groups of one table share the upload buffers of ReservedMemory.
func (b *Budget) ShareUploads(ctx context.Context) context.Context {
	return store.WithSharedUploads(ctx, b.ParallelGroups)
}

// totalFor returns the budget from which Divide gives perTable bytes to each concurrent table.
func (b *Budget) totalFor(perTable int64) int64 {
	return (perTable-BaseMemory)*int64(b.ParallelTables) + BaseMemory
}

// Divide divides memory evenly among concurrent tables, counting BaseMemory only once.
func (b *Budget) Divide(tables int, log zerolog.Logger) {
	available := b.Memory - BaseMemory
	concurrent := max(1, min(b.ParallelTables, tables, int(available/tableMemory)))
	if concurrent < min(b.ParallelTables, tables) {
		log.Warn().Int("tables_at_a_time", concurrent).Int64("memory", b.Memory).
			Msg("--parallel was reduced to fit the memory budget; raise --memory to avoid this")
	}

	b.ParallelTables = concurrent
	b.Memory = available/int64(concurrent) + BaseMemory
	b.ParallelGroups = max(1, min(b.ParallelGroups, int(b.Memory/groupMemory)))
}
