package repair

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"

	"compactor/internal/check"
	"compactor/internal/commit"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/result"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tablepath"
)

// maxRestorePasses is how many times, at most, a repair searches for missing files and restores them. A restored file
// can reveal more missing files, on three levels: a manifest list, its manifests, and their data and delete files.
const maxRestorePasses = 3

// survey reloads the table, and checks all of its snapshots for missing and unreadable files. It decodes no data. The
// report tells a repair which files to restore and which snapshots to expire.
func survey(ctx context.Context, committer *commit.Committer, o Options) (check.Report, error) {
	tbl, err := committer.ReloadMain(ctx)
	if err != nil {
		return check.Report{}, err
	}
	checkOptions := o.checkOptions(committer.ReloadMain)
	checkOptions.AllSnapshots = true
	checkOptions.OnlyFiles = true
	checkOptions.ReadData = 0
	checked, err := check.Table(ctx, tbl, checkOptions)
	if err != nil {
		return checked, fmt.Errorf("check the snapshots of %s: %w", committer.Name(), err)
	}
	return checked, nil
}

// restoreAll restores every missing file, of any snapshot, that has an exact copy in a trash or among the versions of
// an S3 object. It returns one fix per file, and a report on the files that are still missing or unreadable. With
// Drops.IgnoreVersions, it restores nothing.
//
// A dry run restores nothing and returns the fixes that it would make. They are incomplete if manifests are missing,
// because the files that those list are unknown.
func restoreAll(ctx context.Context, committer *commit.Committer, files *store.FS, o Options) (fixes []result.Problem, _ check.Report, _ error) {
	for pass := 1; ; pass++ {
		surveyed, err := survey(ctx, committer, o)
		if err != nil || pass > maxRestorePasses {
			return fixes, surveyed, err
		}

		missing := slices.DeleteFunc(slices.Clone(surveyed.Findings), func(f check.Finding) bool { return !f.IsRestorable() })
		for _, f := range missing {
			fix := newProblem(f, f.Copy.Action())
			fix.Version = nil
			fixes = append(fixes, fix)
		}
		if len(missing) == 0 || o.DryRun {
			return fixes, surveyed, nil
		}

		if err := recordImports(ctx, files, committer.Name(), missing); err != nil {
			return nil, surveyed, err
		}
		if err := restore(ctx, missing); err != nil {
			return nil, surveyed, err
		}
	}
}

// RestoreMetadata restores the current metadata file of a table that does not load. lost is the finding about that file
// from check.Unloadable. If the file has no exact copy, the error wraps ErrBroken and tells the operator what to do.
func RestoreMetadata(ctx context.Context, lost check.Finding, dryRun bool) (result.Step, error) {
	switch {
	case !lost.IsRestorable():
		return result.Step{}, outcome.Mark(outcome.ErrBroken, fmt.Errorf("metadata file %s: %s; %s", lost.File, lost.Message, lost.Fix))
	case dryRun:
		return result.Step{Step: result.StepRestore, Status: outcome.Planned, Reason: "would restore the metadata file " + lost.File}, nil
	}
	if err := restore(ctx, []check.Finding{lost}); err != nil {
		return result.Step{}, err
	}
	return result.Step{Step: result.StepRestore, Status: outcome.Done, Reason: "restored the metadata file " + lost.File}, nil
}

// restore restores each file in missing from its copy in a trash or among the versions of an S3 object. IsRestorable
// must be true for all of the findings. A file that is already back is not an error. The claim is not needed, because
// the table already references the files.
func restore(ctx context.Context, missing []check.Finding) error {
	return parallel.ForEach(ctx, parallel.Requests, missing, func(ctx context.Context, _ int, f check.Finding) error {
		if err := f.Copy.Trash.Restore(ctx, f.Copy.File); err != nil && !errors.Is(err, fs.ErrExist) {
			return fmt.Errorf("restore %s: %w; restore it yourself, or proceed without it by using --ignore-versions", f.File, err)
		}
		return nil
	})
}

// recordImports keeps another table's orphan removal from removing files again once they are restored. This concerns
// the files in missing that the table called name has imported from another table's directory, and that are now in that
// other table's trash. recordImports lists them in the other table's record of imported files, which its orphan removal
// honors. Call it before restoring them.
func recordImports(ctx context.Context, files *store.FS, name string, missing []check.Finding) error {
	byOwner := map[string][]string{}
	for _, f := range missing {
		if location := f.Copy.Trash.Location(); f.Copy.IsImported {
			byOwner[location] = append(byOwner[location], f.File)
		}
	}

	for location, paths := range byOwner {
		var recorded map[string]string
		record := records.Open(files.WithScope(location), location, records.Imported)
		err := record.Read(ctx, &recorded)

		users := map[string]string{}
		maps.Copy(users, recorded)
		for _, path := range paths {
			users[tablepath.Canonical(path)] = name
		}
		if err == nil {
			err = record.Write(ctx, users)
		}
		if err != nil {
			return fmt.Errorf("protect the imported files from orphan removal in %s: %w", location, err)
		}
	}
	return nil
}
