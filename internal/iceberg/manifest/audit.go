package manifest

import (
	"errors"
	"fmt"
	"io/fs"
	"strconv"
	"strings"

	"github.com/apache/iceberg-go"
	icebergio "github.com/apache/iceberg-go/io"
	"github.com/apache/iceberg-go/table"
)

// maxAuditedAncestors limits the cost of auditing a table whose totals have always been wrong.
const maxAuditedAncestors = 100

// ListAudit is the result of comparing a manifest list with its snapshot.
type ListAudit struct {
	// Shortfall describes what the list lacks according to the summary's totals. It proves nothing by
	// itself, because DuckDB 1.5 records totals that are too high.
	Shortfall string
	// Corruption, if set, is the evidence that files were lost in the snapshot CorruptID, which may be an ancestor.
	Corruption string
	CorruptID  int64
}

// Auditor finds manifest lists that are valid Avro files, but were overwritten or cut between blocks.
// It reads nothing for a list that agrees with its summary. It is not safe for concurrent use.
type Auditor struct {
	storage icebergio.IO
	meta    table.Metadata
	parents map[int64]listTotals // by snapshot ID
	owners  map[int64]string     // the snapshot IDs in the lists' headers
}

// NewAuditor returns an Auditor for the snapshots of meta.
func NewAuditor(storage icebergio.IO, meta table.Metadata) *Auditor {
	return &Auditor{storage: storage, meta: meta, parents: map[int64]listTotals{}, owners: map[int64]string{}}
}

// Audit compares a snapshot with its manifests. Commits inherit both the manifests and the totals of
// their parent, so it follows a shortfall back to its origin.
func (a *Auditor) Audit(s *table.Snapshot, manifests []iceberg.ManifestFile) (audit ListAudit, err error) {
	list := sumList(s, manifests)
	audit.Shortfall = list.shortfall()

	for i := 0; i <= maxAuditedAncestors && list.snapshot != nil; i++ {
		audit.CorruptID = list.snapshot.SnapshotID
		if audit.Corruption, err = a.corruptionOf(list); err != nil || audit.Corruption != "" || list.shortfall() == "" {
			return audit, err
		}

		parent, err := a.parentOf(list.snapshot)
		if err != nil {
			return audit, err
		}
		isAppend := list.snapshot.Summary.Operation == table.OpAppend && list.recorded("added-data-files") > 0
		if isAppend && parent.snapshot != nil && list.dataFiles <= parent.dataFiles {
			audit.Corruption = "lacks data files, although the snapshot only appended to its parent"
			break
		}
		list = parent
	}
	return audit, nil
}

// corruptionOf looks for evidence in the list itself.
func (a *Auditor) corruptionOf(list listTotals) (string, error) {
	lacksAdded := !list.hasOwn && max(list.recorded("added-data-files"), list.recorded("added-delete-files")) > 0
	if lacksAdded && list.isEmpty {
		return "is empty, although the snapshot added files", nil
	}

	// A snapshot that changes nothing may share the list of another one.
	rows := list.recorded("total-records")
	if !lacksAdded && (rows < 0 || rows == list.rows) {
		return "", nil
	}

	s := list.snapshot
	if _, found := a.owners[s.SnapshotID]; !found {
		header, err := readHeader(a.storage, s.ManifestList)
		if err != nil {
			return "", fmt.Errorf("read manifest list %s: %w", s.ManifestList, err)
		}
		a.owners[s.SnapshotID] = string(header.Metadata["snapshot-id"])
	}

	// A list that is named after the snapshot in its header is shared, not overwritten.
	owner, parseErr := strconv.ParseInt(a.owners[s.SnapshotID], 10, 64)
	isShared := strings.Contains(s.ManifestList, fmt.Sprintf("/snap-%d-", owner))
	if parseErr == nil && owner != s.SnapshotID && !isShared {
		return fmt.Sprintf("was overwritten with the list of snapshot %d", owner), nil
	}
	return "", nil
}

func (a *Auditor) parentOf(s *table.Snapshot) (listTotals, error) {
	if s.ParentSnapshotID == nil {
		return listTotals{}, nil
	}
	if list, found := a.parents[*s.ParentSnapshotID]; found {
		return list, nil
	}
	parent := a.meta.SnapshotByID(*s.ParentSnapshotID)
	if parent == nil {
		return listTotals{}, nil
	}

	manifests, err := Reader{Storage: a.storage}.List(*parent)
	if errors.Is(err, fs.ErrNotExist) { // It may have just expired.
		return listTotals{}, nil
	}
	if err != nil {
		return listTotals{}, err
	}
	a.parents[parent.SnapshotID] = sumList(parent, manifests)
	return a.parents[parent.SnapshotID], nil
}

// listTotals sums up the live files of a manifest list.
type listTotals struct {
	snapshot                     *table.Snapshot // nil if there is nothing to compare
	dataFiles, deleteFiles, rows int64
	isEmpty                      bool
	hasOwn                       bool // the snapshot added one of the manifests
}

func sumList(s *table.Snapshot, manifests []iceberg.ManifestFile) listTotals {
	if s.Summary == nil || s.ManifestList == "" {
		return listTotals{}
	}

	list := listTotals{snapshot: s, isEmpty: len(manifests) == 0}
	for _, m := range manifests {
		added := int64(m.AddedDataFiles())
		existing := int64(m.ExistingDataFiles())
		switch {
		case min(added, existing, m.AddedRows(), m.ExistingRows()) < 0: // Counts are optional in format version 1.
			return listTotals{}
		case m.ManifestContent() == iceberg.ManifestContentData:
			list.dataFiles += added + existing
			list.rows += m.AddedRows() + m.ExistingRows()
		default:
			list.deleteFiles += added + existing
		}
		list.hasOwn = list.hasOwn || m.SnapshotID() == s.SnapshotID
	}
	return list
}

// recorded returns a number of the snapshot's summary, or -1.
func (l listTotals) recorded(key string) int64 {
	if l.snapshot != nil {
		if n, err := strconv.ParseInt(l.snapshot.Summary.Properties[key], 10, 64); err == nil {
			return n
		}
	}
	return -1
}

func (l listTotals) shortfall() string {
	switch files, rows, deletes := l.recorded("total-data-files"), l.recorded("total-records"), l.recorded("total-delete-files"); {
	case l.dataFiles < files && l.rows < rows:
		return fmt.Sprintf("%d of the %d data files and %d of the %d rows", l.dataFiles, files, l.rows, rows)
	case l.deleteFiles < deletes:
		return fmt.Sprintf("%d of the %d delete files", l.deleteFiles, deletes)
	default:
		return ""
	}
}
