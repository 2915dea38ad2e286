// Package restore is the step that lists a table's trash and copies files back from it. It commits
// nothing, deletes nothing and needs no claim.
package restore

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"hash/maphash"
	"io/fs"
	"maps"
	"slices"
	"unique"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/commit"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/trash"
)

// batchSize is how many files of the trash's listing are collected before they are restored. It bounds the memory for
// the listing.
const batchSize = 4000

// Options configures Run.
type Options struct {
	// Run selects the files that the run with this name moved to the trash. Without Run and AllRuns, the trash is only
	// listed.
	Run string
	// AllRuns selects the files of every run. If several runs trashed the same path, the newest copy is restored.
	AllRuns bool
	// Locations are directories to which files may be restored, in addition to the table's own.
	Locations []string
	// DryRun only checks that the selected files can be restored, and copies nothing.
	DryRun bool
}

// Run copies the files that o selects from the table's trash back to their original paths. If o sets neither Run nor
// AllRuns, it only lists the trash. A file that cannot be restored does not stop the others; the error then wraps
// ErrPartial. If the files belong to expired snapshots, the result says how to get those back.
func Run(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (result.Step, error) {
	r, err := newRestoration(ctx, cfg, tbl, o)
	if err == nil {
		err = r.run(ctx)
	}
	if err == nil {
		if err := r.adviseUndo(ctx, tbl); err != nil {
			r.committer.Result.Notes = append(r.committer.Result.Notes, "cannot tell whether the files belong to expired snapshots: "+err.Error())
		}
		if history.CanUndoLastRun(branchview.Main(tbl).Metadata()) {
			r.rep.UndoTTL = r.committer.Command("ttl --undo")
		}
		err = r.conclude()
	}
	return r.committer.End(ctx, err)
}

// newRestoration begins the step. After an error, the result can only be used to end it.
func newRestoration(ctx context.Context, cfg commit.Config, tbl *table.Table, o Options) (*restoration, error) {
	committer := commit.Begin(cfg, result.StepRestore, branchview.Main(tbl))
	committer.Result.Restore = &result.Restore{Runs: []result.TrashRun{}}
	files, err := tableio.Open(ctx, tableio.WithLocations(tbl, o.Locations))
	return &restoration{
		committer: committer, files: files, trash: trash.New(files, tbl), opts: o, rep: committer.Result.Restore,
		runs: map[string]result.TrashRun{}, expirations: expirations{},
	}, err
}

// restoration holds the state of one call of Run or RunLate.
type restoration struct {
	committer *commit.Committer
	files     *store.FS
	trash     *trash.Trash
	opts      Options
	rep       *result.Restore
	// runs has the counts of each run that moved a selected file to the trash, by the run's name. It includes a run
	// whose files are all back at their paths already.
	runs map[string]result.TrashRun
	// hasOtherRuns reports whether the trash has other runs than the one that Options.Run selects.
	hasOtherRuns bool
	expirations  expirations
}

func (r *restoration) isListing() bool { return r.opts.Run == "" && !r.opts.AllRuns }
func (r *restoration) writes() bool    { return !r.isListing() && !r.opts.DryRun }

// run lists the trash, and restores the files that the options select, up to batchSize at a time.
func (r *restoration) run(ctx context.Context) error {
	isSelected := r.selection(ctx)
	batch := map[string]trash.File{} // by path, so that a file is not restored twice concurrently
	for f, err := range r.trash.Files(ctx) {
		if err != nil {
			r.fail("trash", err)
			continue
		}
		if !isSelected(f) {
			r.hasOtherRuns = r.opts.Run != ""
			continue
		}

		if _, isRepeated := batch[f.Path]; isRepeated || len(batch) == batchSize {
			if err := r.restore(ctx, batch); err != nil {
				return err
			}
			clear(batch)
		}
		batch[f.Path] = f
	}
	return cmp.Or(r.restore(ctx, batch), context.Cause(ctx))
}

// selection returns a function that reports whether the options select a file of the trash. Without Run and AllRuns,
// which only lists the trash, all files are selected. With AllRuns, several runs may have trashed the same path, and
// only the newest copy is selected. Finding that copy takes an additional listing of the trash.
func (r *restoration) selection(ctx context.Context) func(trash.File) bool {
	if !r.opts.AllRuns {
		return func(f trash.File) bool { return r.opts.Run == "" || f.Run == r.opts.Run }
	}

	seed := maphash.MakeSeed()
	newest := map[uint64]unique.Handle[string]{}
	isNewest := func(f trash.File) bool {
		run, found := newest[maphash.String(seed, f.Path)]
		return !found || f.Run >= run.Value()
	}
	for f, err := range r.trash.Files(ctx) {
		if err == nil && isNewest(f) { // The second listing reports the errors.
			newest[maphash.String(seed, f.Path)] = unique.Make(f.Run)
		}
	}
	return isNewest
}

// restore restores the files of batch, which is keyed by original path, and adds the results to the report. A dry run
// only checks that they can be restored. A listing does not even look at their original paths, which would take requests
// for each file. A failure of one file is reported, not returned.
func (r *restoration) restore(ctx context.Context, batch map[string]trash.File) error {
	action := r.trash.Restore
	if r.isListing() {
		action = func(_ context.Context, f trash.File) error { return r.trash.CheckPaths(f) }
	} else if r.opts.DryRun {
		action = r.trash.CheckRestorable
	}
	paths := slices.Sorted(maps.Keys(batch))
	errs := make([]error, len(paths))
	err := parallel.ForEach(ctx, parallel.Requests, paths, func(ctx context.Context, i int, path string) error {
		errs[i] = action(ctx, batch[path])
		return context.Cause(ctx)
	})
	if err != nil {
		return fmt.Errorf("restore files: %w", err)
	}

	for i, path := range paths {
		f := batch[path]
		run := r.runs[f.Run]
		run.Run = f.Run
		run.TrashedAt = f.TrashedAt
		run.Due = f.Due
		switch {
		case errors.Is(errs[i], fs.ErrExist):
			r.rep.InPlace++
		case errs[i] != nil:
			r.fail(path, errs[i])
		default:
			run.Files++
			run.Bytes += f.Bytes
			if !r.writes() && len(r.rep.Files) < result.MaxPaths {
				r.rep.Files = append(r.rep.Files, path)
			}
		}
		r.runs[f.Run] = run
		if isBack := errs[i] == nil || errors.Is(errs[i], fs.ErrExist); isBack && !r.isListing() {
			r.expirations.add(f)
		}
	}
	return nil
}

// fail records a failure in the report. subject is the path of a file, or "trash" if the listing failed.
func (r *restoration) fail(subject string, err error) {
	r.rep.Failed++
	r.committer.Result.AddFailedFile(subject, err)
}

// conclude adds the totals to the report and sets the step's status. It returns ErrPartial if anything failed, and
// ErrUsage if the trash has no files of the run that the options name.
func (r *restoration) conclude() error {
	committer, rep := r.committer, r.rep
	if r.opts.Run != "" && len(r.runs) == 0 && rep.Failed == 0 {
		return outcome.Usagef("the trash has no run %q; list its runs with %s", r.opts.Run, committer.Command("restore"))
	}
	for _, name := range slices.Sorted(maps.Keys(r.runs)) {
		run := r.runs[name]
		if run.Files > 0 {
			rep.Runs = append(rep.Runs, run)
		}
		if !r.isListing() {
			rep.Restored += run.Files
			rep.Bytes += run.Bytes
		}
	}

	status, code := outcome.Done, result.Restored
	switch {
	case r.isListing():
		status = outcome.NothingToDo
		code = result.TrashListed
	case rep.Restored == 0:
		status = outcome.NothingToDo
	case r.opts.DryRun:
		status = outcome.Planned
		code = result.RestorePlanned
	}
	if rep.Failed > 0 {
		return committer.ConcludeWithError(code, outcome.ErrPartial)
	}
	return committer.Conclude(status, code)
}
