package engine

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"compactor/internal/engine/datafile"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/parquet"
	"compactor/internal/parquet/audit"
	"compactor/internal/parquet/column"
	"compactor/internal/parquet/rowsort"
	"compactor/internal/parquet/schema"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/tablename"
)

// Options configures a Rewriter. The zero value rewrites one group at a time, with no memory limit.
type Options struct {
	// Memory is the limit in bytes for all concurrent groups together, or 0 for no limit. The caller
	// must also set the Go runtime's memory limit, or garbage can grow the heap beyond it.
	Memory int64
	// Reserved is the part of --memory, in bytes, that Memory does not include. Messages add it to the memory that a file needs.
	Reserved int64
	// Parallel is the number of groups rewritten concurrently. Values below 1 mean 1.
	Parallel int
	// Verify extends the checks to what they otherwise do not read: the sources of server-side copies, groups that
	// another process has verified, and all files of a conversion instead of a sample.
	Verify bool
	// Progress, when set, is called after each output row group, and while a sort reads its inputs. Calls come from
	// several goroutines.
	Progress func(Progress)
	// Logger receives the outcome of each group, and other diagnostics. The zero value logs nothing.
	Logger zerolog.Logger
	// TempDir is the directory for sort spills. The default is os.TempDir().
	TempDir string
	// TempSpace limits the disk space for sort spills. The default is no limit.
	TempSpace *rowsort.Space
	// Recompress disables server-side copies. If the table sets a compression level, spliced pages are also compressed
	// again at that level. Without Recompress, a change of that level alone does not affect spliced or copied pages.
	Recompress bool
	// ServerSideCopy selects which row groups of large files the object store copies. The
	// default is splice.CopyAuto.
	ServerSideCopy splice.CopyMode
}

// Progress reports how much of a group has been rewritten.
type Progress struct {
	Group               string
	RowsDone, RowsTotal int64
	BytesDone, Bytes    int64 // input bytes, estimated from rows
}

// Rewriter rewrites file groups and checks the results. Concurrent calls share its memory limit. It is safe for
// concurrent use.
type Rewriter struct {
	opts   Options
	faults Faults
	// memory hands out the bytes of Options.Memory to the groups. It is nil if there is no limit.
	memory *semaphore.Weighted
	// lanes outlives a call, so that the outputs do not depend on how the groups are divided into rounds.
	lanes *trialLanes

	// The groups of one call share the remaining fields, which are set only in that call's copy of the Rewriter.

	cache *groupCache
	// permutations records how sorting moves rows, for rebases. It is nil if the caller calls RewritePart directly.
	permutations *permutationFile
	// unfinished counts the groups that wait or still need a CPU. As it falls, the running groups get more memory and
	// workers. It includes the groups of concurrent RewritePart calls, and never counts those down.
	unfinished *atomic.Int64
}

// New returns a Rewriter.
func New(o Options) *Rewriter {
	o.Parallel = max(1, o.Parallel)
	r := &Rewriter{opts: o, lanes: newTrialLanes(o.Parallel)}
	if o.Memory > 0 {
		r.memory = semaphore.NewWeighted(o.Memory)
	}
	return r
}

// WithFaults returns a copy of r that injects faults. It is for tests.
func (r *Rewriter) WithFaults(faults Faults) *Rewriter {
	faulty := *r
	faulty.faults = faults
	return &faulty
}

// Rewrite reads each group with its deletes applied and writes its outputs. It returns a Result for each group, in the
// same order. The results must pass Check, which includes Verify, before they are committed.
//
// A file that is missing, corrupt or unsupported is left out of its group. A group that fails has its Err set and its
// outputs deleted, and the other groups continue. Rewrite returns an error only if ctx is canceled or two groups share
// a file, and then deletes all outputs. It never changes the table, so it can be retried.
//
// The outputs are created through files. Sorted results can be rebased until files is closed, because closing it
// deletes the temporary file that records how the rows were moved.
func (r *Rewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]Result, error) {
	round := r.forGroups(len(groups))
	round.permutations = newPermutationFile(files, r.opts.TempDir)
	return round.rewrite(ctx, tbl, files, groups, len(groups))
}

