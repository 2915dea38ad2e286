package metastore

import (
	"sync"
	"weak"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/metadatafile"
	"compactor/internal/iceberg/metadatajson"
	"compactor/internal/tablename"
)

// From either of these sizes, parsing a metadata file takes longer than an extra request to a metastore.
const (
	minReusedSnapshots = 1000
	minReusedColumns   = 10_000 // over all schemas
)

// parsedTables remembers the last loaded version of each table with large metadata. A step loads a
// table several times, also under the claim, and parsing can take seconds. The pointers are weak, so a
// version takes memory only while a caller uses it.
type parsedTables struct {
	byName sync.Map // of weak.Pointer[table.Table]
}

// last returns the remembered version of a table, which may be outdated, or nil.
func (p *parsedTables) last(ident table.Identifier) *table.Table {
	value, _ := p.byName.Load(tablename.String(ident))
	pointer, _ := value.(weak.Pointer[table.Table])
	return pointer.Value()
}

func (p *parsedTables) remember(ident table.Identifier, tbl *table.Table) {
	meta := tbl.Metadata()
	isLarge := len(meta.Snapshots()) >= minReusedSnapshots || len(meta.Schemas())*meta.LastColumnID() >= minReusedColumns
	if metadatafile.HasUniqueName(tbl.MetadataLocation()) && isLarge {
		p.byName.Store(tablename.String(ident), weak.Make(tbl))
	} else {
		p.byName.Delete(tablename.String(ident))
	}
}

// parse returns the parsed form of document, the contents of a table's metadata file at location.
func (p *parsedTables) parse(ident table.Identifier, location string, document []byte) (table.Metadata, error) {
	if last := p.last(ident); last != nil && last.MetadataLocation() == location {
		return last.Metadata(), nil
	}
	return metadatajson.Parse(document)
}
