package tableplan

import (
	"context"
	"errors"
	"io/fs"
	"maps"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parallel"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// planWithAges plans s, and plans it again if the groups depend on the ages of files that only the object store knows.
func planWithAges(ctx context.Context, tbl *table.Table, r planner.Request, s *snapshot.Snapshot) (*planner.Plan, error) {
	p, err := planInObservedOrder(ctx, tbl, r, s)
	if err != nil {
		return nil, err
	}
	undated := p.Undated()
	if len(undated) == 0 {
		return p, nil
	}

	r = p.Request // It has the observed orders.
	known := r.Modified
	if r.Modified, err = modificationTimes(ctx, tbl, undated); err != nil {
		return nil, err
	}
	maps.Copy(r.Modified, known)
	return planInObservedOrder(ctx, tbl, r, s)
}

// modificationTimes returns when files were written according to the object store, by path. It makes one request per file.
//
// A file whose time is unavailable gets the zero time, and so counts as young. That can only postpone a rewrite, so it is
// no reason to fail the plan. The only errors are those of ctx and of opening the store.
func modificationTimes(ctx context.Context, tbl *table.Table, files []*snapshot.Entry) (map[string]time.Time, error) {
	storage, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}

	// Any error but a missing file is likely to recur for every file, each time after retries, so it ends the requests.
	times := make([]time.Time, len(files))
	_ = parallel.ForEach(ctx, parallel.Requests, files, func(_ context.Context, i int, e *snapshot.Entry) error {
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
