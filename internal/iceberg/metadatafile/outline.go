package metadatafile

import (
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"path"
	"slices"

	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatajson"
)

// Outline is the part of a metadata file that places it in a table's history. It is decoded
// without validation, because a file that iceberg-go rejects may still be in use by another engine.
type Outline struct {
	Header

	UpdatedMs           int64                    `json:"last-updated-ms"`
	CurrentSnapshotID   int64                    `json:"current-snapshot-id"`
	SchemaID            int                      `json:"current-schema-id"`
	SpecID              int                      `json:"default-spec-id"`
	SortOrderID         int                      `json:"default-sort-order-id"`
	Heads               map[string]Ref           `json:"refs"`
	Log                 []table.MetadataLogEntry `json:"metadata-log"`
	Snapshots           []Snapshot               `json:"snapshots"`
	Statistics          []Statistics             `json:"statistics"`
	PartitionStatistics []Statistics             `json:"partition-statistics"`
}

// Snapshot is a snapshot in an Outline.
type Snapshot struct {
	ID           int64    `json:"snapshot-id"`
	ParentID     *int64   `json:"parent-snapshot-id"`
	TimestampMs  int64    `json:"timestamp-ms"`
	ManifestList string   `json:"manifest-list"`
	Manifests    []string `json:"manifests"` // format v1 allows this instead of a manifest list
	Summary      struct {
		Operation string `json:"operation"`
		RunID     string `json:"compactor.run-id"` // history.KeyRunID
	} `json:"summary"`
}

// Ref is a branch or tag in an Outline.
type Ref struct {
	SnapshotID int64 `json:"snapshot-id"`
}

// Statistics is a statistics file in an Outline.
type Statistics struct {
	SnapshotID int64  `json:"snapshot-id"`
	Path       string `json:"statistics-path"`
}

// ReadOutline returns nil if the file does not exist or is not table metadata.
func ReadOutline(files icebergio.IO, location string) (*Outline, error) {
	raw, err := Read(files, location)
	if errors.Is(err, fs.ErrNotExist) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	v := &Outline{Header: Header{Path: location}}
	if metadatajson.Decode(raw, v) != nil || v.Location == "" {
		return nil, nil
	}
	return v, nil
}

// OutlineOf returns the outline of a loaded table.
func OutlineOf(tbl *table.Table) (*Outline, error) {
	v := &Outline{Header: Header{Path: tbl.MetadataLocation()}}
	raw, err := json.Marshal(tbl.Metadata())
	if err == nil {
		err = metadatajson.Decode(raw, v)
	}
	if err != nil {
		return nil, fmt.Errorf("outline %s: %w", v.Path, err)
	}
	return v, nil
}

// Follows reports whether the metadata log of o has the file at location, however its directory is spelled.
func (o *Outline) Follows(location string) bool {
	return slices.ContainsFunc(o.Log, func(entry table.MetadataLogEntry) bool { return path.Base(entry.MetadataFile) == path.Base(location) })
}

// Base returns the version that o was derived from. Without a metadata log, it has no file name
// and o's own timestamp.
func (o *Outline) Base() table.MetadataLogEntry {
	if len(o.Log) == 0 {
		return table.MetadataLogEntry{TimestampMs: o.UpdatedMs}
	}
	return o.Log[len(o.Log)-1]
}

// LastWrite returns the newest snapshot in which another writer changed rows, or the zero value.
func (o *Outline) LastWrite() Snapshot {
	var last Snapshot
	for _, s := range o.Snapshots {
		if s.Summary.Operation != string(table.OpReplace) && s.Summary.RunID == "" && s.TimestampMs >= last.TimestampMs {
			last = s
		}
	}
	return last
}

// HasForeignChange reports whether o differs from an earlier version in a way that compactor never
// causes: by another engine's snapshot, a tag, a rollback, or a change of schema, layout or properties.
func (o *Outline) HasForeignChange(earlier *Outline) bool {
	existed := make(map[int64]bool, len(earlier.Snapshots))
	for _, s := range earlier.Snapshots {
		existed[s.ID] = true
	}
	if slices.ContainsFunc(o.Snapshots, func(s Snapshot) bool { return !existed[s.ID] && s.Summary.RunID == "" }) {
		return true
	}

	// Old writers record main only as the current snapshot.
	for name, ref := range o.Heads {
		if name != table.MainBranch && existed[ref.SnapshotID] && ref.SnapshotID != earlier.Heads[name].SnapshotID {
			return true
		}
	}
	rolledBack := existed[o.CurrentSnapshotID] && o.CurrentSnapshotID != earlier.CurrentSnapshotID
	sameLayout := o.SchemaID == earlier.SchemaID && o.SpecID == earlier.SpecID && o.SortOrderID == earlier.SortOrderID
	return rolledBack || !sameLayout || !maps.Equal(o.Properties, earlier.Properties)
}

// Snapshot returns the snapshot with the given ID, or nil.
func (o *Outline) Snapshot(id int64) *Snapshot {
	if i := slices.IndexFunc(o.Snapshots, func(s Snapshot) bool { return s.ID == id }); i >= 0 {
		return &o.Snapshots[i]
	}
	return nil
}

// TableSnapshots returns the snapshots with only their IDs, parents, timestamps and manifest locations.
func (o *Outline) TableSnapshots() []table.Snapshot {
	snapshots := make([]table.Snapshot, len(o.Snapshots))
	for i, s := range o.Snapshots {
		snapshots[i] = table.Snapshot{
			SnapshotID: s.ID, ParentSnapshotID: s.ParentID, TimestampMs: s.TimestampMs, ManifestList: s.ManifestList, ManifestLocations: s.Manifests,
		}
	}
	return snapshots
}
