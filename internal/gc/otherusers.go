package gc

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/catalog/ownership"
	"compactor/internal/iceberg/manifest"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/store/records"
	"compactor/internal/store/tableio"
	"compactor/internal/store/tablepath"
)

// user is who needs a file that the table itself does not reference.
type user int

const (
	nobody       user = iota
	otherCatalog      // an unresolved version references the file
	lostRef           // a branch or tag that an expiration has dropped by accident references it
	guestTable        // a table that stores files in the same directory references it
	importer          // a table that has imported it, or has written it before moving out, references it
)

// otherUsers decides whether anyone but the table needs a file. Every deleter asks it, so a new kind of user is added
// here and nowhere else. It also sends the deletes, in otherusers_delete.go, so that no deleter can omit the question.
// Whether the table itself needs a file is for each deleter to establish.
//
// It sends requests only for the evidence that a question needs, and each at most once. It is not safe for concurrent use.
type otherUsers struct {
	owner   *ownership.Checker
	tbl     *table.Table
	storage *store.FS
	verdict ownership.Verdict

	// roots are the table's directories, in which the files of neighbors are looked for.
	roots []string
	// retained are the snapshots whose files the caller keeps anyway, and which therefore need not be read.
	retained []table.Snapshot
	// acceptedRefs names the lost refs that the operator has given up.
	acceptedRefs []string

	// Each of these is nil until a question has needed it.
	neighbors       *ownership.Neighbors
	guests          *guestFiles
	unresolvedFiles protectedFiles
	lostFiles       protectedFiles
	restoredFor     map[string]string // the content of _compactor/imported.json

	lostRefs        []namedRef // those that await recovery
	hasReadLostRefs bool
	importers       *importers
	keptRestored    map[string]bool // the names of the tables for which a file of restoredFor was kept
}

// findOtherUsers examines the storage of tbl with Checker.Check, and returns its error if another system or catalog
// entry controls the table. In a dry run, the result writes no record.
func findOtherUsers(ctx context.Context, owner *ownership.Checker, tbl *table.Table, request ownership.Request, dryRun bool) (*otherUsers, error) {
	files, err := tableio.Open(ctx, tbl)
	if err != nil {
		return nil, err
	}
	verdict, err := owner.Check(ctx, tbl, request)
	if err != nil {
		return nil, err
	}

	u := &otherUsers{
		owner: owner, tbl: tbl, storage: files, verdict: verdict, roots: request.ListedRoots, retained: tbl.Metadata().Snapshots(),
		importers: newImporters(owner, files, tbl, dryRun), keptRestored: map[string]bool{},
	}
	if len(u.roots) == 0 {
		u.roots = []string{tbl.Location()}
	}
	return u, nil
}

// searchCatalog returns the other tables of the catalog. The error wraps ErrSkipped if the table has a second name.
func (u *otherUsers) searchCatalog(ctx context.Context) (_ *ownership.Neighbors, err error) {
	if u.neighbors == nil {
		if u.neighbors, err = u.owner.Search(ctx, u.tbl, ownership.Nearest); err != nil {
			return nil, err
		}
	}
	if u.guests == nil {
		u.guests = guestFilesOf(u.neighbors, u.tbl, u.roots)
	}
	return u.neighbors, nil
}

// doubt describes a failure that may have hidden a user from the questions so far, or returns "". A file that nobody
// was found to need must then remain restorable for longer; see PurgeTrash.
func (u *otherUsers) doubt() string {
	if u.neighbors != nil && u.neighbors.Doubt != "" {
		return u.neighbors.Doubt
	}
	return u.importers.doubt
}

// retain replaces the snapshots whose files the caller keeps anyway, and adds lost refs that the cleanup record may
// lack. Later questions read the files of the unresolved versions, the lost refs and the neighbors again.
func (u *otherUsers) retain(snapshots []table.Snapshot, lost []namedRef) {
	u.retained = snapshots
	u.lostRefs = append(u.lostRefs, lost...)
	u.unresolvedFiles = nil
	u.lostFiles = nil
	u.guests = nil
}

// of returns who needs the file at path. After an error, the file must be kept, and the result is the kind of user that
// could not be ruled out.
func (u *otherUsers) of(ctx context.Context, path string) (user, error) {
	if _, err := u.searchCatalog(ctx); err != nil {
		return otherCatalog, err
	}
	if who, err := u.recordedUserOf(ctx, path); who != nobody || err != nil {
		return who, err
	}
	if isUsed, err := u.lostRefUses(ctx, path); isUsed || err != nil {
		return lostRef, err
	}
	if isUsed, err := u.guests.contains(ctx, path); isUsed || err != nil {
		return guestTable, err
	}
	if isUsed, err := u.importers.use(ctx, path); isUsed || err != nil {
		return importer, err
	}
	return nobody, nil
}

