package gc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// DeleteOptions holds the options that expiration, orphan removal and purges of the trash have in common.
type DeleteOptions struct {
	// GracePeriod is how long removed files stay in the trash. Zero deletes them at once.
	GracePeriod time.Duration
	// OverrideDeleteDisabled deletes files even if the catalog sets s3.delete-enabled=false. Without it, that setting
	// keeps the step from deleting any file of the table.
	OverrideDeleteDisabled bool
	Budget                 *Budget // limits the number of deletes; nil means no limit
	Memory                 int64   // the step's memory budget in bytes
	// Progress, if not nil, receives the number of deletes that have succeeded or failed so far, and the number that is
	// planned. It must not block.
	Progress func(done, total int)
}

// isForbidden reports whether nothing may be deleted from the storage files: the catalog has set
// s3.delete-enabled=false, and the operator has not overridden that.
func (o DeleteOptions) isForbidden(files *store.FS) bool {
	return files.DeletesDisabled() && !o.OverrideDeleteDisabled
}

func (o DeleteOptions) reportProgress(done, total int) {
	if o.Progress != nil {
		o.Progress(done, total)
	}
}

// DeleteUncommitted deletes the files at paths at once, without the trash, even if they are outside the table's
// directories. The caller must know that compactor wrote them and that no commit can reference them. It ignores the
// cancellation of ctx, gives up after 30 seconds, and does not count against a Budget.
func DeleteUncommitted(ctx context.Context, tbl *table.Table, paths []string) error {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()

	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		_, err = files.WithoutScope().DeleteFiles(ctx, paths)
	}
	return err
}

// logPlannedDelete writes the path of a file that would be deleted to the debug log. A report lists only the first
// result.MaxPaths such files, and the others are logged this way.
func logPlannedDelete(log zerolog.Logger, path string) {
	log.Debug().Str("path", path).Msg("delete planned")
}

// filterExisting returns the paths that exist, in order.
func filterExisting(ctx context.Context, files *store.FS, paths []string) ([]string, error) {
	_, missing, err := statFiles(ctx, files, paths)
	if err != nil {
		return nil, fmt.Errorf("find remaining files: %w", err)
	}
	return slices.DeleteFunc(slices.Clone(paths), func(path string) bool { return missing[path] }), nil
}

// statFiles returns the sizes of the files at paths, and the paths that are definitely missing. It stops at the
// first request that fails, and returns what it has found until then.
func statFiles(ctx context.Context, files *store.FS, paths []string) (sizes fileSizes, missing map[string]bool, err error) {
	sizes = fileSizes{}
	missing = map[string]bool{}
	var mu sync.Mutex
	err = parallel.ForEach(ctx, parallel.Requests, paths, func(ctx context.Context, _ int, path string) error {
		o, err := files.WithContext(ctx).Describe(path)
		mu.Lock()
		defer mu.Unlock()
		if err == nil {
			sizes[path] = o.Size
		} else if errors.Is(err, fs.ErrNotExist) {
			missing[path] = true
			return nil
		}
		return err
	})
	return sizes, missing, err
}
