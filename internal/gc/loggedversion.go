package gc

import (
	"context"
	"fmt"

	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"

	"compactor/internal/catalog"
	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/tablename"
)

// loggedVersion holds the snapshots, refs and statistics files of a table's current metadata file or
// of a file in its metadata log. It is much cheaper to decode than table.Metadata.
type loggedVersion struct {
	metadatafile.Outline

	Refs map[string]table.SnapshotRef `json:"refs"`

	byID map[int64]*metadatafile.Snapshot
}

// readLoggedVersion reads a metadata file and verifies that it belongs to tbl. Unlike
// metadatafile.ReadOutline, it fails if the file is missing or corrupt.
func readLoggedVersion(ctx context.Context, tbl *table.Table, location string) (*loggedVersion, error) {
	storage, err := tbl.FS(ctx)
	if err != nil {
		return nil, fmt.Errorf("open storage of %s: %w", tablename.Of(tbl), err)
	}
	document, err := metadatafile.Read(storage, location)
	if err != nil {
		return nil, err
	}

	v := &loggedVersion{}
	v.Path = location
	if err := v.decode(document); err != nil {
		return nil, fmt.Errorf("read metadata file %s: %w: %w", location, table.ErrInvalidMetadata, err)
	}

	if err := catalog.IdentityOf(tbl).VerifyFile(location, v.TableUUID()); err != nil {
		return nil, fmt.Errorf("%w: %w", err, errOtherTableMetadata)
	}
	return v, nil
}

// decode fills v from the JSON of a metadata file. It fails if the document lacks a format version or a valid table
// UUID, or if a ref points at an unknown snapshot.
func (v *loggedVersion) decode(document []byte) error {
	if err := metadatajson.Decode(document, v); err != nil {
		return err
	}
	hasValidUUID := uuid.Validate(v.UUID) == nil || (v.UUID == "" && v.Format == 1)
	if v.Format == 0 || !hasValidUUID {
		return fmt.Errorf("format-version is %d and table-uuid is %q", v.Format, v.UUID)
	}

	v.byID = make(map[int64]*metadatafile.Snapshot, len(v.Snapshots))
	for i := range v.Snapshots {
		v.byID[v.Snapshots[i].ID] = &v.Snapshots[i]
	}

	// Old writers record main only as the current snapshot.
	if v.Refs == nil {
		v.Refs = map[string]table.SnapshotRef{}
	}
	if _, hasMain := v.Refs[table.MainBranch]; !hasMain && v.byID[v.CurrentSnapshotID] != nil {
		v.Refs[table.MainBranch] = table.SnapshotRef{SnapshotID: v.CurrentSnapshotID, SnapshotRefType: table.BranchRef}
	}

	for name, ref := range v.Refs {
		if v.byID[ref.SnapshotID] == nil {
			return fmt.Errorf("ref %s points at the unknown snapshot %d", name, ref.SnapshotID)
		}
	}
	return nil
}