// RewritePart is like Rewrite for a caller that divides its groups among concurrent calls, as a distributed compaction
// does. total is the number of groups in all calls together, and this call leaves memory for the others. It does not
// record how sorting moves rows, so position deletes cannot be rebased onto its sorted outputs.
//
// RewritePart also calls Verify, because another process will commit the results. If that fails, it deletes all outputs
// and returns the error.
func (r *Rewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]Result, error) {
	worker := r.forGroups(total)
	worker.lanes = newTrialLanes(r.opts.Parallel) // Concurrent calls have no order.
	results, err := worker.rewrite(ctx, tbl, files, groups, total)
	if err != nil {
		return nil, err
	}
	if err := worker.verifyGroups(ctx, tbl, selectResults(results, isUnverified)); err != nil {
		_, removeErr := r.RemoveOutputs(ctx, tbl, results)
		return nil, errors.Join(err, removeErr)
	}
	return results, nil
}

// rewrite does the work of Rewrite for groups, which are among total groups that share the memory. r must be the copy
// that forGroups has returned for that total.
func (r *Rewriter) rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]Result, error) {
	if err := checkDisjoint(groups); err != nil {
		return nil, err
	}

	worker := *r
	worker.cache = &groupCache{}
	worker.unfinished = &atomic.Int64{}
	worker.unfinished.Store(int64(total))

	results := worker.rewriteGroups(ctx, tbl, files, groups)
	if ctx.Err() == nil {
		return results, nil
	}

	cause := fmt.Errorf("rewrite groups: %w", context.Cause(ctx))
	if _, err := r.RemoveOutputs(ctx, tbl, results); err != nil {
		return nil, errors.Join(cause, err)
	}
	return nil, cause
}

// checkDisjoint returns an error if a file appears more than once in groups, because the outputs would then have its
// rows twice.
func checkDisjoint(groups []planner.Group) error {
	owner := make(map[string]string)
	for _, g := range groups {
		for _, f := range g.Files {
			path := f.Data.FilePath()
			if first, duplicate := owner[path]; duplicate {
				return fmt.Errorf("%w: data file %s is in groups %s and %s", outcome.ErrIntegrity, path, first, g.ID)
			}
			owner[path] = g.ID
		}
	}
	return nil
}

// rewriteGroups rewrites groups concurrently, starting them in order, and returns a Result for each. A group occupies
// one of the Options.Parallel workers only while it needs a CPU: its small inputs are downloaded before, and its
// uploads finish afterward. That rules out parallel.ForEach, which cannot free a worker early.
func (r *Rewriter) rewriteGroups(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) []Result {
	cache := r.newRewriteCache(ctx, tbl, groups)
	defer cache.Stop()
	files = files.WithCache(cache)
	budget := tableio.NewUploadBudget(r.memoryFor(len(groups)) / uploadMemoryDivisor)

	results := make([]Result, len(groups))
	workers := make(chan struct{}, r.opts.Parallel)
	var running sync.WaitGroup
	for i, g := range groups {
		workers <- struct{}{}

		// A small group does not try encodings again. It waits for the choices of an earlier group, and passes on its own.
		trials := r.lanes.join(g)
		running.Go(func() {
			results[i] = Result{Group: g, rewriter: r, files: files, cache: cache, decisions: trials.inherit()}
			releaseWorker := func() {
				trials.bequeath(results[i].decisions)
				results[i].decisions = nil
				r.unfinished.Add(-1)
				<-workers
			}
			newFiles := func() *tableio.Files { return files.Part(budget).InBackground(ctx) }
			r.rewriteGroup(ctx, tbl, newFiles, &results[i], sync.OnceFunc(releaseWorker))
			cache.Release(dataFiles(g)...)
		})
	}
	running.Wait()
	return results
}

