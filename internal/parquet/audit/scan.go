package audit

import (
	"context"
	"slices"
)

// scan decodes each chunk that hasher or check needs, once. Either may be nil.
func (f *File) scan(ctx context.Context, hasher *rowHasher, check *fileCheck) error {
	return f.forEachRowGroup(ctx, func(ctx context.Context, f *File, group int) error {
		rows, release, err := hasher.forRowGroup(f, group)
		if err != nil {
			return err
		}
		defer release()

		if check != nil {
			return check.checkRowGroup(ctx, f, group, rows)
		}
		return f.hashRowGroup(ctx, group, rows, RowGroup{})
	})
}

// hashRowGroup passes the pages of a row group to hasher, except for those that a rewrite claims to be unchanged.
func (f *File) hashRowGroup(ctx context.Context, group int, hasher *rowHasher, claims RowGroup) error {
	g := &f.footer.RowGroups[group]
	var skips func(*page) int
	if hasher.entry.Unchanged != nil && claims.IsMoved != nil {
		skips = func(p *page) int { return hasher.recordMoved(p, claims) }
	}
	if hasher.entry.Unchanged != nil && claims.CopiedFrom != "" {
		hasher.recordCopied(f, g, claims.CopiedFrom)
	}

	leaves := slices.DeleteFunc(slices.Clone(f.leaves), func(leaf *node) bool { return !hasher.needs(leaf) })
	return hasher.scanChunks(ctx, f, group, leaves, func(leaf *node) error {
		return f.forEachPage(ctx, g, leaf, skips, func(p *page) { hasher.addPage(leaf, p) })
	})
}

// scanChunks calls visit for each of leaves, which must pass the pages of that chunk to h. It also hashes the fields
// that have no single chunk, and emits the hashes of the rows. If h is nil, it only calls visit.
func (h *rowHasher) scanChunks(ctx context.Context, f *File, group int, leaves []*node, visit func(*node) error) error {
	g := &f.footer.RowGroups[group]
	if h == nil {
		return f.forEachChunk(g, leaves, visit)
	}

	var tasks []func() error
	if h.window == nil {
		tasks = append(tasks, func() error { return f.forEachChunk(g, leaves, visit) })
	} else {
		for _, leaf := range leaves {
			tasks = append(tasks, func() error { return visit(leaf) })
		}
	}
	for _, c := range h.absent {
		tasks = append(tasks, func() error {
			for range g.Rows {
				c.makeRoom(1)
				c.addNull(0, 0)
			}
			return nil
		})
	}
	for _, c := range h.variants {
		tasks = append(tasks, func() error { return c.stored.annotate(f.hashVariants(ctx, g, c)) })
	}

	if h.window != nil {
		return h.runInWindows(group, g.Rows, tasks)
	}
	for _, task := range tasks {
		if err := task(); err != nil {
			return err
		}
	}
	return h.emitRows(group, 0, int(g.Rows))
}

// forEachChunk calls visit for each of leaves. It reads the small chunks that are not in memory together.
func (f *File) forEachChunk(g *rowGroup, leaves []*node, visit func(*node) error) error {
	for _, run := range g.prefetchRuns(leaves) {
		if err := f.prefetchChunks(g, run); err != nil {
			return err
		}
		for _, leaf := range run {
			if err := visit(leaf); err != nil {
				return err
			}
		}
	}
	return nil
}

// loadVariants keeps the chunks of the variants that hasher needs in memory, because they are decoded once for their
// metadata and once for their hashes. Their memory is released with hasher.
func (f *File) loadVariants(g *rowGroup, hasher *rowHasher) error {
	if hasher == nil {
		return nil
	}
	for _, c := range hasher.variants {
		err := f.forEachChunk(g, f.leaves[c.stored.leaf:][:c.stored.leaves], func(leaf *node) error {
			m := &g.Columns[leaf.leaf].Meta
			if !f.contains(m.start(), m.Size) {
				return nil // Decoding reports it.
			}
			release, err := f.opts.ReserveChunk.reserve(m.Size)
			if err != nil {
				return err
			}
			hasher.releases = append(hasher.releases, release)
			data, err := f.read(m.start(), m.Size)
			f.loaded = append(slices.Clip(f.loaded), Extent{m.start(), data})
			return err
		})
		if err != nil {
			return c.stored.annotate(err)
		}
	}
	return nil
}
