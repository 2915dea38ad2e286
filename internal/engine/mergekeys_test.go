package engine

import (
	"testing"

	"github.com/apache/iceberg-go"
	"github.com/stretchr/testify/require"

	"compactor/internal/engine/datafile"
	"compactor/internal/outcome"
	"compactor/internal/planner"
	"compactor/internal/tableio"
	"compactor/internal/testing/localtable"
)

func TestMergeKeys_DetectsMismatch(t *testing.T) {
	e := newFixture(t, localtable.IDStringSchema, *iceberg.UnpartitionedSpec, nil)
	e.AppendSeries(0, 100)
	for _, key := range []string{`{"id":1}`, `{"id":null}`, `{"id":3}`} {
		e.DeleteByColumn(1, key)
	}
	tbl, planned := e.Load(), e.plan(planner.Options{MinInputFiles: 2})
	storage, err := tableio.New().Open(t.Context(), tbl)
	require.NoError(t, err)
	keys, err := datafile.KeySchema(tbl, []int{1})
	require.NoError(t, err)

	m, s := &deleteMerger{tbl: tbl, plan: planned, storage: storage}, planner.NewMerges(tbl, planned, planner.MergeOptions{}).Partitions[0]
	all := s.Deletes
	s.Deletes = all[:2]
	merged, err := m.mergeKeys(t.Context(), s)
	require.NoError(t, err)

	require.ErrorIs(t, m.verifyKeys(t.Context(), all, keys, merged[0]), outcome.ErrIntegrity, "a missing key")
	require.ErrorIs(t, m.verifyKeys(t.Context(), all[:1], keys, merged[0]), outcome.ErrIntegrity, "an extra key")
	require.ErrorIs(t, m.verifyKeys(t.Context(), all[1:], keys, merged[0]), outcome.ErrIntegrity, "another key")
}
