package schema

import (
	"bytes"
	"sync"

	"github.com/apache/iceberg-go"

	"compactor/internal/parquet"
)

// Resolver maps a table's fields to the columns of its files. It caches the last result, because
// consecutive files usually come from the same writer. It is safe for concurrent use.
type Resolver struct {
	Schema *iceberg.Schema
	// NameMapping is the optional name mapping for files without field IDs.
	NameMapping iceberg.NameMapping
	Keep        Keep

	mu      sync.Mutex
	lastRaw []byte // serialized schema of the last file
	last    *Schema
}

// Resolve is like the Resolve function but first applies the name mapping. The result may be shared
// between files and must not be modified.
func (r *Resolver) Resolve(footer *parquet.FileMetaData) (*Schema, error) {
	if s := r.cached(footer.RawSchema); s != nil {
		return s, s.checkColumnCount(footer)
	}

	if r.NameMapping != nil {
		if err := ApplyNameMapping(footer, r.NameMapping); err != nil {
			return nil, err
		}
	}
	s, err := Resolve(r.Schema, footer, r.Keep)
	if err != nil {
		return nil, err
	}

	r.mu.Lock()
	defer r.mu.Unlock()
	r.lastRaw = footer.RawSchema
	r.last = s
	return s, nil
}

func (r *Resolver) cached(raw []byte) *Schema {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.last == nil || len(raw) == 0 || !bytes.Equal(raw, r.lastRaw) {
		return nil
	}
	return r.last
}
