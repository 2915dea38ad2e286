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

// DeleteOptions configures the deletion of dead files.
type DeleteOptions struct {
	// GracePeriod is how long dead files stay in the trash. Zero deletes them at once.
	GracePeriod time.Duration
	// OverrideDeleteDisabled deletes files even if the catalog sets s3.delete-enabled=false.
	OverrideDeleteDisabled bool
	Budget                 *Budget // limits the number of deletes; nil means no limit
	Memory                 int64   // the step's memory budget in bytes
	// Progress, if not nil, receives the number of deletes that have succeeded or failed so far, and the number that is
	// planned. It must not block.
	Progress func(done, total int)
}

// isForbidden reports whether the catalog has disabled deletes for files, and the operator has not overridden that.
func (o DeleteOptions) isForbidden(files *store.FS) bool {
	return files.DeletesDisabled() && !o.OverrideDeleteDisabled
}

func (o DeleteOptions) reportProgress(done, total int) {
	if o.Progress != nil {
		o.Progress(done, total)
	}
}

// DeleteUncommitted deletes the files at paths, without the trash and wherever they are. The caller must know that
// compactor wrote them and that no commit can reference them. It continues after ctx is canceled, and does not count
// against a Budget.
func DeleteUncommitted(ctx context.Context, tbl *table.Table, paths []string) error {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()

	files, err := tableio.Open(ctx, tbl)
	if err == nil {
		_, err = files.WithoutScope().DeleteFiles(ctx, paths)
	}
	return err
}

// logPlannedDelete writes a file that would be deleted to the debug log. It is used once the report's list is full.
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
