package engine

import (
	"context"
	"errors"
	"fmt"
	"math"
	"strings"
	"sync"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"
	"golang.org/x/sync/semaphore"

	"compactor/internal/engine/datafile"
	"compactor/internal/outcome"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
)

// Options configures a Rewriter. The zero value rewrites one group at a time, with no memory limit.
type Options struct {
	// Memory is the limit in bytes for all concurrent groups together, or 0 for no limit. The caller
	// must also set the Go runtime's memory limit, or garbage can grow the heap beyond it.
	Memory int64
	// Parallel is the number of groups rewritten concurrently. Values below 1 mean 1.
	Parallel int
	// Verify makes Check compare the values of every group. Rewrite then skips files that
	// cannot be decoded.
	Verify bool
	// Progress, when set, is called after every batch, from several goroutines.
	Progress func(Progress)
	// Logger receives one line per group. The zero value logs nothing.
	Logger zerolog.Logger
	// TempDir is the directory for sort spills and converted timestamp columns. The default is
	// os.TempDir().
	TempDir string
	// Recompress makes the splice engine recompress pages whose codec differs from the table's, or
	// all pages if the table sets a compression level. The general engine always recompresses.
	Recompress bool
	// ServerSideCopy selects which row groups of large files the splice engine has the object store
	// copy. The default is splice.CopyAuto.
	ServerSideCopy splice.CopyMode
	// Engine is EngineAuto (the default) or EngineGeneral.
	Engine string
}

// Progress reports how much of a group has been rewritten.
type Progress struct {
	Group               string
	RowsDone, RowsTotal int64
	BytesDone, Bytes    int64 // input bytes, estimated from rows
}

// Rewriter rewrites groups. It is safe for concurrent use.
type Rewriter struct {
	opts   Options
	faults Faults
	memory *semaphore.Weighted

	// The groups of one call share these, because creating them costs more than a tiny group does.
	// They are set only in the copy of the Rewriter that the call makes.
	writerTables *datafile.WriterTables
	codecs       *sharedCodecs
	permutations *permutationFile
}

// New returns a Rewriter.
func New(o Options) *Rewriter {
	o.Parallel = max(1, o.Parallel)
	r := &Rewriter{opts: o}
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

// Rewrite reads each group with its deletes applied and writes its outputs. Results come in the
// order of groups.
//
// A group that fails has its Err set and its outputs deleted, and the other groups continue. Rewrite
// returns an error only if ctx is canceled or two groups share a file, and then deletes all outputs.
// It never changes the table, so it can be retried.
//
// The outputs are created through files. Sorted results can be rebased until files is closed.
func (r *Rewriter) Rewrite(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group) ([]Result, error) {
	round := *r
	round.permutations = newPermutationFile(files, r.opts.TempDir)
	return round.RewritePart(ctx, tbl, files, groups, len(groups))
}

// RewritePart is like Rewrite for a caller that divides total groups among concurrent calls. It
// leaves memory for the other calls. It does not record how sorting moves rows, so position deletes
// cannot be rebased onto its sorted outputs.
func (r *Rewriter) RewritePart(ctx context.Context, tbl *table.Table, files *tableio.Files, groups []planner.Group, total int) ([]Result, error) {
	if err := checkDisjoint(groups); err != nil {
		return nil, err
	}

	// With fewer groups than workers, each group gets more memory.
	worker := *r
	worker.opts.Parallel = max(1, min(r.opts.Parallel, total))
	worker.writerTables, worker.codecs = &datafile.WriterTables{}, &sharedCodecs{}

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

// checkDisjoint returns an error if a file appears more than once in groups.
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

// rewriteGroups starts the groups in order. A group occupies a worker only while it needs a CPU:
// its small inputs are downloaded before, and its uploads finish afterward. parallel.ForEach cannot free
// a worker early.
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
		running.Go(func() {
			res := r.rewriteGroup(ctx, tbl, files.Part(budget).InBackground(ctx), g, func() { <-workers })
			if res.Err != nil || !r.rereads(g) { // Check will not read the data files.
				cache.Release(dataFiles(g)...)
				res.footers = nil
			}
			res.files, res.cache = files, cache
			results[i] = res
		})
	}
	running.Wait()
	return results
}

