package commit

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/check"
	"compactor/internal/iceberg/filter"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/snapshot"
	"compactor/internal/outcome"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// CheckMetadata returns ErrBroken if package check finds an error in the manifests of the current snapshot of tbl,
// other than a wrong partition summary. Compaction, the manifest rewrite, statistics and expiration call it before they
// change a table. A rewrite could turn such an error into wrong rows under valid metadata, and an expiration would
// remove the snapshots that the recovery needs.
//
// Two arguments exclude manifests from the check. where is the step's row filter, or "": data manifests that cannot
// match it are not read. checked lists manifests that an earlier run has checked and that the step does not depend on,
// and may be nil.
func (c *Committer) CheckMetadata(ctx context.Context, tbl *table.Table, where string, checked *snapshot.Cold) error {
	head := tbl.CurrentSnapshot()
	if head == nil {
		return nil
	}
	var selection *filter.Evaluator
	if where != "" {
		condition, err := filter.Parse(where, tbl.Schema(), c.started)
		if err == nil {
			selection, err = filter.NewEvaluator(tbl.Metadata(), condition)
		}
		if err != nil {
			return fmt.Errorf("where %q: %w", where, err)
		}
	}

	skips := func(m iceberg.ManifestFile) bool {
		return checked.Contains(m) || (selection != nil && !manifest.HasDeletes(m) && !selection.AdmitsManifest(m))
	}
	return c.checkHead(ctx, check.NewMetadataChecker(tbl), head, skips)
}

// CheckBranches is like CheckMetadata for all manifests of several branches, which are views of the same version of a table.
func (c *Committer) CheckBranches(ctx context.Context, branches []*table.Table) error {
	if len(branches) == 0 {
		return nil
	}
	checker := check.NewMetadataChecker(branches[0])
	for _, branch := range branches {
		if head := branch.CurrentSnapshot(); head != nil {
			if err := c.checkHead(ctx, checker, head, nil); err != nil {
				return err
			}
		}
	}
	return nil
}

func (c *Committer) checkHead(ctx context.Context, checker check.MetadataChecker, head *table.Snapshot, skips func(iceberg.ManifestFile) bool) error {
	// The step's plan may hold the other half of the memory.
	findings, err := checker.Check(ctx, head, skips, c.cfg.Memory/2)
	if err != nil {
		return fmt.Errorf("check the metadata of %s: %w", c.Name(), err)
	}

	// Partition summaries are derived from the entries, so rewriting a manifest corrects them.
	findings = slices.DeleteFunc(findings, func(f check.Finding) bool { return f.Kind == check.WrongSummary })
	if len(findings) == 0 {
		return nil
	}

	// The findings prove nothing if the snapshot has expired during the check.
	if latest, err := c.ReloadMain(ctx); err != nil || latest.SnapshotByID(head.SnapshotID) == nil {
		return err // The files of an expired snapshot may be missing.
	}
	f := findings[0]
	return fmt.Errorf("%s %s: %s; nothing was committed; run %s: %w", f.FileType, f.File, f.Message, c.Command("check"), outcome.ErrBroken)
}

// checkServedSchema returns ErrSkipped if the schema that a catalog server returns has other field IDs than the table's
// metadata file. A rewrite would treat the stored columns as dropped and lose their values, and its verification would
// not notice. AWS Glue's REST endpoint is reported to renumber nested fields (duckdb/duckdb-iceberg#1403).
//
// Some servers keep no metadata file that clients can read. The server's response is then the only definition of the
// table, and the check passes.
func checkServedSchema(ctx context.Context, tbl *table.Table) error {
	files, err := tableio.Open(ctx, tbl)
	if err != nil || tbl.MetadataLocation() == "" {
		return err
	}
	stored, err := metadatafile.ReadSchema(files, tbl.MetadataLocation())
	if err != nil && !store.MayBeAbsent(err) && !store.IsUnsigned(err) {
		return err
	}
	if stored == nil {
		return nil
	}
	names, err := iceberg.IndexNameByID(stored)
	if err != nil {
		return fmt.Errorf("read the schema in %s: %w", tbl.MetadataLocation(), err)
	}

	served := tbl.Schema()
	for _, id := range slices.Sorted(maps.Keys(names)) {
		if name, _ := served.FindColumnName(id); !strings.EqualFold(name, names[id]) { // Glue lowercases names.
			return fmt.Errorf("column %s has field ID %d in %s, but not in the schema that the catalog returns, so a rewrite would lose its values; "+
				"configure the catalog that backs the server, such as catalog.type glue, instead of its REST endpoint: %w", names[id], id, tbl.MetadataLocation(), outcome.ErrSkipped)
		}
	}
	return nil
}
