package engine

import (
	"cmp"
	"context"
	"runtime"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/snapshot"
	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
	"compactor/internal/store/tableio"
)

// The read-ahead cache gets an eighth of the memory of a Rewrite call, and background uploads get a thirty-second.
// Together they use about half of the headroom that groups leave for the garbage collector (see planner.LivePercent).
// They reserve none of Options.Memory, so they cannot block a group that needs all of it.
const (
	cacheMemoryDivisor  = 8
	uploadMemoryDivisor = 32
	// singlePassCacheBytes limits the read-ahead cache if data files are read only once. It is the size per CPU or per
	// concurrent group, whichever are more.
	singlePassCacheBytes = 32 << 20
)

// memoryFor returns the part of Options.Memory that a call of Rewrite or Check with the given number of groups can
// count on: an equal share for each of its groups that run concurrently. It determines the memory for the call's
// read-ahead cache and background uploads.
func (r *Rewriter) memoryFor(groups int) int64 {
	return cmp.Or(r.opts.Memory, defaultGroupMemory) / int64(r.opts.Parallel) * int64(min(groups, r.opts.Parallel))
}

// newRewriteCache returns a cache that downloads the small delete files and data files of groups ahead of their use, in
// the order in which a rewrite reads them. The caller must stop it.
func (r *Rewriter) newRewriteCache(ctx context.Context, tbl *table.Table, groups []planner.Group) *tableio.Cache {
	var sequences [][]tableio.File
	for _, g := range groups {
		sequences = append(sequences, equalityDeleteFiles(g), positionDeleteFiles(g))
		if r.opts.ServerSideCopy != splice.CopyAlways { // Otherwise even small files may need no download.
			sequences = append(sequences, dataFiles(g))
		}
	}

	o := tableio.CacheOptions{Bytes: r.memoryFor(len(groups)) / cacheMemoryDivisor, Readers: min(len(groups), r.opts.Parallel)}
	readsTwice := func(g planner.Group) bool {
		return hasEqualityDeletes(g) || rankSample(g) != nil
	}
	if !slices.ContainsFunc(groups, readsTwice) {
		o.Bytes = min(o.Bytes, int64(max(o.Readers, runtime.GOMAXPROCS(0))+1)*singlePassCacheBytes)
	}
	return tableio.NewCache(ctx, tbl.FS, sequences, o)
}

// newVerifyCache returns a cache that reads ahead the small files that are needed to verify results. It shares nothing
// with the cache of Rewrite, so the outputs are read as they were stored. The caller must stop it.
func (r *Rewriter) newVerifyCache(ctx context.Context, tbl *table.Table, results []*Result) *tableio.Cache {
	var sequences [][]tableio.File
	for _, res := range results {
		if g := res.Group; res.inputs == nil {
			sequences = append(sequences, equalityDeleteFiles(g), positionDeleteFiles(g), dataFiles(g))
		}
		sequences = append(sequences, outputFiles(*res))
	}
	o := tableio.CacheOptions{Bytes: r.memoryFor(len(results)) / cacheMemoryDivisor, Readers: min(len(results), r.opts.Parallel)}
	return tableio.NewCache(ctx, tbl.FS, sequences, o)
}

// newCheckCache returns a cache that reads ahead the small files that Check needs for results that are verified. It
// reuses the delete files that Rewrite has cached, and empties Rewrite's cache. The caller must stop the cache.
func (r *Rewriter) newCheckCache(ctx context.Context, tbl *table.Table, results []*Result) *tableio.Cache {
	o := tableio.CacheOptions{Bytes: r.memoryFor(len(results)) / cacheMemoryDivisor, Readers: min(len(results), r.opts.Parallel)}
	var sequences [][]tableio.File
	for _, res := range results {
		o.Previous = cmp.Or(o.Previous, res.cache)
		if g := res.Group; !res.isCounted && hasEqualityDeletes(g) {
			sequences = append(sequences, equalityDeleteFiles(g), positionDeleteFiles(g), dataFiles(g))
		} else { // Deletion vectors are counted without reading them.
			sequences = append(sequences, entryFiles(positionDeletes(g.Files)))
		}
	}
	return tableio.NewCache(ctx, tbl.FS, sequences, o)
}

func dataFiles(g planner.Group) (files []tableio.File) {
	for _, f := range g.Files {
		files = append(files, f.Data)
	}
	return files
}

func outputFiles(res Result) (files []tableio.File) {
	for _, df := range res.Outputs {
		files = append(files, df)
	}
	return files
}

func equalityDeleteFiles(g planner.Group) []tableio.File {
	return entryFiles(snapshot.EqualityDeletes(g.Files))
}

// positionDeleteFiles returns the deletion vectors and then the position delete files of g, which is the order in which
// readDeletedRows reads them.
func positionDeleteFiles(g planner.Group) (files []tableio.File) {
	for _, f := range g.Files {
		if v := f.Applied.Vector; v != nil {
			files = append(files, v.File)
		}
	}
	return append(files, entryFiles(positionDeletes(g.Files))...)
}

func entryFiles(entries []*snapshot.Entry) (files []tableio.File) {
	for _, e := range entries {
		files = append(files, e.File)
	}
	return files
}
