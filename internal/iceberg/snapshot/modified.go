package snapshot

import (
	"context"
	"errors"
	"io/fs"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/parallel"
	"compactor/internal/store/tableio"
)

// ModificationTimes returns when files were written according to the object store, by path. It makes one request per file.
//
// A file whose time is unavailable gets the zero time, and so counts as young. That can only delay a rewrite, so it is
// no reason to fail the plan. The only errors are those of ctx and of opening the store.
func ModificationTimes(ctx context.Context, tbl *table.Table, files []*Entry) (map[string]time.Time, error) {
	storage, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}

	// Any error but a missing file is likely to recur for every file, each time after retries, so it ends the requests.
	times := make([]time.Time, len(files))
	_ = parallel.ForEach(ctx, parallel.Requests, files, func(_ context.Context, i int, e *Entry) error {
		switch info, err := storage.Stat(e.Path()); {
		case err == nil:
			times[i] = info.ModTime()
		case !errors.Is(err, fs.ErrNotExist):
			return err
		}
		return nil
	})

	byPath := make(map[string]time.Time, len(files))
	for i, e := range files {
		byPath[e.Path()] = times[i]
	}
	return byPath, context.Cause(ctx)
}
