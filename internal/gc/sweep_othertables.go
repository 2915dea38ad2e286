package gc

import (
	"fmt"
	"io/fs"
	"strings"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/tablename"
)

// inOtherTable reports whether path may be in the data or metadata directory of another table.
//
// A table's owner controls both its manifests and write.data.path, and could otherwise have expiration
// delete any table's files with the operator's credentials. Locations named by the operator are
// trusted. A file in the table's own default layout costs no request.
func (s *Sweep) inOtherTable(path string) bool {
	if isUnderAny(path, s.opts.Locations) {
		return false
	}

	file, tableLocation := parsePath(path), parseDir(s.current.Location())
	root := strings.TrimSuffix(path, file.key)
	if file.store == localStore {
		root = localStore + "/"
	}

	// Each parent of a directory named data or metadata could be a table's location.
	offset := 0
	for segment := range strings.SplitAfterSeq(file.key, "/") {
		parent := file.key[:offset]
		offset += len(segment)

		isTableDirectory := segment == "data/" || segment == "metadata/"
		containsTableLocation := file.isUnder(tableLocation) && len(parent) <= len(tableLocation.key)+1
		if isTableDirectory && !containsTableLocation && s.isOtherTableMetadataDir(root+parent+"metadata") {
			return true
		}
	}
	return false
}

// isOtherTableMetadataDir caches checkMetadataDir and logs why files are kept.
func (s *Sweep) isOtherTableMetadataDir(dir string) bool {
	if isOtherTable, known := s.otherTableDirs[dir]; known {
		return isOtherTable
	}

	// Credentials that are scoped to this table cannot list dir. That is no evidence of another table.
	err := s.checkMetadataDir(dir)
	isOtherTable := err != nil && !isAccessDenied(err)
	if isOtherTable {
		s.log.Warn().Err(err).Str("table", tablename.Of(s.current)).Msg("keeping expired files that may belong to another table")
	}

	if s.otherTableDirs == nil {
		s.otherTableDirs = map[string]bool{}
	}
	s.otherTableDirs[dir] = isOtherTable
	return isOtherTable
}

// checkMetadataDir returns an error if dir contains a metadata file of another table or cannot be read.
func (s *Sweep) checkMetadataDir(dir string) error {
	return s.storage.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		nested := strings.Contains(strings.TrimPrefix(path, dir+"/"), "/")
		if err != nil || nested || !metadatafile.IsName(path) {
			return err
		}

		doc, err := readTableIdentity(s.storage, path)
		if err != nil || doc == nil || doc.belongsTo(s.current) {
			return err
		}
		return fmt.Errorf("%s belongs to the table with UUID %q", path, doc.UUID)
	})
}
