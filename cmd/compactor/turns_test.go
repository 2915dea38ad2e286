package main

import (
	"net/http"
	"path"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/require"

	"compactor/internal/testing/tabletest"
	"compactor/internal/testing/testenv"
)

// A table that outlasts its turn lets the next table go, and then uses the rest of the time.
func TestMaxDuration_TablesTakeTurns(t *testing.T) {
	testenv.SkipIfShort(t)
	t.Parallel()
	f := newFixture(t)
	large := f.ident
	f.ident = table.Identifier{large[0], "small"}
	tabletest.AppendFilesInOneCommit(t, f.create(), 6, 1)
	f.ident = large
	rows := tabletest.Rows(t, tabletest.AppendFilesInOneCommit(t, f.create(), 40, 10))

	var clockOffset atomic.Int64
	f.now = func() time.Time { return time.Now().Add(time.Duration(clockOffset.Load())) }
	f.catalog.Handle(testenv.Rule{
		Match:  func(r *http.Request) bool { return f.commitMatcher()(r.Method, r.URL.Path) },
		Before: func(*http.Request) { clockOffset.Store(int64(40 * time.Minute)) },
	})

	size := tabletest.LargestFileSize(t, f.load())
	r := f.compactor("compact", "--config", f.config, "-o", "json", "--max-duration", "1h", "--max-hold", "1ms",
		"--target-file-size", itoa(10*size), "--min-file-size", itoa(2*size), large[0]+".*")
	require.Zero(t, r.code, r.stdout+r.stderr)

	var commits []string
	for _, q := range f.catalog.Requests() {
		if q.Method == http.MethodPost && path.Base(path.Dir(q.Path)) == "tables" {
			commits = append(commits, path.Base(q.Path))
		}
	}
	require.GreaterOrEqual(t, len(commits), 3)
	require.Equal(t, []string{large[1], "small", large[1]}, commits[:3])

	steps := r.multiTableReport(t).Tables[0].Steps
	require.Len(t, steps, 1)
	require.Len(t, steps[0].Rounds, len(commits)-1)
	require.Equal(t, 2, strings.Count(r.stdout, `"bytes_moved"`), "each table has one count of pages")
	require.Zero(t, steps[0].GroupsLeft)
	require.Equal(t, rows, tabletest.Rows(t, f.load()))
}
