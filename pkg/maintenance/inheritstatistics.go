package maintenance

import (
	"context"
	"errors"
	"net/http"
	"path"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/branchview"
)

// summaryStaleStatistics is the snapshot summary key that names an inherited Puffin file which was
// computed for different rows or a different schema. Query planners can still use the file, but the
// statistics step must not treat it as current.
const summaryStaleStatistics = "compactor.stale-statistics"

// commitWithStatistics commits a request and, if it adds a snapshot, attaches the table's existing
// statistics to that snapshot in the same commit.
//
// Spark only uses the statistics of the snapshot that it scans. Trino uses those of the nearest
// ancestor, but only until that ancestor expires. Partition statistics count files, so they are not
// inherited.
func (s *step) commitWithStatistics(ctx context.Context, state *commitState, req commitRequest) (commitResult, error) {
	updates, err := s.updatesWithStatistics(ctx, req)
	if err != nil {
		return commitResult{notApplied: true}, err
	}
	if updates == nil {
		return s.commitWithBackoff(ctx, state, req)
	}

	extended := req
	extended.staged.Updates = updates
	res, err := s.commitWithBackoff(ctx, state, extended)
	rejected := res.notApplied && res.current == nil && isUpdateRejected(err)
	if !rejected {
		return res, err
	}

	// The first request provably did not apply, so a second request is safe.
	s.Log.Warn().Err(err).Str("table", tableName(req.base)).Msg("the catalog rejected a commit that keeps table statistics; retrying without them")
	s.statisticsRejected = true
	state.report.Attempts++

	return s.commitWithBackoff(ctx, state, req)
}

// isUpdateRejected reports whether err is how a catalog responds to an update that it does not
// support, or that requires a permission of its own.
func isUpdateRejected(err error) bool {
	response, ok := errors.AsType[*catalog.CommitError](err)

	return isUnsupportedUpdate(err) || ok && response.Status == http.StatusForbidden
}

// updatesWithStatistics returns the request's updates followed by a set-statistics update for its
// new snapshot. It returns nil if there is nothing to attach.
func (s *step) updatesWithStatistics(ctx context.Context, req commitRequest) ([]table.Update, error) {
	add := slices.IndexFunc(req.staged.Updates, func(u table.Update) bool { return u.Action() == table.UpdateAddSnapshot })
	meta, parent := req.base.Metadata(), currentHead(req.base)
	if add < 0 || s.statisticsRejected || nearestStatistics(meta, parent) == nil {
		return nil, nil
	}

	// Another engine can replace statistics, or expire them and delete their file, without moving
	// main. No commit requirement detects that, so use the latest metadata if it is available.
	if latest, err := s.reload(ctx); err == nil {
		meta = latest.Metadata()
	}
	file := nearestStatistics(meta, parent)
	if file == nil {
		return nil, nil
	}

	var added struct {
		Snapshot *table.Snapshot `json:"snapshot"`
	}
	updates := slices.Clone(req.staged.Updates)
	if err := decodeAsJSON(updates[add], &added); err != nil {
		return nil, err
	}
	if !statisticsAreCurrent(meta, *file, added.Snapshot) {
		added.Snapshot.Summary.Properties[summaryStaleStatistics] = path.Base(file.StatisticsPath)
		updates[add] = table.NewAddSnapshotUpdate(added.Snapshot)
	}

	// The blobs keep the ID of the snapshot that they were computed from.
	file.SnapshotID = added.Snapshot.SnapshotID
	file.BlobMetadata = append([]table.BlobMetadata{}, file.BlobMetadata...)
	for i, blob := range file.BlobMetadata {
		if blob.Properties == nil { // iceberg-go would send null, which Iceberg Java cannot parse.
			file.BlobMetadata[i].Properties = map[string]string{}
		}
	}

	return append(updates, table.NewSetStatisticsUpdate(*file)), nil
}

// nearestStatistics returns the statistics of a snapshot or of its nearest ancestor that has any.
func nearestStatistics(meta table.Metadata, id *int64) *table.StatisticsFile {
	bySnapshot := map[int64]*table.StatisticsFile{}
	for file := range meta.Statistics() {
		bySnapshot[file.SnapshotID] = &file
	}
	if len(bySnapshot) == 0 || id == nil {
		return nil
	}

	for s := range branchview.Ancestry(meta, meta.SnapshotByID(*id)) {
		if file := bySnapshot[s.SnapshotID]; file != nil {
			return file
		}
	}
	return nil
}

// statisticsAreCurrent reports whether an ancestor's statistics were computed for the rows and the
// schema of snap.
func statisticsAreCurrent(meta table.Metadata, file table.StatisticsFile, snap *table.Snapshot) bool {
	for ancestor, rowsAdded := range rowPreservingAncestry(meta, snap) {
		if !rowsAdded && ancestor.SnapshotID == file.SnapshotID {
			sameSchema := ancestor.SchemaID != nil && snap.SchemaID != nil && *ancestor.SchemaID == *snap.SchemaID

			return sameSchema && !hasStaleStatistics(ancestor, file)
		}
	}

	return false
}

// hasStaleStatistics reports whether snap inherited file although the file does not describe it.
func hasStaleStatistics(snap *table.Snapshot, file table.StatisticsFile) bool {
	return snap.Summary != nil && snap.Summary.Properties[summaryStaleStatistics] == path.Base(file.StatisticsPath)
}
