package main

import (
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/testing/storetest"
	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// Work in progress when --max-duration passes is committed. Otherwise, the next run would have to
// repeat it.
func TestMaxDuration_CommitsFinishedWork(t *testing.T) {
	t.Parallel()
	for _, args := range [][]string{{"compact", "--shard", "0/1", "--shard-run-id", "late"}, {"statistics"}} {
		f := newFixture(t)
		tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
		var clockOffset atomic.Int64
		f.now = func() time.Time { return time.Now().Add(time.Duration(clockOffset.Load())) }
		f.s3.Handle(testenv.Rule{
			Match: func(r *http.Request) bool {
				return r.Method == http.MethodGet && strings.HasSuffix(r.URL.Path, ".parquet")
			},
			Before: func(*http.Request) { clockOffset.Store(int64(2 * time.Hour)) },
		})

		r := f.runOnTable(args[0], append(args[1:], "--max-duration", "1h")...)
		require.Zero(t, r.code, r.stderr)
		require.Equal(t, string(outcome.Done), r.step(t).Status, r.stdout)
		require.Equal(t, 1, f.commitCount())
		require.True(t, f.isClaimFree())
	}
}

// Excluded namespaces, disabled tables and concurrently dropped tables do not fail a run.
func TestSelect_IgnoresExcludedAndDroppedTables(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	first := f.ident
	for _, name := range []string{"broken", "dropped"} {
		f.ident = table.Identifier{first[0], name}
		tabletest.AppendFilesInOneCommit(t, f.create(), 5, 1)
		f.leaveUnfinished()
	}
	f.ident = first
	tabletest.AppendFilesInOneCommit(t, f.create(), 8, 10)

	forbidden := first[0] + "_closed"
	require.NoError(t, f.directCatalog.Client().CreateNamespace(storetest.Context(t.Context(), f.directCatalog.Store()), table.Identifier{forbidden}, nil))
	f.writeConfig(string(f.mode), fmt.Sprintf("tables:\n  - {match: '%s.\"broken\"', disabled: true}\n", first[0]))
	for path, status := range map[string]int{"/namespaces/" + forbidden + "/tables": http.StatusForbidden, "/tables/broken": http.StatusInternalServerError} {
		f.catalog.Handle(testenv.Rule{
			Match:  func(r *http.Request) bool { return strings.HasSuffix(r.URL.Path, path) },
			Action: testenv.RespondWithoutForward(status, `{"error":{"message":"no","type":"Exception","code":500}}`),
		})
	}
	f.catalog.Handle(testenv.Rule{
		Match: func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) }, Times: 1,
		Before: func(*http.Request) {
			require.NoError(t, f.directCatalog.Client().DropTable(storetest.Context(t.Context(), f.directCatalog.Store()), table.Identifier{first[0], "dropped"}))
		},
	})

	r := f.compactor("compact", "--config", f.config, "-o", "json", first[0]+"*", "--exclude", forbidden+".*")
	require.Zero(t, r.code, r.stdout+r.stderr)

	reasons := map[string]string{}
	for _, entry := range r.multiTableReport(t).Tables {
		reasons[strings.TrimPrefix(entry.Table, first[0]+".")] = entry.Steps[0].Reason
	}
	require.Len(t, reasons, 3)
	require.Equal(t, "table disabled by the configuration or the compactor.disabled property", reasons["broken"])
	require.Equal(t, "the table was dropped or replaced during the run", reasons["dropped"])

	named := f.compactor("compact", "--config", f.config, first[0]+".dropped")
	require.Equal(t, 1, named.code, "an explicitly named table must exist")
}
