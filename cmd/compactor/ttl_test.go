package main

import (
	"fmt"
	"net/http"
	"testing"
	"time"

	"github.com/apache/iceberg-go"
	icebergcatalog "github.com/apache/iceberg-go/catalog"
	"github.com/stretchr/testify/require"

	"compactor/internal/iceberg/history"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// newThirtyDayTable returns a table with a ttl of 30 days, and rows that are 0, 35 and 60 days old.
func newThirtyDayTable(t *testing.T) *fixture {
	f := newFixture(t)
	f.writeConfig(string(f.mode), fmt.Sprintf("tables: [{match: %s, ttl: {column: day, older_than: 30d}}]", f.name()))
	schema := iceberg.NewSchema(0, iceberg.NestedField{ID: 1, Name: "day", Type: iceberg.PrimitiveTypes.Date})
	spec := iceberg.NewPartitionSpec(iceberg.PartitionField{SourceIDs: []int{1}, FieldID: 1000, Name: "day", Transform: iceberg.IdentityTransform{}})
	tabletest.Create(storetest.Context(t.Context(), f.directCatalog.Store()), t, f.directCatalog.Client(), f.ident, schema, icebergcatalog.WithPartitionSpec(&spec))

	date := func(age int) string { return time.Now().UTC().AddDate(0, 0, -age).Format(time.DateOnly) }
	tabletest.Append(t, f.load(), fmt.Sprintf(`[{"day": %q}, {"day": %q}, {"day": %q}]`, date(0), date(35), date(60)))
	return f
}

func TestTTL_Reports(t *testing.T) {
	t.Parallel()
	f := newThirtyDayTable(t)
	last := fmt.Sprintf("snapshot %d is the last that has these rows", *history.Head(f.load()))
	require.Equal(t, 2, f.compactor("ttl", "--config", f.config, "--all").code)
	require.Regexp(t, `ttl +due: would drop 2 partitions`, f.compactor(f.args("inspect")...).stdout)

	planned := f.compactor(f.args("ttl", "--dry-run")...).stdout
	require.Regexp(t, `would drop 2 partitions \(2 rows, \d+ B\) with day before `, planned)
	require.Contains(t, planned, last)

	done := f.compactor(f.args("run")...).stdout
	require.Regexp(t, `(?s)ttl +dropped 2 partitions .*compact .*Total: 2 old rows dropped`, done)
	require.Contains(t, done, last)
	require.NotContains(t, done, "rollback")
	require.Len(t, tabletest.Rows(t, f.load()), 1)
}

// One clock that is ahead must not remove rows early.
func TestTTL_UsesEarliestClock(t *testing.T) {
	t.Parallel()
	f := newThirtyDayTable(t)
	requireCutoff := func(lagDays, wantRows int) {
		t.Helper()
		rep := f.runOnTable("ttl", "--dry-run").step(t).TTL
		require.WithinDuration(t, time.Now().UTC().AddDate(0, 0, -30-lagDays).Add(-12*time.Hour), rep.Cutoff, time.Minute)
		require.EqualValues(t, wantRows, rep.Rows)
	}
	for _, server := range []*testenv.Proxy{f.catalog, f.s3} {
		for lagDays, wantRows := range map[int]int{10: 1, -40: 2} {
			server.Handle(testenv.Rule{Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
				header.Set("Date", time.Now().UTC().AddDate(0, 0, -lagDays).Format(http.TimeFormat))
				return status, body
			})})
			requireCutoff(max(0, lagDays), wantRows)
			server.ClearRules()
		}
	}

	f.now = func() time.Time { return time.Now().AddDate(1, 0, 0) }
	requireCutoff(0, 2)
}
