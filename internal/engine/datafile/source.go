package datafile

import (
	"context"

	"github.com/apache/iceberg-go/table"

	"compactor/internal/store/tableio"
)

// Source is a table together with the I/O through which its files are read.
type Source struct {
	Table *table.Table
	Files *tableio.Files
}

// NewSource returns a Source that reads the files of tbl directly from the object store.
func NewSource(tbl *table.Table) Source { return Source{Table: tbl, Files: tableio.New()} }

// WithCache returns a copy of s that reads through cache.
func (s Source) WithCache(cache *tableio.Cache) Source {
	s.Files = s.Files.WithCache(cache)
	return s
}

// Open returns the table's storage, bound to ctx.
func (s Source) Open(ctx context.Context) (*tableio.Storage, error) {
	return s.Files.Open(ctx, s.Table)
}
