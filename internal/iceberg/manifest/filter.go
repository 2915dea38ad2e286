package manifest

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/apache/iceberg-go"
)

// filterResult is the result of rewriting manifests without the files that a commit removes.
type filterResult struct {
	sources []iceberg.ManifestFile // of one partition spec and content type
	files   []File
	removed []iceberg.ManifestEntry
}

// Length returns the bytes that the rewrite holds in memory: those read and those written.
func (r *filterResult) Length() (n int64) {
	for _, m := range r.sources {
		n += 2 * m.Length()
	}
	return n
}

// filter rewrites the manifests that are malformed or contain a file to remove. It returns the
// resulting manifests and the removed entries. Manifests with a cached result are not read again.
func (r *Replacement) filter(ctx context.Context, c *Commit, manifests []iceberg.ManifestFile, remove []iceberg.DataFile) (kept []File, removed []iceberg.ManifestEntry, err error) {
	toRemove := make(map[string]bool, len(remove))
	for _, df := range remove {
		toRemove[fileKey(df)] = true
	}

	// Discard the cached results that removed a file which this attempt keeps, or that copied entries from a manifest
	// which has left the snapshot.
	listed := pathSet(manifests)
	isKept := func(e iceberg.ManifestEntry) bool { return !toRemove[fileKey(e.DataFile())] }
	isGone := func(m iceberg.ManifestFile) bool { return !listed[m.FilePath()] }
	maps.DeleteFunc(r.filtered, func(_ string, p *filterResult) bool {
		return p != nil && (slices.ContainsFunc(p.sources, isGone) || slices.ContainsFunc(p.removed, isKept))
	})

	uncached := slices.DeleteFunc(slices.Clone(manifests), func(m iceberg.ManifestFile) bool {
		_, known := r.filtered[m.FilePath()]
		return known || HasNoLiveEntries(m)
	})

	malformed, err := FindMalformed(ctx, c.tbl, uncached)
	if err != nil {
		return nil, nil, err
	}
	_, removed = r.collect(c, manifests)
	holders, err := c.reader.locate(ctx, uncached, withoutEntries(remove, removed))
	if err != nil {
		return nil, nil, err
	}
	addedAgain, err := c.reader.locateAddedAgain(ctx, uncached, remove, toRemove)
	if err != nil {
		return nil, nil, err
	}
	maps.Copy(holders, addedAgain) // Their extra entries make the caller reject the commit.

	results := c.packManifests(slices.DeleteFunc(slices.Clone(uncached), func(m iceberg.ManifestFile) bool {
		return !holders[m.FilePath()] && malformed[m.FilePath()] == ""
	}))
	err = ForEach(ctx, results, func(ctx context.Context, _ int, p *filterResult) error { return c.rewrite(ctx, p, toRemove) })
	if err != nil {
		return nil, nil, err
	}

	for _, m := range uncached {
		r.filtered[m.FilePath()] = nil
	}
	for _, p := range results {
		for _, m := range p.sources {
			r.filtered[m.FilePath()] = p
		}
	}
	kept, removed = r.collect(c, manifests)
	return kept, removed, nil
}

// collect combines the cached results. Manifests without live entries have none and are dropped.
func (r *Replacement) collect(c *Commit, manifests []iceberg.ManifestFile) (kept []File, removed []iceberg.ManifestEntry) {
	for _, m := range manifests {
		switch p, known := r.filtered[m.FilePath()]; {
		case known && p == nil:
			kept = append(kept, NewFile(m))
		case known && p.sources[0].FilePath() == m.FilePath():
			kept = append(kept, c.Adopt(p.files)...)
			removed = append(removed, p.removed...)
		}
	}
	return kept, removed
}

// withoutEntries returns the files that remain after taking away one for each entry.
func withoutEntries(files []iceberg.DataFile, entries []iceberg.ManifestEntry) (out []iceberg.DataFile) {
	found := make(map[string]int, len(entries))
	for _, e := range entries {
		found[fileKey(e.DataFile())]++
	}
	for _, df := range files {
		if key := fileKey(df); found[key] > 0 {
			found[key]--
		} else {
			out = append(out, df)
		}
	}
	return out
}

func pathSet(manifests []iceberg.ManifestFile) map[string]bool {
	paths := make(map[string]bool, len(manifests))
	for _, m := range manifests {
		paths[m.FilePath()] = true
	}
	return paths
}

const (
	// minManifestsToMerge is Iceberg's default for commit.manifest.min-count-to-merge.
	minManifestsToMerge = 100
	// Merged manifests stay small, because their sources are read one after another, and because the
	// next commit may have to rewrite them for a single file.
	maxMergedSources = 16
	maxMergedBytes   = 1 << 20
)

// packManifests decides which of the manifests to rewrite share an output. Streaming writers leave
// thousands of small manifests that each span many partitions. If each had its own output, every
// round of a compaction would read and write all of them again.
func (c *Commit) packManifests(manifests []iceberg.ManifestFile) (out []*filterResult) {
	listedOnce := len(pathSet(manifests)) == len(manifests) // Results are cached by path.
	merge := len(manifests) >= minManifestsToMerge && listedOnce && c.meta.Properties().GetBool("commit.manifest-merge.enabled", true)

	var last *filterResult
	var size int64
	for _, m := range manifests {
		fits := last != nil && len(last.sources) < maxMergedSources && size+m.Length() <= maxMergedBytes
		if !merge || !fits || kindOf(m) != kindOf(last.sources[0]) {
			last = &filterResult{}
			size = 0
			out = append(out, last)
		}
		last.sources = append(last.sources, m)
		size += m.Length()
	}
	return out
}

// rewrite copies the live entries of p's sources, except for the files in toRemove, and records the
// new manifests and the omitted entries in p.
func (c *Commit) rewrite(ctx context.Context, p *filterResult, toRemove map[string]bool) error {
	kind := kindOf(p.sources[0])
	w, err := c.Writer(int(kind.spec), kind.content, maxManifestBytes)
	if err != nil {
		return err
	}

	w.Separate(c.smallBytes, p.sources)
	reader := c.reader
	reader.AllFields = true
	for _, m := range p.sources {
		for e, err := range reader.Entries(ctx, m) {
			if err == nil && toRemove[fileKey(e.DataFile())] {
				p.removed = append(p.removed, e)
				continue
			}
			if err == nil {
				err = w.Keep(e)
			}
			if err != nil {
				_, closeErr := w.Close()
				return errors.Join(fmt.Errorf("rewrite manifest %s: %w", m.FilePath(), err), closeErr)
			}
		}
	}
	p.files, err = w.Close()
	return err
}
