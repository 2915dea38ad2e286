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
	require.Regexp(t, `ttl +would drop 2 partitions`, f.textOf("inspect"))

	planned := f.textOf("ttl", "--dry-run")
	require.Regexp(t, `would drop 2 partitions \(2 rows, [\d.]+ KiB\) with day before `, planned)
	require.Contains(t, planned, last)

	done := f.textOf("run")
	require.Regexp(t, `(?s)ttl +dropped 2 partitions .*compact .*Total: 2 old rows dropped`, done)
	require.Contains(t, done, last)
	require.Regexp(t, `undo +compactor ttl --undo .*`+f.ident[1], done)
	require.Contains(t, done, "with day before "+time.Now().UTC().AddDate(0, 0, -34).Format(time.DateOnly)+"\n")
	require.NotContains(t, done, "rollback")
	require.Len(t, tabletest.Rows(t, f.load()), 1)
}

// One clock that is ahead must not remove rows early.
func TestTTL_UsesEarliestClock(t *testing.T) {
	t.Parallel()
	f := newThirtyDayTable(t)
	requireCutoff := func(lag time.Duration, wantRows int) {
		t.Helper()
		r := f.runOnTable("ttl", "--dry-run")
		require.Zero(t, r.code, r.stdout)
		rep := r.step(t).TTL
		require.WithinDuration(t, time.Now().UTC().AddDate(0, 0, -30).Add(-12*time.Hour-lag), rep.Cutoff, time.Minute)
		require.EqualValues(t, wantRows, rep.Rows)
	}
	for _, tt := range []struct {
		server   *testenv.Proxy
		lag      time.Duration
		wantRows int
	}{
		{f.catalog, 10 * 24 * time.Hour, 1},
		{f.catalog, -40 * 24 * time.Hour, 2},
		// The SDK signs with the time that the store reports, and the real store tolerates 15 minutes.
		{f.s3, 10 * time.Minute, 2},
		{f.s3, -10 * time.Minute, 2},
	} {
		tt.server.Handle(testenv.Rule{Action: testenv.RewriteResponse(func(status int, header http.Header, body []byte) (int, []byte) {
			header.Set("Date", time.Now().UTC().Add(-tt.lag).Format(http.TimeFormat))
			return status, body
		})})
		requireCutoff(max(0, tt.lag), tt.wantRows)
		tt.server.ClearRules()
	}

	f.now = func() time.Time { return time.Now().AddDate(1, 0, 0) }
	requireCutoff(0, 2)
}
