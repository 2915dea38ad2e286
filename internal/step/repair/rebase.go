package repair

import (
	"fmt"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"

	"compactor/internal/iceberg/manifest"
)

// attempt is the work of Stage for one commit attempt.
type attempt struct {
	commit    *manifest.Commit            // nil if there is no snapshot
	manifests map[string][]manifest.File  // by manifestKey
	vectors   map[string]iceberg.DataFile // by mergeKey
}

// Unused returns the files of earlier attempts that the staged plan does not reference.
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

// manifestKey covers the inputs of rewriteManifest that can differ between attempts: the values that
// entries inherit, and the removals. Corrections depend only on the findings.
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

// mergeKey identifies a group of deletion vectors.
func mergeKey(group []*entry) string {
	var key strings.Builder
	for _, e := range group {
		fmt.Fprintln(&key, e.target, idOf(e.file))
	}
	return key.String()
}
