package repair

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
)

// attempt records the files that one commit attempt has written, so that the next attempt can reuse them after a
// conflict.
type attempt struct {
	commit *manifest.Commit // nil if the attempt adds no snapshot
	// manifests has the rewritten manifests. The key, from plan.manifestKey, identifies the input manifest and the
	// changes to it.
	manifests map[string][]manifest.File
	// vectors has the merged deletion vectors. The key, from mergeKey, identifies the vectors that were merged.
	vectors map[string]iceberg.DataFile
}

// Unused returns the files of failed commit attempts that can be deleted after the commit. Those are the paths in
// earlier, except for the manifests and deletion vectors that the final attempt has reused.
func (p *plan) Unused(earlier []string) []string {
	used := map[string]bool{}
	for _, files := range p.current.manifests {
		for _, f := range files {
			used[f.Path] = true
		}
	}
	for _, df := range p.current.vectors {
		used[df.FilePath()] = true
	}
	return slices.DeleteFunc(slices.Clone(earlier), func(path string) bool { return used[path] })
}

// manifestKey returns a cache key for the result of rewriting p.head.manifests[index]. If the previous commit attempt
// had the same key, its rewritten manifests can be reused. vectors has the merged deletion vectors, by the entry that
// each replaces.
//
// The key covers everything that can differ between attempts: the values that entries inherit from the manifest list,
// and what the plan does with each entry. Corrections are omitted, because they depend only on the findings.
func (p *plan) manifestKey(index int, vectors map[place]iceberg.DataFile) string {
	var key strings.Builder
	m := manifest.NewFile(p.head.manifests[index])
	fmt.Fprintln(&key, m.Path, m.SnapshotID, m.Sequence, p.tbl.Metadata().Version())
	if m.FirstRowID != nil {
		fmt.Fprintln(&key, *m.FirstRowID)
	}

	for _, e := range p.planner.scans[m.Path].entries {
		at := place{index, e.place.position}
		fmt.Fprintln(&key, at.position, p.head.entries[at].removal, p.head.entries[at].sequence, p.current.commit.StaysInUse(e.file))
		if vector := vectors[at]; vector != nil {
			fmt.Fprintln(&key, vector.FilePath())
		}
	}
	return key.String()
}

// mergeKey returns a cache key for the union of a group of deletion vectors, so that a later commit attempt can reuse
// the vector that an earlier attempt wrote.
func mergeKey(group []*entry) string {
	var key strings.Builder
	for _, e := range group {
		fmt.Fprintln(&key, e.target, idOf(e.file))
	}
	return key.String()
}
