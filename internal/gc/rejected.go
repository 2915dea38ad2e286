package gc

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog"
	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/branchview"
	"compactor/internal/iceberg/history"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

const (
	// maxCatalogLag is how long a catalog is assumed to serve an outdated version at most. It applies only if storage
	// cannot show whether a version is outdated.
	maxCatalogLag = time.Hour
	// maxDoubtWait is how long the files of a rejected commit wait for the end of a doubt about other tables. They then go
	// to the trash.
	maxDoubtWait = 24 * time.Hour
	// maxRejectedAge is how long a rejected commit stays in the record. Its files are then left to orphan removal.
	maxRejectedAge = 7 * 24 * time.Hour
)

// RecordRejected adds a rejected commit to the record _compactor/rejected.json, so that a later run can delete its
// files with DeleteRejected. base is the version that the request was built on, as a view of its branch. paths are the
// files that were written for it. No other request that references them may still be pending. It ignores the
// cancellation of ctx, and gives up after 30 seconds.
func RecordRejected(ctx context.Context, base *table.Table, runID string, paths []string) error {
	ctx, cancel := store.CleanupContext(ctx)
	defer cancel()

	record, commits, err := readRejected(ctx, base)
	if err != nil {
		return err
	}
	commit := records.RejectedCommit{
		TableUUID: catalog.IdentityOf(base).UUID(), RunID: runID, RejectedAt: time.Now(), Branch: branchview.Name(base), Files: paths,
	}
	if head := history.Head(base); head != nil {
		commit.ParentID = *head
	}
	return record.Write(ctx, append(commits, commit))
}

// readRejected returns the record of the rejected commits in tbl's location, and its entries that are younger than
// maxRejectedAge. A record that is missing or cannot be decoded has no entries.
func readRejected(ctx context.Context, tbl *table.Table) (record records.Record, commits []records.RejectedCommit, _ error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return record, nil, err
	}

	record = records.Open(files, tbl.Location(), records.Rejected)
	if err = record.Read(ctx, &commits); errors.Is(err, records.ErrInvalid) {
		return record, nil, nil
	}
	return record, slices.DeleteFunc(commits, func(c records.RejectedCommit) bool { return time.Since(c.RejectedAt).Abs() > maxRejectedAge }), err
}

// DeleteRejected deletes the files of tbl's recorded commits that were never applied, and returns their number. It
// skips the commits of the run runID. owner must not have been used before. Without a record, it costs one request.
//
// An error status does not prove that a commit failed, and the record is untrusted. A commit's files are therefore
// deleted only if all of this holds:
//
//   - The history has no gap in which the commit's snapshot could have expired.
//   - No snapshot references any of the files, including those of metadata files that only storage has. A catalog that
//     reads from a replica may not show the commit yet.
//   - The table permits deletes, and has no second name.
//
// A file that someone else needs stays, and becomes an orphan.
//
// Unless other tables could not be examined, the files bypass the trash, as after a conflict. The claim is not needed,
// because no commit can add them anymore. They are deleted before their entry, so the next run finishes an interrupted call.
func DeleteRejected(ctx context.Context, owner *ownership.Checker, tbl *table.Table, runID string) (deleted int, _ error) {
	// A table that has taken the name and the location of a renamed table references none of that table's files.
	isDue := func(c records.RejectedCommit) bool {
		return c.TableUUID == catalog.IdentityOf(tbl).UUID() && c.RunID != runID
	}
	record, commits, err := readRejected(ctx, tbl)
	if err != nil || !slices.ContainsFunc(commits, isDue) {
		return 0, err
	}
	evidence, err := readRejectionEvidence(ctx, owner)
	if err != nil {
		return 0, err
	}

	var dead []string
	var open []records.RejectedCommit
	for _, c := range commits {
		switch {
		case !isDue(c) || evidence.mustWait(ctx, c):
			open = append(open, c)
		case evidence.provesFailure(c):
			dead = append(dead, slices.DeleteFunc(c.Files, evidence.isOffLimits)...)
		}
	}

	failures := evidence.others.deleteUnlessInDoubt(ctx, dead)
	deleted = len(dead) - len(failures)
	switch err := failureOf(failures); {
	case err != nil || len(open) == len(commits):
		return deleted, err
	case len(open) == 0:
		return deleted, record.Remove(ctx)
	}
	return deleted, record.Write(ctx, open)
}

