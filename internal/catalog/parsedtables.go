package catalog

import (
	"context"
	"path"
	"sync"
	"weak"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/iceberg/tablename"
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
	// Only a name with a UUID identifies the contents. A recreated table can reuse vN.metadata.json.
	match := metadataName.FindStringSubmatch(path.Base(tbl.MetadataLocation()))
	hasUniqueName := match != nil && match[2] != ""

	meta := tbl.Metadata()
	isLarge := len(meta.Snapshots()) >= minReusedSnapshots || len(meta.Schemas())*meta.LastColumnID() >= minReusedColumns
	if hasUniqueName && isLarge {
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
	return table.ParseMetadataBytes(document) //nolint:wrapcheck // The caller names the file.
}

// loadCurrent always asks the catalog for a table's current version, but does not read the file of a
// remembered version again.
func (c *Catalog) loadCurrent(ctx context.Context, ident table.Identifier) (*table.Table, error) {
	if last := c.parsed.last(ident); last != nil {
		// After an error, the full load decides whether the table is unavailable.
		if pointer, err := c.metastore.readPointer(ctx, ident); err == nil && pointer.location == last.MetadataLocation() {
			return last, nil
		}
	}

	tbl, err := c.client.LoadTable(ctx, c.escapeIdentifier(ident))
	if err == nil && c.metastore != nil {
		c.parsed.remember(ident, tbl)
	}
	return tbl, err //nolint:wrapcheck // LoadTable wraps the error.
}
