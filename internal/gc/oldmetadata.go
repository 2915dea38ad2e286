package gc

import (
	"context"
	"slices"
	"strings"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/parallel"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// duplicateSearchTimeout limits how long DeleteOldMetadata searches the catalog for a second registration of the table.
const duplicateSearchTimeout = 5 * time.Second

// DeleteOldMetadata deletes the metadata files that a commit has pushed out of the metadata log, if the table sets
// write.metadata.delete-after-commit.enabled. base is the table before the commit, and committed is its metadata
// afterward.
//
// It is meant for catalogs where the client writes metadata files. A REST catalog does this on the server, and
// iceberg-go does it only in Transaction.Commit, which compactor does not use.
//
// It deletes nothing if the table or the catalog forbids deletes, or if another catalog entry may use the files. It
// keeps a file that someone else needs. Files that remain, also after an error, are left to orphan removal.
func DeleteOldMetadata(ctx context.Context, owner *ownership.Checker, base *table.Table, committed table.Metadata) error {
	props := committed.Properties()
	if !strings.EqualFold(props[table.MetadataDeleteAfterCommitEnabledKey], "true") || ownership.MayDelete(props) != nil {
		return nil
	}

	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()

	files, err := tableio.Open(ctx, base)
	if err != nil {
		return err
	}
	if files.DeletesDisabled() {
		return nil
	}

	logged := map[uint64]bool{}
	for _, location := range history.MetadataLog(committed) {
		logged[ownership.VersionKey(location)] = true
	}

	// The log is untrusted input: only this table's metadata, in its own directories, is deleted.
	dropped := slices.DeleteFunc(history.MetadataLog(base.Metadata()), func(location string) bool {
		return logged[ownership.VersionKey(location)] || !metadatafile.IsName(location) || !tablepath.InMetadataDir(base, location) ||
			files.CheckScope(location) != nil
	})
	if len(dropped) == 0 {
		return nil
	}

	// Tables can share a directory, and a forged log could name another table's file. Only the file's contents show
	// whose it is.
	isOwn := make([]bool, len(dropped))
	err = parallel.ForEach(ctx, defaultMetadataReads, dropped, func(_ context.Context, i int, location string) error {
		doc, err := metadatafile.ReadHeader(files, location)
		isOwn[i] = doc != nil && doc.BelongsTo(base)
		return err
	})
	if err != nil {
		return err
	}
	var own []string
	for i, location := range dropped {
		if isOwn[i] {
			own = append(own, location)
		}
	}

	// An old version of this table can be the current version of a second registration.
	others, err := findOtherUsers(ctx, owner, base, ownership.Request{}, false)
	if err != nil {
		return err
	}
	searchCtx, cancelSearch := context.WithTimeout(ctx, duplicateSearchTimeout)
	defer cancelSearch()
	_, err = others.searchCatalog(searchCtx)
	if searchCtx.Err() != nil || others.doubt() != "" {
		return nil // The trouble is another table's.
	}
	if err != nil {
		return err
	}
	return failureOf(others.delete(ctx, own))
}