// rejectionEvidence is what the table and its storage show about the outcome of rejected commits.
type rejectionEvidence struct {
	current    *table.Table
	storage    *store.FS
	referenced *references // by current
	others     *otherUsers
	guestDirs  []string // where other tables store files inside the table's location

	mayBeOutdated bool // storage cannot rule out that the catalog has a later version than current
}

func readRejectionEvidence(ctx context.Context, owner *ownership.Checker) (*rejectionEvidence, error) {
	current, err := owner.Reload(ctx)
	if err != nil {
		return nil, err
	}
	others, err := findOtherUsers(ctx, owner, current, ownership.Request{Deletes: true}, false)
	if err != nil {
		return nil, err
	}

	// A metadata file that compactor has written itself looks the same whether or not the catalog has accepted it.
	e := &rejectionEvidence{others: others, mayBeOutdated: others.verdict.HasAbandonedOutputs || others.verdict.CannotList}

	// Check reports no metadata file that has reached the catalog while it ran, so the references need a later version.
	if e.current, err = owner.Reload(ctx); err != nil {
		return nil, err
	}
	if e.storage, err = tableio.Open(ctx, e.current); err != nil {
		return nil, err
	}
	e.referenced = newReferences(nil)
	e.referenced.added = protectedFiles{}
	if err := e.referenced.load(ctx, e.current); err != nil {
		return nil, err
	}

	others.retain(e.current.Metadata().Snapshots(), nil)
	neighbors, err := others.searchCatalog(ctx)
	if err != nil {
		return nil, err
	}
	for _, guest := range neighbors.Guests(e.current, []string{e.current.Location()}) {
		e.guestDirs = append(e.guestDirs, guest.Dir)
	}
	return e, nil
}

// mustWait reports whether a later run has to decide about c. An unresolved version that has one of its files may be
// the commit itself.
func (e *rejectionEvidence) mustWait(ctx context.Context, c records.RejectedCommit) bool {
	isTooRecent := e.mayBeOutdated && time.Since(c.RejectedAt) < maxCatalogLag
	awaitsDoubt := e.others.doubt() != "" && time.Since(c.RejectedAt) < maxDoubtWait
	return awaitsDoubt || isTooRecent || slices.ContainsFunc(c.Files, func(path string) bool {
		who, _ := e.others.recordedUserOf(ctx, path) // An error also selects a user.
		return who == otherCatalog
	})
}

// provesFailure reports whether the table shows that c was never applied.
func (e *rejectionEvidence) provesFailure(c records.RejectedCommit) bool {
	if slices.ContainsFunc(c.Files, protectedFiles(e.referenced.added).contains) {
		return false
	}

	// An applied commit would have succeeded its parent. If that successor has expired, the commit may have been
	// applied, and its files deserve the grace period that orphan removal gives them.
	head := e.current.SnapshotByName(c.Branch)
	isSuccessor := func(s table.Snapshot) bool { return s.ParentSnapshotID != nil && *s.ParentSnapshotID == c.ParentID }
	return (head != nil && head.SnapshotID == c.ParentID) || slices.ContainsFunc(e.current.Metadata().Snapshots(), isSuccessor)
}

// isOffLimits reports whether a file must stay although a record names it and the table does not reference it.
func (e *rejectionEvidence) isOffLimits(path string) bool {
	isForbidden := e.storage.DeletesDisabled() || ownership.MayDelete(e.current.Properties()) != nil
	isForeign := e.storage.CheckScope(path) != nil || tablepath.IsUnderAny(path, e.guestDirs)
	return isForbidden || isForeign || !hasIcebergExtension(path) || tablepath.IsUnderAny(path, []string{records.Dir(e.current.Location())})
}
