package manifest

import (
	"context"
	"maps"
	"path"
	"slices"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/zeebo/xxh3"
)

// When Iceberg Java expires a snapshot, its incremental cleanup deletes the file of every DELETED
// entry, even if other deletion vectors in that Puffin file are live. A removed vector therefore gets
// a DELETED entry only if the commit leaves no live vector in its file. That entry is also the only
// way for the incremental cleanup to find the file.

// puffinID identifies a Puffin file by its name, because its directory may be spelled in several ways.
// A collision only omits a DELETED entry.
type puffinID uint64

// puffinOf returns the file of a deletion vector. It returns false for other kinds of file.
func puffinOf(df iceberg.DataFile) (puffinID, bool) {
	return puffinID(xxh3.HashString(path.Base(df.FilePath()))), table.IsDeletionVector(Canonical(df))
}

// FindDeadPuffinFiles determines which Puffin files have no live vector once the commit has applied
// changes to the parent's manifests. Call it before [Writer.Remove], which otherwise omits all vectors.
// It reads the delete manifests only if a vector is removed.
func (c *Commit) FindDeadPuffinFiles(ctx context.Context, manifests []iceberg.ManifestFile, changes FileChanges) error {
	left := map[puffinID]int{} // Live vectors after the commit.
	for _, df := range changes.Remove {
		if id, isVector := puffinOf(df); isVector {
			left[id]--
		}
	}
	if len(left) == 0 {
		return nil
	}

	// Add the delete manifests that no earlier attempt has read to c.vectors.
	unread := map[string]iceberg.ManifestFile{}
	for _, m := range manifests {
		if _, known := c.vectors[m.FilePath()]; !known && m.ManifestContent() == iceberg.ManifestContentDeletes {
			unread[m.FilePath()] = m
		}
	}

	reader := c.reader.PathsOnly()
	list := slices.Collect(maps.Values(unread))
	reader.IgnoreCounts = true // A repair may be about to correct them.
	found := make([][]puffinID, len(list))
	err := reader.All(ctx, list, func(i int, e iceberg.ManifestEntry) {
		if id, isVector := puffinOf(e.DataFile()); isVector {
			found[i] = append(found[i], id)
		}
	})
	if err != nil {
		return err
	}
	for i, m := range list {
		c.vectors[m.FilePath()] = found[i]
	}

	countLive := func(id puffinID) {
		if n, affected := left[id]; affected {
			left[id] = n + 1
		}
	}
	for _, m := range manifests {
		for _, id := range c.vectors[m.FilePath()] {
			countLive(id)
		}
	}
	for _, a := range changes.Add {
		if id, isVector := puffinOf(a.File); isVector {
			countLive(id)
		}
	}

	c.deadPuffins = map[puffinID]bool{}
	for id, n := range left {
		c.deadPuffins[id] = n == 0
	}
	return nil
}

// StaysInUse reports whether df is a deletion vector whose Puffin file may have other live vectors.
func (c *Commit) StaysInUse(df iceberg.DataFile) bool {
	id, isVector := puffinOf(df)
	return isVector && !c.deadPuffins[id]
}
