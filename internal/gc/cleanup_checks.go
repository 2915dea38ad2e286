package gc

import (
	"context"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"slices"
	"sync"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/outcome"
	"compactor/internal/parallel"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
	"compactor/internal/textfmt"
)

// ConfirmOutputsExist returns ErrIntegrity if a live file is missing or truncated, and the commit that
// added it replaced rows of an expiring snapshot. Their files may be the only copy of its rows.
//
// It sends one request per such file, so its cost follows the amount of history that expires.
func ConfirmOutputsExist(ctx context.Context, tbl *table.Table, expiring []table.Snapshot) error {
	expires := history.IDSet(history.IDs(expiring))
	meta := tbl.Metadata()
	replacing := history.NewCommits(meta).Complete(slices.Concat(expiring, meta.Snapshots()), func(s *table.Snapshot) bool {
		return s.ParentSnapshotID != nil && expires[*s.ParentSnapshotID] && history.MayReplaceRows(s)
	})
	if len(replacing) == 0 {
		return nil
	}

	// Only heads count, so that history can expire again once a repair has dropped the file.
	heads := history.Without(refHeads(tbl), history.IDs(expiring))

	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return err
	}

	// Collect the recorded sizes of the live files that the replacing snapshots added.
	var mu sync.Mutex
	sizes := map[string]int64{}
	err = visitEntries(ctx, manifest.Reader{Storage: files}, heads, func(e iceberg.ManifestEntry) {
		if replacing[e.SnapshotID()] {
			mu.Lock()
			defer mu.Unlock()
			sizes[e.DataFile().FilePath()] = e.DataFile().FileSizeBytes()
		}
	})
	if err != nil {
		return fmt.Errorf("find the files that replaced those of expiring snapshots: %w", err)
	}

	return parallel.ForEach(ctx, parallel.Requests, slices.Sorted(maps.Keys(sizes)), func(_ context.Context, _ int, path string) error {
		var problem string
		switch size, err := files.Size(path); {
		case errors.Is(err, fs.ErrNotExist):
			problem = "missing"
		case err != nil:
			return fmt.Errorf("confirm that a live file exists before deleting the files that it replaced: %w", err)
		case size < sizes[path]:
			problem = "truncated"
		default:
			return nil
		}
		return fmt.Errorf("the live file %s is %s, and expiration would delete the files that it replaced, which may hold the only copy of its rows; "+
			"run compactor check %s: %w", path, problem, textfmt.ShellQuote(tablename.Of(tbl)), outcome.ErrIntegrity)
	})
}

// AuditHeads returns ErrIntegrity if a ref that outlives the expiring snapshots has provably lost manifests. Only older
// snapshots still reference their files, so the sweep would delete them.
func AuditHeads(ctx context.Context, tbl *table.Table, snapshots []table.Snapshot) error {
	reader, err := manifest.NewReader(ctx, tbl)
	if err != nil {
		return err
	}

	auditor := manifest.NewAuditor(reader.Storage, tbl.Metadata())
	expiring := history.IDSet(history.IDs(snapshots))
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
				name, audit.CorruptID, audit.Corruption, textfmt.ShellQuote(tablename.Of(tbl)), outcome.ErrIntegrity)
		}
	}
	return nil
}
