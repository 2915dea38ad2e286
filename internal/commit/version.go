package commit

import (
	"errors"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
)

// errStaleLoad means that the catalog keeps returning a version that is older than one that the step has already seen.
var errStaleLoad = errors.New("the catalog returns an older version of the table than before; if it reads from replicas, check their lag")

// version has the fields of a table's metadata that tell which of two loads is newer. The committer uses it to detect a
// catalog that returns outdated metadata.
type version struct {
	location  string   // of the metadata file
	log       []string // the locations of earlier versions
	sequence  int64    // the table's last sequence number
	updatedMs int64
}

func newVersion(meta table.Metadata, location string) version {
	return version{location: location, log: history.MetadataLog(meta), sequence: meta.LastSequenceNumber(), updatedMs: meta.LastUpdatedMillis()}
}

// precedes reports whether there is evidence that v was committed before other. It returns false for equal versions,
// and if the order is unknown. A rollback counts as a later version.
func (v version) precedes(other version) bool {
	if v.sequence != other.sequence {
		return v.sequence < other.sequence
	}

	// Many commits take no sequence number. The metadata log then decides, but it may be too short. Clocks differ and
	// the numbers in file names can restart, so those two count only if they agree.
	isLogged := v.location != other.location && slices.Contains(other.log, v.location)
	return isLogged || (v.updatedMs < other.updatedMs && metadatafile.Version(v.location) < metadatafile.Version(other.location))
}
