package main

import (
	"math/rand/v2"
	"testing"

	"github.com/apache/arrow-go/v18/arrow/array"
	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// A sort of many times the target size leaves no overlap, however short max_hold is.
func TestSort_PointLookupReadsOneFile(t *testing.T) {
	testenv.Integration(t)
	t.Parallel()
	for name, flags := range map[string][]string{
		"held claim":   {"--max-hold", "1ms"},
		"no claim":     {"--max-hold", "1ms", "--claim-mode", "none"},
		"commit scope": {"--max-hold", "1ms", "--claim-scope", "commit"},
		"shard":        {"--max-hold", "1ms", "--shard", "0/1", "--shard-run-id", "a"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			f := newFixture(t)
			sc := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "id", Type: iceberg.PrimitiveTypes.Int64})
			tabletest.Create(storetest.Context(t.Context(), f.directCatalog.Store()), t, f.directCatalog.Client(), f.ident, sc, props("write.target-file-size-bytes", "131072"))
			random := rand.New(rand.NewPCG(1, 1))
			addFiles(t, f.load(), 24, func(b *array.RecordBuilder) {
				for range 6000 {
					b.Field(0).(*array.Int64Builder).Append(random.Int64())
				}
			})

			r := f.compact(append([]string{"--sort-order", "id"}, flags...)...)
			require.Equal(t, 0, r.code, r.stderr)
			require.NotContains(t, r.stdout, "sort_notes")
			require.Greater(t, r.step(t).Rewritten.FilesOut, 4)

			again := f.compact("--sort-order", "id").step(t)
			require.EqualValues(t, outcome.NothingToDo, again.Status)
			require.Equal(t, []int{1}, maxDepths(again.OverlapBefore))
		})
	}
}
