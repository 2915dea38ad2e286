package maintenance

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/textfmt"
)

// auditHeads returns ErrIntegrity if a ref that outlives plan has provably lost manifests. Only older
// snapshots still reference their files, so the sweep would delete them.
func auditHeads(ctx context.Context, tbl *table.Table, plan expirationPlan) error {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}

	auditor, expiring := manifest.NewAuditor(reader.Storage, tbl.Metadata()), setOf(plan.ids())
	for name, ref := range tbl.Metadata().Refs() {
		head := tbl.SnapshotByID(ref.SnapshotID)
		if head == nil || expiring[ref.SnapshotID] {
			continue
		}
		manifests, err := reader.List(*head)
		if err != nil {
			return err
		}
		audit, err := auditor.Audit(head, manifests)
		if err != nil {
			return err
		}
		if audit.Corruption != "" {
			return fmt.Errorf("expiration could delete files that %s has lost: the manifest list of snapshot %d %s; run compactor check %s: %w",
				name, audit.CorruptID, audit.Corruption, textfmt.ShellQuote(tableName(tbl)), outcome.ErrIntegrity)
		}
	}
	return nil
}