// rewriteGroup rewrites res.Group, waits for its uploads and completes res. After a failure, it sets res.Err and deletes
// the outputs. It calls releaseWorker as soon as only uploads remain, so that the next group can start. If the outputs
// have the wrong encryption, it starts over with another result of newFiles.
func (r *Rewriter) rewriteGroup(ctx context.Context, tbl *table.Table, newFiles func() *tableio.Files, res *Result, releaseWorker func()) {
	g := res.Group
	tbl = g.OutputTable(tbl)
	res.countInputs()
	start := time.Now()

	var files *tableio.Files
	var err error
	res.encryption = newInputs(tbl, g.Files)
	for {
		files = newFiles()
		err = r.rewriteUsable(ctx, datafile.Source{Table: tbl, Files: files}, res)

		// Wait for the uploads even after an error. An upload that is still running could fail, or create its file
		// after the cleanup.
		releaseWorker()
		if uploadErr := files.Flush(); uploadErr != nil {
			err = errors.Join(err, uploadErr)
		}

		var mustStartOver bool
		mustStartOver, err = res.reviewEncryption(ctx, tbl, err)
		if !mustStartOver {
			break
		}
		_, err = files.Remove(ctx, tbl, files.Created())
		res.forgetOutputs()
		if err != nil {
			break
		}
	}
	res.Elapsed = time.Since(start)
	res.created = files.Created()

	// Another key or none could expose the rows, so the group stays as it is. A report shows only one reason for a
	// group with skipped files, so that group counts as failed.
	if errors.Is(err, store.ErrKeyDenied) && len(res.Skipped) == 0 {
		err = outcome.Mark(datafile.ErrUnsupported, err)
	}

	if err != nil {
		res.Err = fmt.Errorf("rewrite %s: %w", g.Name(), err)
		if _, removeErr := files.Remove(ctx, tbl, res.created); removeErr != nil {
			res.Err = errors.Join(res.Err, removeErr)
			res.Orphans = files.Created()
		}
		res.forgetOutputs()
	}

	r.logResult(ctx, tbl, *res)
}

// forgetOutputs resets res after its outputs have been deleted.
func (res *Result) forgetOutputs() {
	res.Outputs = nil
	res.RowsOut = 0
	res.BytesOut = 0
}

// rewriteUsable writes the outputs of res.Group, in several attempts if necessary. If an attempt fails because of an
// input or a lack of memory, it deletes the outputs so far and starts over: with more memory, with optional columns if
// the inputs disagree on which are required, or without the files that are unusable. Those files move from res.Group to
// res.Skipped.
func (r *Rewriter) rewriteUsable(ctx context.Context, src datafile.Source, res *Result) (err error) {
	defer parallel.Recover(&err)
	for a := (attempt{}); ; {
		err := r.writeGroup(ctx, src, res, a)
		if !datafile.IsUnusable(err) || ctx.Err() != nil || src.Files.WriteErr() != nil {
			return err
		}
		if _, removeErr := src.Files.Remove(ctx, src.Table, src.Files.Started()); removeErr != nil {
			return errors.Join(err, removeErr)
		}

		// Prefer the remedies that keep all files in the group. Each attempt changes something, so the loop ends.
		rule := ruleOf(err)
		needsMemory := rule == column.RuleMemory || rule == splice.RuleTooManyRuns
		switch {
		case !a.mixesNullability && rule == schema.RuleNullability:
			a.mixesNullability = true
			continue
		case needsMemory && a.leastMemory < r.maxGroupMemory():
			a.leastMemory = min(retryMemoryFactor*max(a.leastMemory, r.groupShare()), r.maxGroupMemory())
			r.opts.Logger.Info().Err(err).Str("group", res.Group.ID).Int64("memory", planner.WithGCHeadroom(a.leastMemory)).
				Msg("group starts again with more memory, so fewer groups run concurrently")
			continue
		case rule == splice.RuleTooManyRuns || (rule == column.RuleMemory && len(affectedBy(err, res.Group.Files)) == 0):
			// No single file is at fault, so skipping one would not help.
			return fmt.Errorf("%w; raise --memory", err)
		}
		if err := r.skipUnusable(ctx, src, res, err); err != nil {
			return err
		}
	}
}

// skipUnusable moves the files that cannot be rewritten from res.Group to res.Skipped, after an attempt has failed with
// cause. Skipped files keep their deletes. It returns nil if another attempt is worthwhile, as Result.skip
// decides. If no file is to blame, it returns cause.
func (r *Rewriter) skipUnusable(ctx context.Context, src datafile.Source, res *Result, cause error) error {
	skipped, err := r.findAffected(ctx, src, res, cause)
	if err != nil {
		return err
	}
	if len(skipped) == 0 {
		return cause
	}

	for i := range skipped {
		skipped[i].Err = r.withNeededMemory(skipped[i].Err)
	}
	return res.skip(skipped)
}