// rewriteGroup rewrites a single group and cleans up after a failure. It calls releaseWorker once
// only uploads remain.
func (r *Rewriter) rewriteGroup(ctx context.Context, tbl *table.Table, files *tableio.Files, g planner.Group, releaseWorker func()) Result {
	tbl = g.OutputTable(tbl)
	res := Result{Group: g}
	res.countInputs()
	start := time.Now()

	done, err := r.trySplice(ctx, tbl, files, &res)
	if !done && err == nil {
		err = r.rewriteGeneral(ctx, tbl, files, &res)
		if err != nil && res.Engine.Reason == string(ruleCorrupt) && !strings.Contains(err.Error(), res.Engine.Detail) {
			err = fmt.Errorf("%w (%s)", err, res.Engine.Detail) // The splice engine names the column.
		}
	}

	// An upload that is still running could fail, or create its file after the cleanup.
	releaseWorker()
	if uploadErr := files.Flush(); uploadErr != nil {
		err = errors.Join(err, uploadErr)
	}
	res.Elapsed = time.Since(start)
	res.created = files.Created()

	if err != nil {
		res.Err = fmt.Errorf("rewrite %s: %w", g.Name(), err)
		if _, removeErr := files.Remove(ctx, tbl, res.created); removeErr != nil {
			res.Err = errors.Join(res.Err, removeErr)
			res.Orphans = files.Created()
		}
		res.Outputs, res.RowsOut, res.BytesOut = nil, 0, 0
	}

	r.logResult(ctx, tbl, res)
	return res
}

// trySplice splices the group if possible. Otherwise it deletes any partial output and records the
// reason, so that the general engine can start over.
func (r *Rewriter) trySplice(ctx context.Context, tbl *table.Table, files *tableio.Files, res *Result) (done bool, err error) {
	res.Engine = Engine{Name: EngineGeneral}
	if r.opts.Engine == EngineGeneral {
		return false, nil
	}

	err = r.checkSpliceable(tbl, res.Group)
	if err == nil && r.rereads(res.Group) { // Check will decode the files.
		err = r.inspectForSplice(ctx, datafile.Source{Table: tbl, Files: files}, res)
	}
	if err == nil {
		err = r.spliceGroup(ctx, tbl, files, res)
	}
	if err == nil {
		if err = checkSplicedSizes(tbl, res); err == nil {
			return true, nil
		}
	}

	fallback := fallbackReason(err)
	if fallback == nil || ctx.Err() != nil || files.WriteErr() != nil {
		return false, err
	}
	res.Engine = Engine{Name: EngineGeneral, Reason: string(fallback.Rule), Detail: fallback.Detail}
	return false, resetOutputs(ctx, tbl, files, res)
}

// rewriteGeneral rewrites the group with the general engine.
func (r *Rewriter) rewriteGeneral(ctx context.Context, tbl *table.Table, files *tableio.Files, res *Result) error {
	if res.dropped != nil { // trySplice already inspected the files.
		return r.writeGroup(ctx, tbl, files, res)
	}

	src := datafile.Source{Table: tbl, Files: files}
	inspection, err := datafile.Inspect(ctx, src, res.Group.Files, r.reserveInspectionMemory)
	if err != nil {
		return err
	}
	if res.footers = inspection.Footers; len(inspection.Skipped) > 0 {
		// Skipped files keep their deletes. Continue only if the planner would have selected the
		// remaining files on their own.
		res.Skipped = inspection.SkipReasons()
		var worthwhile bool
		if res.Group, worthwhile = res.Group.WithFiles(inspection.Files); !worthwhile {
			return inspection.Skipped[0].Err()
		}
		res.countInputs()
	}

	if err := r.findDroppedRows(ctx, src, res); err != nil {
		return err
	}
	return r.writeGroup(ctx, tbl, files, res)
}

// writeGroup writes the outputs of res.Group and records them in res.
func (r *Rewriter) writeGroup(ctx context.Context, tbl *table.Table, files *tableio.Files, res *Result) error {
	var plainFloats bool
	err := r.withReservedMemory(ctx, planner.Estimate(tbl, res.Group, res.footers.Memory(tbl)).WithoutKeys(), func(budget planner.Budget) error {
		run := generalRun{rewriter: r, tbl: tbl, group: res.Group, footers: res.footers, files: files, budget: budget}
		first := run
		err := first.write(ctx, res)
		plainFloats = first.plainFloats
		if !errors.Is(err, errMixedNaNs) || ctx.Err() != nil {
			return err
		}

		if err := resetOutputs(ctx, tbl, files, res); err != nil {
			return err
		}
		run.plainFloats = true
		return run.write(ctx, res)
	})
	if err != nil || missizedBytes(tbl, res) == 0 {
		return err
	}

	return r.resize(ctx, generalRun{rewriter: r, tbl: tbl, group: res.Group, files: files, plainFloats: plainFloats}, res)
}

