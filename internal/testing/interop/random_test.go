//go:build interop

package interop

import (
	"fmt"
	"math/rand/v2"
	"os"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	icebergtable "github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// seedVariable is the environment variable that reproduces a failure from its logged seed.
const seedVariable = "INTEROP_SEED"

// firstSeed returns the seed from the environment and true, or a new seed and false.
func firstSeed(t *testing.T) (seed uint64, repeat bool) {
	t.Helper()
	env := os.Getenv(seedVariable)
	if env == "" {
		return uint64(time.Now().Unix()) * 1000, false
	}
	seed, err := strconv.ParseUint(env, 10, 64)
	require.NoError(t, err)
	return seed, true
}

func TestRandomTables(t *testing.T) {
	seed, repeat := firstSeed(t)
	t.Logf("first seed %d; set %s=SEED to reproduce a table", seed, seedVariable)
	h := newHarness(t)
	for end := seed + randomTables; seed < end; seed++ {
		t.Run(fmt.Sprint(seed), func(t *testing.T) { h.checkRandomTable(t, seed) })
		if repeat {
			return
		}
	}
}

// checkRandomTable generates a table and checks that maintenance preserves its rows.
func (h *harness) checkRandomTable(t *testing.T, seed uint64) {
	t.Helper()
	inner := &harness{t: t, lake: h.lake, bucket: h.bucket, claim: h.claim}
	rt := &randomTable{t: t, r: rand.New(rand.NewPCG(seed, 0))}
	defer func() {
		if t.Failed() {
			t.Logf("seed %d: %s", seed, strings.Join(rt.history, "\n  "))
		}
	}()

	name := fmt.Sprintf("t%d", seed)
	rt.create(inner.catalog(), icebergtable.Identifier{h.lake.Namespace, name})
	rt.populate()

	var conditions []string
	require.NoError(t, python.eval(t, fmt.Sprintf("result = probes(%q)", h.table(name)), &conditions))
	conditions = slices.DeleteFunc(conditions, rt.triggersPruningBug)
	before := inner.scan(name, []reader{duckDBReader}, conditions...)
	require.Len(t, before[0].rows, len(rt.ids), "rows that DuckDB reads before maintenance")

	flags := [][]string{{"--rewrite-all"}, {"--min-input-files", "2"}, {"--rewrite-all", "--target-file-size", "2KiB"}}
	if !rt.hasEqualityDeletes { // These flags keep equality deletes, which PyIceberg cannot read.
		flags = append(flags, []string{"--min-input-files", "1000", "--rewrite-deletes"})
	}
	code, steps, log := inner.compactThenRun(name, append(pick(rt.r, flags), "--verify")...)
	require.Zero(t, code, "%+v\n%s", steps, log)
	inner.mustRun(name, "check", "--read-data") // Older snapshots may have malformed manifests.

	for i, s := range inner.scan(name, []reader{duckDBReader}, conditions...) {
		assert.Equal(t, before[i].rows, s.rows, "where %q", s.where)
	}

	ids, err := reader{"PyIceberg", python, "pyiceberg_ids(%q, %q)"}.rows(t, h.table(name), "")
	require.NoError(t, err)
	want := make([]string, 0, len(rt.ids))
	for _, id := range rt.ids {
		want = append(want, fmt.Sprint(id))
	}
	slices.Sort(want)
	assert.Equal(t, want, ids, "ids that PyIceberg reads")
}

// triggersPruningBug reports whether a condition uses a column that is or was partitioned by month
// or day. DuckDB searches the wrong partition for times before 1970.
func (rt *randomTable) triggersPruningBug(condition string) bool {
	for _, spec := range rt.tbl.Metadata().PartitionSpecs() {
		for _, part := range spec.Fields() {
			name, ok := rt.tbl.Schema().FindColumnName(part.SourceIDs[0])
			transform := part.Transform.String()
			if ok && (transform == "month" || transform == "day") && strings.HasPrefix(condition, strconv.Quote(name)) {
				return true
			}
		}
	}
	return false
}