// skip moves files from res.Group to res.Skipped. It returns an error that wraps datafile.ErrUnsupported if the
// remaining files are not worth rewriting.
func (res *Result) skip(skipped []SkippedFile) error {
	var worthwhile bool
	res.Skipped = append(res.Skipped, skipped...)
	if res.encryption != nil {
		isSkipped := pathsOf(skipped)
		res.encryption.Drop(func(path string) bool { return isSkipped[path] })
	}
	res.Group, worthwhile = res.Group.WithFiles(withoutSkipped(res.Group.Files, skipped))
	res.countInputs()

	if !worthwhile && res.hasHiddenDefect {
		_, worthwhile = res.Group.AsRemainder().WithFiles(res.Group.Files)
	}
	if !worthwhile {
		return outcome.Mark(datafile.ErrUnsupported, fmt.Errorf("data file %s: %w", skipped[0].File.FilePath(), skipped[0].Err))
	}
	return nil
}

// findAffected returns the files to leave out of res.Group after an attempt has failed with the error cause. It
// examines all files of the group, so that the next attempt does not fail on another one. It reads only footers if res
// has no skipped files yet, and otherwise decodes every file.
func (r *Rewriter) findAffected(ctx context.Context, src datafile.Source, res *Result, cause error) ([]SkippedFile, error) {
	// After a second failure, reading every file is cheaper than one attempt for each corrupt one.
	var decodeWithin *groupMemory
	if len(res.Skipped) > 0 {
		memory, release, err := r.reserveGroupMemory(ctx, src.Table, res.Group, false, r.maxGroupMemory())
		if err != nil {
			return nil, err
		}
		defer release()
		decodeWithin = &memory
	}

	skipped, err := findUnusable(ctx, src, res.Group.Files, decodeWithin)
	hidden := affectedBy(cause, withoutSkipped(res.Group.Files, skipped))
	isCorrupt := errors.Is(cause, parquet.ErrCorrupt) || errors.Is(cause, parquet.ErrChecksum) || errors.Is(cause, audit.ErrCorrupt)
	if isCorrupt && len(hidden) > 0 {
		res.hasHiddenDefect = true
	}
	return append(skipped, hidden...), err
}

func (r *Rewriter) logResult(ctx context.Context, tbl *table.Table, res Result) {
	event, msg := r.opts.Logger.Debug(), "group rewritten"
	switch {
	case res.Err != nil && ctx.Err() != nil: // The caller reports the cancellation.
		event, msg = r.opts.Logger.Info().Err(res.Err), "group stopped"
	case errors.Is(res.Err, datafile.ErrUnsupported): // The caller reports the files, and knows whether they need attention.
		event, msg = r.opts.Logger.Debug().Err(res.Err), "group skipped"
	case res.Err != nil:
		event, msg = r.opts.Logger.Error().Err(res.Err), "group failed"
	}

	event.Str("table", tablename.String(tbl.Identifier())).Str("group", res.Group.ID).Str("partition", res.Group.Partition).
		Int("files_in", len(res.Group.Files)).Int("files_out", len(res.Outputs)).
		Int64("rows_in", res.RowsIn).Int64("rows_out", res.RowsOut).
		Int64("bytes_in", res.BytesIn).Int64("bytes_out", res.BytesOut).
		Stringer("elapsed", res.Elapsed.Round(time.Millisecond)).Msg(msg)
}

// RemoveOutputs deletes the files that Rewrite created for results, and returns the deleted paths, including any that
// were already missing. It does not delete the files in Result.Deletes. It is idempotent and works even if ctx is
// canceled. It must not be called once a commit may have applied.
func (r *Rewriter) RemoveOutputs(ctx context.Context, tbl *table.Table, results []Result) (removed []string, err error) {
	created := make(map[*tableio.Files][]string)
	for _, res := range results {
		if res.files != nil {
			created[res.files] = append(created[res.files], res.created...)
		}
	}
	for files, paths := range created {
		deleted, removeErr := files.Remove(ctx, tbl, paths)
		removed = append(removed, deleted...)
		err = errors.Join(err, removeErr)
	}
	return removed, err
}
