package gc_test

import (
	"context"
	"fmt"
	"iter"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"compactor/internal/gc"
	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/testing/steptest"
	"compactor/pkg/maintenance"
)

// The minimum age protects files that a writer has not committed yet.
func TestOrphans_KeepsInFlightFiles(t *testing.T) {
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateWithFiles(2)
	f.AgeAllFiles()
	var uncommitted []string
	for i := range 4 {
		uncommitted = append(uncommitted, f.WriteOrphan(tbl.Location(), fmt.Sprintf("data/in-flight-%d.parquet", i), time.Hour))
	}
	before := f.AllFiles()

	for _, age := range []time.Duration{time.Nanosecond, time.Hour, 23 * time.Hour} {
		rep, err := f.Apply(maintenance.OrphanOptions{OlderThan: age})
		require.ErrorIs(t, err, outcome.ErrSkipped)
		require.Contains(t, rep.Reason, "24h")
		f.RequireDeleted(before)
	}

	rep, err := f.Apply(maintenance.OrphanOptions{OlderThan: 72 * time.Hour})
	require.NoError(t, err)
	require.Equal(t, outcome.NothingToDo, rep.Status)
	require.Equal(t, 4, rep.Orphans.Kept.TooRecent)
	f.RequireDeleted(before)

	_, err = f.Apply(maintenance.OrphanOptions{RiskInFlight: true, OlderThan: 30 * time.Minute})
	require.NoError(t, err)
	f.RequireDeleted(before, uncommitted...)
}

// listEditingBackend applies change to every object that List returns.
type listEditingBackend struct {
	store.Backend
	change func(*store.Object)
}

func (b listEditingBackend) List(ctx context.Context, prefix, namePrefix string) iter.Seq2[store.Object, error] {
	return func(yield func(store.Object, error) bool) {
		for o, err := range b.Backend.List(ctx, prefix, namePrefix) {
			if err == nil {
				b.change(&o)
			}
			if !yield(o, err) {
				return
			}
		}
	}
}

// A file's age is the difference between two timestamps from the object store's clock. The file is
// kept if either timestamp is missing.
func TestOrphans_AgeUsesStoreClock(t *testing.T) {
	for name, c := range map[string]struct {
		change func(*store.Object)
		kept   result.OrphansKept
	}{
		"no modification time":                {func(o *store.Object) { o.ModTime = time.Time{} }, result.OrphansKept{UnknownAge: 1}},
		"no listing time":                     {func(o *store.Object) { o.ListedAt = time.Time{} }, result.OrphansKept{UnknownAge: 1}},
		"a clock nine and a half days behind": {func(o *store.Object) { o.ListedAt = o.ListedAt.Add(-228 * time.Hour) }, result.OrphansKept{TooRecent: 1}},
		"written in the future":               {func(o *store.Object) { o.ModTime = o.ListedAt.Add(time.Hour) }, result.OrphansKept{TooRecent: 1}},
	} {
		t.Run(name, func(t *testing.T) {
			f := steptest.New(t, steptest.Options{Wrap: func(b store.Backend) store.Backend { return listEditingBackend{b, c.change} }})
			tbl := f.CreateWithFiles(2)
			f.WriteOrphan(tbl.Location(), "data/stray.parquet", steptest.TenDays)
			before := f.AllFiles()

			rep, err := f.Apply(maintenance.OrphanOptions{})
			require.NoError(t, err)
			require.Equal(t, c.kept, rep.Orphans.Kept)
			f.RequireDeleted(before)
		})
	}
}

// The cutoff holds however long the run takes, although the age that was derived from it does not.
func TestOrphans_KeepsFilesAndUploadsAfterCutoff(t *testing.T) {
	t.Parallel()
	f := steptest.New(t, steptest.Options{})
	tbl := f.CreateTable(f.Ident)
	files, err := tableio.Open(t.Context(), tbl)
	require.NoError(t, err)
	upload, err := files.CreateWriter(tbl.Location() + "/data/upload.parquet")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, upload.Abort()) })
	f.AgeAllFiles()
	f.WriteOrphan(tbl.Location(), "data/newer.parquet", steptest.TenDays)
	older := f.WriteOrphan(tbl.Location(), "data/older.parquet", 3*steptest.TenDays)
	before := f.AllFiles()

	_, err = f.Apply(steptest.Tuned(maintenance.OrphanOptions{}, func(o *gc.OrphanOptions) { o.Cutoff = time.Now().Add(-2 * steptest.TenDays) }))
	require.NoError(t, err)
	f.RequireDeleted(before, older)
}
