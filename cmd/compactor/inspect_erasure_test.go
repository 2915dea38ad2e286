package main

import (
	"strings"
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/inspect"
	"compactor/internal/testing/tabletest"
)

func TestInspect_AddsUpErasure(t *testing.T) {
	t.Parallel()
	l := newLocalTable(t)
	erasure := func() *inspect.Erasure {
		var doc inspect.Report
		l.decode("inspect", &doc)
		return doc.Tables[0].Erasure
	}
	require.Nil(t, erasure())

	l.setProperties(iceberg.Properties{"compactor.compact.apply-deletes-every": "7d"})
	require.Regexp(t, `erasure +deleted rows should be gone after 22d: 7d \(compact.apply_deletes_every\)`, l.requireExit(0, "inspect watched.events"))
	delays := strings.Join(erasure().Delays, "\n")
	require.Regexp(t, `(?s)expire.enabled.*orphans.enabled.*streaming writer .* 30d.*twice the grace period \(14d\)`, delays)
	require.NotRegexp(t, `refs|snapshots stay`, delays)

	l.env["COMPACTOR_DEFAULTS_EXPIRE_ENABLED"] = "true"
	l.env["COMPACTOR_DEFAULTS_ORPHANS_ENABLED"] = "true"
	l.env["COMPACTOR_DEFAULTS_EXPIRE_USE_TRASH"] = "false"
	l.env["COMPACTOR_DEFAULTS_EXPIRE_STREAM_MAX_AGE"] = "0s"
	l.setProperties(iceberg.Properties{"history.expire.min-snapshots-to-keep": "10"})
	require.NoError(t, l.tbl.Refresh(t.Context()))
	tabletest.AppendToBranch(t, l.tbl, "audit", tabletest.SequentialRows(100, 1))
	require.Equal(t, "15d", erasure().Total)
	require.Equal(t, []string{"other refs keep the rows of their snapshots: branch audit", "the last 10 snapshots stay, however old they are"}, erasure().Delays)
}
