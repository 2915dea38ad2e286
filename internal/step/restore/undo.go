package restore

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/result"
	"compactor/internal/textfmt"
)

// adviseUndo reports the expirations whose files were restored, and the commands that put their snapshots back in the
// table. It only reads.
func (r *restoration) adviseUndo(ctx context.Context, tbl *table.Table) error {
	found, err := r.expirations.search(ctx, r.files, tbl)
	if err != nil || len(found) == 0 {
		return err
	}

	// Failed commits leave manifest lists too, so orphans count only if a metadata file has their snapshots.
	orphanRuns, err := r.trash.OrphanRuns(ctx)
	if err != nil {
		return err
	}
	oldest := ""
	for _, e := range found {
		if oldest == "" {
			oldest = e.metadataFile
		}
		if e.metadataFile != "" || !slices.Contains(orphanRuns, e.run) {
			r.rep.Expirations = append(r.rep.Expirations, result.Expiration{Run: e.run, Snapshots: e.snapshots, MetadataFile: e.metadataFile})
		}
	}
	if oldest == "" {
		return nil
	}

	// Undoing an expiration also undoes the later ones, so choose the oldest that can be undone.
	versions, err := reversibleVersions(ctx, r.files, tbl, oldest)
	for _, e := range found {
		if i := slices.Index(versions, e.metadataFile); i > 0 {
			r.rep.Undo = r.planUndo(e.metadataFile, versions[:i])
			break
		}
	}
	return err
}

// planUndo returns the steps that make target the table's current metadata file. later has the files that succeed it,
// newest first.
func (r *restoration) planUndo(target string, later []string) *result.Undo {
	committer := r.committer
	cfg := committer.Config()
	undo := &result.Undo{MetadataFile: target, Warning: catalog.RepointCaveat(cfg.Catalog)}

	// The snapshots need the files of the later expirations too, and an interrupted cleanup spans several runs.
	if r.opts.DryRun || r.hasOtherRuns {
		command := committer.Command("restore") + " --all-runs"
		for _, location := range r.opts.Locations {
			command += textfmt.Flag("location", location)
		}
		undo.Commands = append(undo.Commands, command)
	}

	// Go back one version at a time. repair rejects a version with two successors, because they look like commits through
	// another catalog. The commands therefore also stop if a writer commits before they run.
	for i, previous := range slices.Concat(later[1:], []string{target}) {
		undo.Commands = append(undo.Commands,
			committer.Command("repair")+textfmt.Flag("repoint-to", previous),
			ownership.DiscardCommand(cfg.Commands, committer.Name(), later[i]))
	}
	return undo
}
