package schema

import (
	"slices"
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

	mu         sync.Mutex
	lastStored []parquet.SchemaElement // of the last file, before the name mapping
	last       *Schema
}

// Resolve is like the Resolve function but first applies the name mapping. The result may be shared
// between files and must not be modified.
func (r *Resolver) Resolve(footer *parquet.FileMetaData) (*Schema, error) {
	if s := r.cached(footer.Schema); s != nil {
		return s, s.checkColumnCount(footer)
	}

	stored := slices.Clone(footer.Schema)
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
	r.lastStored = stored
	r.last = s
	return s, nil
}

func (r *Resolver) cached(stored []parquet.SchemaElement) *Schema {
	r.mu.Lock()
	defer r.mu.Unlock()
	if !slices.EqualFunc(stored, r.lastStored, equalElements) {
		return nil
	}
	return r.last
}

// equalElements is like reflect.DeepEqual, which is too slow to call for each column of each file.
func equalElements(a, b parquet.SchemaElement) bool {
	shareIfEqual(&a.Type, b.Type)
	shareIfEqual(&a.Repetition, b.Repetition)
	shareIfEqual(&a.Converted, b.Converted)
	shareIfEqual(&a.FieldID, b.FieldID)
	return a == b
}

func shareIfEqual[T comparable](a **T, b *T) {
	if *a != nil && b != nil && **a == *b {
		*a = b
	}
}