// recordedUserOf is like of, but knows only the unresolved versions and the importers in the table's records. It does not
// search the catalog, so a deleter can call it first to rule out files cheaply.
func (u *otherUsers) recordedUserOf(ctx context.Context, path string) (_ user, err error) {
	if u.unresolvedFiles == nil {
		u.unresolvedFiles, err = filesOfVersions(ctx, u.storage, u.verdict.Unresolved, u.retained)
	}
	if err != nil || u.unresolvedFiles.contains(path) {
		return otherCatalog, err
	}
	if isUsed, err := u.wasRestoredForImporter(ctx, path); isUsed || err != nil {
		return importer, err
	}
	if isUsed, err := u.importers.knownToUse(ctx, path); isUsed || err != nil {
		return importer, err
	}
	return nobody, nil
}

// wasRestoredForImporter reports whether a repair of another table has restored the file at path from this table's
// trash. The record _compactor/imported.json lists such files, because that table may be in another catalog.
func (u *otherUsers) wasRestoredForImporter(ctx context.Context, path string) (bool, error) {
	if metadatafile.IsName(path) {
		return false, nil
	}
	if u.restoredFor == nil {
		var users map[string]string
		if err := u.importedRecord().Read(ctx, &users); err != nil {
			return false, fmt.Errorf("find the files that other tables have imported: %w; if no other table needs them, delete the record", err)
		}
		u.restoredFor = map[string]string{}
		maps.Copy(u.restoredFor, users)
	}
	if len(u.restoredFor) == 0 {
		return false, nil
	}

	name := u.restoredFor[tablepath.Canonical(path)]
	if name != "" {
		u.keptRestored[name] = true
	}
	return name != "", nil
}

func (u *otherUsers) importedRecord() records.Record {
	return records.Open(u.storage, u.tbl.Location(), records.Imported)
}

// awaitingRecovery returns the lost branches and tags that the operator has neither recovered nor given up.
func (u *otherUsers) awaitingRecovery(ctx context.Context) ([]namedRef, error) {
	if !u.hasReadLostRefs {
		recorded, err := readLostRefs(ctx, u.tbl, u.storage, u.acceptedRefs)
		if err != nil {
			return nil, err
		}
		u.lostRefs = append(u.lostRefs, recorded...)
		u.hasReadLostRefs = true
	}
	return u.lostRefs, nil
}

// lostRefUses reports whether the recovery of a lost branch or tag needs the file at path: a file of its snapshot, or
// the metadata file from which the operator reads that snapshot.
func (u *otherUsers) lostRefUses(ctx context.Context, path string) (bool, error) {
	if u.lostFiles == nil {
		refs, err := u.awaitingRecovery(ctx)
		if err != nil {
			return false, err
		}

		files := protectedFiles{}
		var snapshots []table.Snapshot
		for _, ref := range refs {
			files.add(ref.MetadataFile)
			snapshots = append(snapshots, table.Snapshot{SnapshotID: ref.SnapshotID, ManifestList: ref.ManifestList})
		}
		reader := manifest.Reader{Storage: u.storage, IgnoreMissing: true, IgnoreCounts: true}
		if err := files.addSnapshots(ctx, reader, snapshots, u.retained); err != nil {
			return false, err
		}
		u.lostFiles = files
	}
	return u.lostFiles.contains(path), nil
}

// errKept is the cause of a delete that was not sent, because someone else needs the file.
var errKept = errors.New("the file is kept")

// explain returns a sentence that says why a file is kept for who, and what ends that if the operator must act.
func (u *otherUsers) explain(ctx context.Context, who user) string {
	switch who {
	case otherCatalog:
		files := u.verdict.UnresolvedFiles()
		return files[0] + " references it; " + ownership.UnresolvedReason(ctx, u.tbl, files)
	case lostRef:
		return u.lostRefs[0].advice(ctx, u.tbl)
	default:
		return "another table references it"
	}
}

// notes returns messages about the importers for the step's report. u may be nil.
func (u *otherUsers) notes() []string {
	if u == nil {
		return nil
	}
	notes := u.importers.notes()
	if len(u.keptRestored) > 0 {
		names := strings.Join(slices.Sorted(maps.Keys(u.keptRestored)), ", ")
		notes = append(notes, fmt.Sprintf("kept files imported by %s; once no snapshot there needs them, delete %s", names, u.importedRecord().Path()))
	}
	return notes
}
