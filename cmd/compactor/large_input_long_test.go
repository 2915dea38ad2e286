//go:build long

package main

import (
	"context"
	"crypto/rand"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
)

// A 301 MB file with several row groups is compacted along with four tiny files, using the default
// settings.
func TestCompact_LargeFileWithManyRowGroups(t *testing.T) {
	f := newFixture(t)
	sc := iceberg.NewSchema(0,
		iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64},
		iceberg.NestedField{ID: 2, Name: "s", Type: iceberg.PrimitiveTypes.Binary},
	)
	tabletest.Create(storetest.Context(context.Background(), f.directCatalog.Store()), t, f.directCatalog.Client(), f.ident, sc)
	fill := func(n int) func(*array.RecordBuilder) {
		return func(b *array.RecordBuilder) {
			raw := make([]byte, 56)
			for i := range n {
				_, err := rand.Read(raw)
				require.NoError(t, err)
				b.Field(0).(*array.Int64Builder).Append(int64(i))
				b.Field(1).(*array.BinaryBuilder).Append(raw)
			}
		}
	}

	tbl := addFiles(t, f.load(), 1, fill(5_200_000))
	addFiles(t, tbl, 4, fill(10))
	require.Equal(t, int64(5_200_040), rowCount(t, f.load()))

	r := f.compact("--verify")
	require.Equal(t, 0, r.code, r.stdout+r.stderr)
	require.Equal(t, int64(5_200_040), rowCount(t, f.load()))
}

// Compacting 1 GiB of input stays within the documented memory limit.
func TestMemory_OneGiBInput(t *testing.T) { requireCompactsWithinMemory(t, 64, 512) }
