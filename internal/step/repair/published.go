package repair

import (
	"context"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/store/tableio"
)

// maxVersionsSearched is the number of metadata files that publishedBranches reads at most. It is the default length of the
// metadata log.
const maxVersionsSearched = 100

// publishedBranches returns the branches that a rollback of the branch of tbl takes along, because their next publish
// would undo it. These are the history.RollbackFollowers for which an earlier metadata file shows a publish. Without such
// a file, a branch counts as a backup and keeps its rows.
func publishedBranches(ctx context.Context, tbl *table.Table) (published []string, _ error) {
	meta := tbl.Metadata()
	candidates := history.RollbackFollowers(meta)
	if branchview.Name(tbl) != table.MainBranch || len(candidates) == 0 {
		return nil, nil
	}
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}

	onMain := map[int64]bool{}
	for s := range history.Ancestry(meta, meta.CurrentSnapshot()) {
		onMain[s.SnapshotID] = true
	}
	versions := slices.Collect(meta.PreviousFiles())
	for _, version := range slices.Backward(versions[max(0, len(versions)-maxVersionsSearched):]) {
		storage := &tableio.Watched{IO: files}
		earlier, err := metadatafile.Load(storage, version.MetadataFile)
		if storage.Err != nil && !store.MayBeAbsent(storage.Err) {
			return nil, err
		}
		if err != nil { // A missing or corrupt file must not prevent a recovery.
			continue
		}

		for _, name := range candidates {
			if !slices.Contains(published, name) && history.WasAhead(earlier, name, onMain) {
				published = append(published, name)
			}
		}
		if len(published) == len(candidates) {
			break
		}
		if head := earlier.CurrentSnapshot(); head != nil { // It may have expired since.
			onMain[head.SnapshotID] = true
		}
	}
	return published, nil
}