// withReservedMemory runs work while holding its part of the memory budget.
func (r *Rewriter) withReservedMemory(ctx context.Context, need planner.Memory, work func(planner.Budget) error) error {
	if r.memory == nil {
		return work(need.Allocate(0))
	}
	if need.Minimum() > r.opts.Memory {
		return fmt.Errorf("needs %d bytes of memory, but the limit is %d; raise --memory", need.Minimum(), r.opts.Memory)
	}

	budget := need.Allocate(r.opts.Memory / int64(r.opts.Parallel))
	reserved := min(budget.Total, r.opts.Memory)
	if err := r.memory.Acquire(ctx, reserved); err != nil {
		return fmt.Errorf("wait for memory: %w", err)
	}
	defer r.memory.Release(reserved)

	return work(budget)
}

// reserveInspectionMemory reserves one group's memory budget. It is needed only to inspect a file with an
// unusually large dictionary.
func (r *Rewriter) reserveInspectionMemory(ctx context.Context) (datafile.Reservation, error) {
	if r.memory == nil {
		return datafile.Reservation{Bytes: math.MaxInt64, Release: func() {}}, nil
	}
	bytes := max(1, r.opts.Memory/int64(r.opts.Parallel))
	if err := r.memory.Acquire(ctx, bytes); err != nil {
		return datafile.Reservation{}, fmt.Errorf("wait for memory: %w", err)
	}

	advice := "raise --memory"
	if r.opts.Parallel > 1 {
		advice += " or lower --max-concurrent-file-group-rewrites"
	}
	return datafile.Reservation{Bytes: bytes * planner.LivePercent / 100, Advice: advice, Release: func() { r.memory.Release(bytes) }}, nil
}

func (r *Rewriter) logResult(ctx context.Context, tbl *table.Table, res Result) {
	event, msg := r.opts.Logger.Debug(), "group rewritten"
	switch {
	case res.Err != nil && ctx.Err() != nil: // The caller reports the cancellation.
		event, msg = r.opts.Logger.Info().Err(res.Err), "group stopped"
	case res.Err != nil:
		event, msg = r.opts.Logger.Error().Err(res.Err), "group failed"
	}

	event.Str("table", tablename.String(tbl.Identifier())).Str("group", res.Group.ID).Str("partition", res.Group.Partition).
		Int("files_in", len(res.Group.Files)).Int("files_out", len(res.Outputs)).
		Int64("rows_in", res.RowsIn).Int64("rows_out", res.RowsOut).
		Int64("bytes_in", res.BytesIn).Int64("bytes_out", res.BytesOut).
		Str("engine", res.Engine.Name).Str("engine_reason", res.Engine.Reason).
		Stringer("elapsed", res.Elapsed.Round(time.Millisecond)).Msg(msg)
}

// RemoveOutputs deletes every file created for results and returns the deleted paths, including any
// that were already missing. It is idempotent and works even if ctx is canceled. It must not be
// called once a commit may have applied.
func (r *Rewriter) RemoveOutputs(ctx context.Context, tbl *table.Table, results []Result) (removed []string, err error) {
	created := make(map[*tableio.Files][]string)
	for _, res := range results {
		if res.files != nil {
			created[res.files] = append(created[res.files], res.created...)
		}
	}
	for files, paths := range created {
		deleted, removeErr := files.Remove(ctx, tbl, paths)
		removed, err = append(removed, deleted...), errors.Join(err, removeErr)
	}
	return removed, err
}

// reportProgress reports how many rows of a group are done.
func (r *Rewriter) reportProgress(g planner.Group, done, total int64) {
	if r.opts.Progress == nil {
		return
	}
	r.opts.Progress(Progress{
		Group: g.ID, RowsDone: done, RowsTotal: total,
		BytesDone: int64(float64(g.Bytes) * planner.Ratio(done, total)), Bytes: g.Bytes,
	})
}
