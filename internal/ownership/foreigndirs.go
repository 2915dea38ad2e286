package ownership

import (
	"fmt"
	"io/fs"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/rs/zerolog"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/store"
	"compactor/internal/tablename"
	"compactor/internal/tablepath"
)

// ForeignDirs recognizes the directories of other tables from their metadata files. It is not safe for concurrent use.
type ForeignDirs struct {
	storage *store.FS
	current *table.Table
	trusted []string
	log     zerolog.Logger

	otherTableDirs map[string]bool // cache of isOtherTableMetadataDir
}

// ForeignDirs returns the directories that belong to other tables than tbl. trusted are the operator's locations.
func (o *Checker) ForeignDirs(storage *store.FS, tbl *table.Table, trusted []string) *ForeignDirs {
	return &ForeignDirs{storage: storage, current: tbl, trusted: trusted, log: o.opts.Log}
}

// Contains reports whether path may be in the data or metadata directory of another table.
//
// A table's owner controls both its manifests and write.data.path, and could otherwise have expiration
// delete any table's files with the operator's credentials. Locations named by the operator are
// trusted. A file in the table's own default layout costs no request.
func (f *ForeignDirs) Contains(path string) bool {
	if tablepath.IsUnderAny(path, f.trusted) {
		return false
	}

	file := tablepath.Parse(path)
	tableLocation := tablepath.ParseDir(f.current.Location())
	root := strings.TrimSuffix(path, file.Key)
	if file.Store == store.LocalRoot {
		root = store.LocalRoot + "/"
	}

	// Each parent of a directory named data or metadata could be a table's location.
	offset := 0
	for segment := range strings.SplitAfterSeq(file.Key, "/") {
		parent := file.Key[:offset]
		offset += len(segment)

		isTableDirectory := segment == "data/" || segment == "metadata/"
		containsTableLocation := file.IsUnder(tableLocation) && len(parent) <= len(tableLocation.Key)+1
		if isTableDirectory && !containsTableLocation && f.isOtherTableMetadataDir(root+parent+"metadata") {
			return true
		}
	}
	return false
}

// isOtherTableMetadataDir caches checkMetadataDir and logs why files are kept.
func (f *ForeignDirs) isOtherTableMetadataDir(dir string) bool {
	if isOtherTable, known := f.otherTableDirs[dir]; known {
		return isOtherTable
	}

	// Credentials that are scoped to this table cannot list dir. That is no evidence of another table.
	err := f.checkMetadataDir(dir)
	isOtherTable := err != nil && !store.CannotList(err)
	if isOtherTable {
		f.log.Warn().Err(err).Str("table", tablename.Of(f.current)).Msg("keeping expired files that may belong to another table")
	}

	if f.otherTableDirs == nil {
		f.otherTableDirs = map[string]bool{}
	}
	f.otherTableDirs[dir] = isOtherTable
	return isOtherTable
}

// checkMetadataDir returns an error if dir contains a metadata file of another table or cannot be read.
func (f *ForeignDirs) checkMetadataDir(dir string) error {
	return f.storage.WalkDir(dir, func(path string, _ fs.DirEntry, err error) error {
		nested := strings.Contains(strings.TrimPrefix(path, dir+"/"), "/")
		if err != nil || nested || !metadatafile.IsName(path) {
			return err
		}

		doc, err := metadatafile.ReadHeader(f.storage, path)
		if err != nil || doc == nil || doc.BelongsTo(f.current) {
			return err
		}
		return fmt.Errorf("%s belongs to the table with UUID %q", path, doc.UUID)
	})
}
