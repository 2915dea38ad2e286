package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"slices"

	"compactor/internal/check"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/trash"
)

// maxRestorePasses allows for a manifest list, its manifests and their files.
const maxRestorePasses = 3

// restorable returns the missing files that can be put back exactly as the table describes them, and the other findings.
func (p *planner) restorable() (missing, others []check.Finding) {
	for _, f := range p.findings {
		if _, ok := p.versions.copies[f.File]; ok && f.Kind == check.Missing && !p.opts.IgnoreVersions {
			missing = append(missing, f)
		} else {
			others = append(others, f)
		}
	}
	return missing, others
}

// isExactCopy reports whether restoring a file returns the table to a state that it had.
//
// A restored Flink job can commit files again that were compacted and deleted. Restoring those would duplicate
// their rows, so a file from Flink qualifies only if it is known to have been removed after its commit.
func isExactCopy(f check.Finding, c trash.File) bool {
	isFromFlink := f.AddedBy != nil && f.AddedBy.IsFlink()
	mayBeRepeated := isFromFlink && !c.TrashedAt.After(*f.AddedBy.At)
	return f.Kind == check.Missing && !mayBeRepeated && (f.RecordedSize == 0 || f.RecordedSize == c.Bytes)
}

// restoreFiles puts back missing files from the trash or from their previous versions, and returns the fixes. A dry run
// only returns them. The claim is not needed, because the table already references the files.
func (p *planner) restoreFiles(ctx context.Context, missing []check.Finding, dryRun bool) ([]result.Problem, error) {
	fixes := make([]result.Problem, len(missing))
	err := parallel.ForEach(ctx, parallel.Requests, missing, func(ctx context.Context, i int, f check.Finding) error {
		file, action := p.versions.copies[f.File], "restore its previous version"
		if file.Run != "" {
			action = "restore it from the trash"
		}
		fixes[i] = p.newProblem(f, action)
		fixes[i].Version = nil
		if dryRun {
			return nil
		}

		if err := p.versions.trash.Restore(ctx, file); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("restore %s: %w; restore it yourself, or proceed without it by using --ignore-versions", f.File, err)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	return fixes, nil
}

// hidesFiles reports whether one of the missing files lists other files.
func hidesFiles(missing []check.Finding) bool {
	return slices.ContainsFunc(missing, func(f check.Finding) bool { return f.FileType == check.Manifest || f.FileType == check.ManifestList })
}
