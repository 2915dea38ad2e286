package steptest

import (
	"database/sql"
	"path/filepath"
	"slices"
	"strings"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun/driver/sqliteshim"

	"compactor/internal/iceberg/history"
	"compactor/internal/iceberg/metadatafile"
)

// RegisterMetadata adds a catalog entry for an existing metadata file. iceberg-go's SQL catalog has
// no RegisterTable.
func (f *Fixture) RegisterMetadata(ident table.Identifier, location string) {
	f.T.Helper()
	f.CreateTable(ident)
	f.PointEntry(ident, location)
}

// PointEntry points an existing catalog entry at a metadata file.
func (f *Fixture) PointEntry(ident table.Identifier, location string) {
	f.T.Helper()
	db, err := sql.Open(sqliteshim.ShimName, "file:"+filepath.Join(f.Dir, "catalog.db"))
	require.NoError(f.T, err)
	defer func() { require.NoError(f.T, db.Close()) }()
	_, err = db.ExecContext(f.T.Context(),
		"UPDATE iceberg_tables SET metadata_location = ? WHERE table_namespace = ? AND table_name = ?", location, ident[0], ident[1])
	require.NoError(f.T, err)
}

// InSecondCatalog registers the table's current version in a catalog that f cannot see.
func (f *Fixture) InSecondCatalog() *Fixture {
	f.T.Helper()
	second := New(f.T, Options{})
	second.RegisterMetadata(second.Ident, f.Load().MetadataLocation())
	return second
}

// StoredVersions returns the paths of all metadata files.
func (f *Fixture) StoredVersions() []string {
	return slices.DeleteFunc(f.AllFiles(), func(p string) bool { return !metadatafile.IsName(p) })
}

// LoggedVersions returns the paths of the table's logged and current metadata files.
func (f *Fixture) LoggedVersions() []string {
	tbl := f.Load()
	logged := append(history.MetadataLog(tbl.Metadata()), tbl.MetadataLocation())
	for i := range logged {
		logged[i] = strings.TrimPrefix(logged[i], "file://")
	}
	return logged
}
