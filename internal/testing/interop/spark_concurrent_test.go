//go:build interop && spark

package interop

import (
	"fmt"
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/testing/testenv"
	"compactor/pkg/claim"
)

// forEachSparkTable calls do with inserts, updates, deletes and merges for copy-on-write and
// merge-on-read tables in every format version. The claim mode and scope vary between the cases.
func forEachSparkTable(t *testing.T, do func(h *harness, changes []change)) {
	t.Helper()
	merge := scriptChange(spark, `sql("""MERGE INTO lake.{t} t USING (SELECT id, 'merged' AS s FROM range({i}, {i} + 150, 50)) m ON t.id = m.id
		WHEN MATCHED THEN UPDATE SET s = m.s WHEN NOT MATCHED THEN INSERT *""")`, func(rows map[int64]string, i int64) {
		for id := i; id < i+150; id += 50 {
			rows[id] = "merged"
		}
	})

	for _, c := range []struct {
		version   int
		writeMode string
		claim     claim.Mode
		flags     []string
	}{
		{1, "copy-on-write", claim.ModeBakery, nil},
		{1, "copy-on-write", claim.ModeColdFront, []string{"--claim-scope", "commit"}},
		{2, "merge-on-read", claim.ModeNone, nil},
		{2, "copy-on-write", claim.ModeAdvisory, []string{"--claim-scope", "commit"}},
		{3, "merge-on-read", claim.ModeBakery, []string{"--claim-scope", "commit"}},
		{3, "copy-on-write", claim.ModeColdFront, nil},
	} {
		t.Run(fmt.Sprintf("version %d, %s, %s %v", c.version, c.writeMode, c.claim, c.flags), func(t *testing.T) {
			h := newHarness(t)
			h.setClaimMode(c.claim)
			h.compactFlags = c.flags
			h.spark("t", fmt.Sprintf(`CREATE TABLE {t} (id BIGINT, s STRING) USING iceberg TBLPROPERTIES ('format-version'='%d',
				'write.delete.mode'='%[2]s', 'write.update.mode'='%[2]s', 'write.merge.mode'='%[2]s', 'write.data.path'='%[3]s')`, c.version, c.writeMode, h.dataPath("t")),
				"INSERT INTO {t} SELECT id, 'old' FROM range(100)")

			do(h, append(sqlChanges(spark, "sql(%q)"), merge))
			h.checkFilters("after concurrent Spark writes", "t")
		})
	}
}

func TestCompact_ConcurrentSpark(t *testing.T) {
	forEachSparkTable(t, func(h *harness, changes []change) { h.compactDuringWrites("t", initialRows(), changes, writeDuration) })
}

// Spark always commits after compactor's last table load and before its commit request arrives.
func TestCompact_SparkCommitsFirst(t *testing.T) {
	forEachSparkTable(t, func(h *harness, changes []change) {
		rows, direct := initialRows(), h.lake
		proxy := testenv.NewProxy(h.t, direct.CatalogURI)
		proxied := *direct
		proxied.CatalogURI = proxy.URL
		h.lake = &proxied

		for i := range 2 * int64(len(changes)) {
			c, failed := changes[i%int64(len(changes))], make(chan error, 1)
			proxy.Handle(testenv.Rule{
				Match: testenv.MethodPath(http.MethodPost, "**/tables/t"), Times: 1,
				Before: func(*http.Request) { failed <- c.commit(h, "t", i) },
			})

			code, steps, log := h.compactor("t", "compact", slices.Concat(h.compactFlags, []string{"--rewrite-all", "--verify"})...)
			require.Zero(h.t, code, "round %d: %s\n%s", i, steps[0].Reason, log)
			require.NoError(h.t, <-failed)
			require.Equal(h.t, "done", steps[0].Status, "round %d", i)
			require.Len(h.t, steps[0].Foreign, 1, "round %d", i)

			c.apply(rows, i)
			h.requireRows("t", rows)
		}
	})
}
