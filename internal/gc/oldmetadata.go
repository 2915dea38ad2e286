package gc

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/parallel"
	"compactor/internal/tableio"
	"compactor/internal/tablename"
)

// duplicateSearchTimeout limits the catalog search after a commit.
const duplicateSearchTimeout = 5 * time.Second

// DeleteOldMetadata implements write.metadata.delete-after-commit.enabled for catalogs where the
// client writes metadata files. A REST catalog does this on the server, and iceberg-go does it only
// in Transaction.Commit, which compactor does not use.
//
// The commit has already succeeded, so a failure is only logged. Orphan removal deletes what remains.
func (o *Ownership) DeleteOldMetadata(ctx context.Context, base *table.Table, committed table.Metadata) {
	if !o.opts.Catalog.IsMetastore() {
		return
	}
	props := committed.Properties()
	if !strings.EqualFold(props[table.MetadataDeleteAfterCommitEnabledKey], "true") || MayDelete(props) != nil {
		return
	}

	ctx, cancel := CleanupContext(ctx)
	defer cancel()

	// An old version of this table can be the current version of a duplicate registration.
	searchCtx, cancelSearch := context.WithTimeout(ctx, duplicateSearchTimeout)
	defer cancelSearch()
	others, err := o.catalogEntries(searchCtx, base, false)
	if err == nil {
		err = rejectDuplicateRegistration(base, others)
	}

	if err == nil {
		err = deleteDroppedVersions(ctx, base, committed)
	}
	if err != nil {
		o.opts.Log.Warn().Err(err).Str("table", tablename.Of(base)).Msg("cannot delete old metadata files after the commit")
	}
}

// deleteDroppedVersions deletes the files that are in the metadata log of base but not of committed.
func deleteDroppedVersions(ctx context.Context, base *table.Table, committed table.Metadata) error {
	files, err := tableio.Open(ctx, base)
	if err != nil {
		return err
	}
	if files.DeletesDisabled() {
		return nil
	}

	logged := map[uint64]bool{}
	for _, location := range history.MetadataLog(committed) {
		logged[versionKey(location)] = true
	}

	// The log is untrusted input: only this table's metadata, in its own directories, is deleted.
	dropped := slices.DeleteFunc(history.MetadataLog(base.Metadata()), func(location string) bool {
		return logged[versionKey(location)] || !metadatafile.IsName(location) || !inMetadataDirectory(base, location)
	})
	return parallel.ForEach(ctx, defaultMetadataReads, dropped, func(_ context.Context, _ int, location string) error {
		doc, err := readTableIdentity(files, location)
		if err != nil || doc == nil || !doc.belongsTo(base) {
			return err
		}
		return files.Remove(location)
	})
}
