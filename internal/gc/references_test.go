package gc

import (
	"maps"
	"slices"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
	"compactor/internal/store/tablepath"
)

// A delete file refers to a data file without requiring it. Whichever manifest is read first, that must not hide that
// a live file is missing.
func TestReferences_LiveFileMustExist(t *testing.T) {
	t.Parallel()
	const inside, outside = "s3://b/t/data/a.parquet", "s3://b/elsewhere/a.parquet"
	for _, order := range [][]bool{{true, false}, {false, true}} {
		refs := newReferences([]string{"s3://b/t"})
		for _, live := range order {
			refs.add(inside, live)
			refs.add(outside, live)
		}
		refs.add("s3://b/elsewhere/gone.parquet", false)

		require.Equal(t, map[tablepath.Hash]bool{tablepath.Parse(inside).Hash(): true}, (&listing{refs: refs}).absentFromRoots(), order)
		require.Equal(t, []string{outside}, slices.Collect(maps.Values(refs.outsideSamples)), order)
	}
}

// The last check before a delete does not rely on the plan having omitted the referenced files.
func TestOrphans_SparesAnyReferencedFile(t *testing.T) {
	t.Parallel()
	o := &Orphans{refs: newReferences(nil)}
	o.refs.add("s3://b/t/data/a.parquet", true)

	require.True(t, o.spare(result.OrphanFile{Path: "s3://b/t/data/a.parquet"}))
	require.False(t, o.spare(result.OrphanFile{Path: "s3://b/t/data/b.parquet"}))
}

// The root of the file system holds the files of everyone.
func TestOrphanRoots_RejectsTableWithoutDirectory(t *testing.T) {
	t.Parallel()
	meta, err := table.NewMetadata(iceberg.NewSchema(0), iceberg.UnpartitionedSpec, table.UnsortedSortOrder, "/", nil)
	require.NoError(t, err)
	_, _, err = orphanRoots(table.New(nil, meta, "", nil, nil), nil)
	require.ErrorIs(t, err, outcome.ErrSkipped)
}
