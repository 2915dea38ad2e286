package commit

import (
	"errors"
	"slices"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
)

var errStaleLoad = errors.New("the catalog returns an older version of the table than before; if it reads from replicas, check their lag")

// version locates one version of a table's metadata in the order of commits.
type version struct {
	location  string
	log       []string // the locations of earlier versions
	sequence  int64
	updatedMs int64
}

func newVersion(meta table.Metadata, location string) version {
	return version{location: location, log: history.MetadataLog(meta), sequence: meta.LastSequenceNumber(), updatedMs: meta.LastUpdatedMillis()}
}

// precedes reports whether v was committed before other. A rollback is a later version.
func (v version) precedes(other version) bool {
	if v.sequence != other.sequence {
		return v.sequence < other.sequence
	}

	// Many commits take no sequence number, and the log may be short. Clocks differ and file numbers can restart,
	// so neither is evidence on its own.
	isLogged := v.location != other.location && slices.Contains(other.log, v.location)
	return isLogged || (v.updatedMs < other.updatedMs && metadatafile.Version(v.location) < metadatafile.Version(other.location))
}
