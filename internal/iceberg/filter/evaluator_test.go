package filter

import (
	"fmt"
	"math/rand/v2"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/localtable"
)

// Without type promotion, iceberg-go's scan planning is an independent implementation.
func TestEvaluator_AgreesWithScanPlanning(t *testing.T) {
	for source, transforms := range map[int][]iceberg.Transform{
		1: {iceberg.VoidTransform{}, iceberg.IdentityTransform{}, iceberg.BucketTransform{NumBuckets: 3}, iceberg.TruncateTransform{Width: 5}},
		2: {iceberg.TruncateTransform{Width: 1}},
	} {
		for _, transform := range transforms {
			spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{source}, FieldID: 1000, Name: "part", Transform: transform})
			e := localtable.New(t, localtable.IDStringSchema, spec, nil)
			for i := 0; i < 20; i += 4 {
				e.AppendJSON(fmt.Sprintf(`{"id":%d,"s":"%[1]d"}`, i), fmt.Sprintf(`{"id":%d,"s":"%[1]d"}`, i+2))
			}
			tbl := e.AppendJSON(`{"id":null,"s":null}`)

			random := rand.New(rand.NewPCG(1, 2))
			for range 40 {
				where := randomPredicate(random) + []string{" and ", " or "}[random.IntN(2)] + randomPredicate(random)
				condition, err := Parse(where, tbl.Schema(), time.Now())
				require.NoError(t, err)
				tasks, err := tbl.Scan(table.WithRowFilter(condition)).PlanFiles(t.Context())
				require.NoError(t, err)
				want := map[string]bool{}
				for _, task := range tasks {
					want[task.File.FilePath()] = true
				}

				got, err := MatchingPaths(t.Context(), tbl, condition)
				require.NoError(t, err)
				require.Equal(t, want, got, "%s, partitioned by %s", where, transform)
			}
		}
	}
}

func randomPredicate(random *rand.Rand) string {
	forms := []string{"id = N", "id < N", "id <= N", "id > N", "not id < N", "id in (N, 7)", "s = 'N'", "s >= 'N'", "s is null", "id is not null"}
	return strings.ReplaceAll(forms[random.IntN(len(forms))], "N", strconv.Itoa(random.IntN(20)))
}
