package engine

import (
	"context"
	"strings"
	"testing"

	"github.com/apache/iceberg-go/table"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"compactor/internal/planner"
	"compactor/internal/planner/tableplan"
	"compactor/internal/testing/localtable"
)

// Inspect inspects a plan with a sample of its own.
func Inspect(ctx context.Context, tbl *table.Table, p *planner.Plan) error {
	return new(Sample).Inspect(ctx, tbl, p)
}

// No file of a synthetic table exists, so exactly the opened files are skipped.
func TestSample_IsBoundedAndSpreadOverAllGroups(t *testing.T) {
	tbl := localtable.NewSynthetic(t, t.TempDir(), localtable.Synthetic{Commits: 3000, Partitions: 10}).Load()
	p, err := tableplan.NewBatches(planner.Options{}, "").Next(t.Context(), tbl)
	require.NoError(t, err)

	var sample Sample
	require.NoError(t, sample.Inspect(t.Context(), tbl, p))
	opened, isPartial := sample.Opened()
	assert.Equal(t, 256, opened)
	assert.True(t, isPartial)
	require.Len(t, p.Groups, 10)
	left := 0
	for _, g := range p.Groups {
		assert.InDelta(t, 300-25.6, len(g.Files), 1)
		left += len(g.Files)
	}
	assert.Equal(t, 3000-opened, left)

	for range 20 {
		require.NoError(t, sample.Inspect(t.Context(), tbl, p))
	}
	opened, _ = sample.Opened()
	assert.InDelta(t, maxSampledFiles, opened, 1)
}

func TestSample_UnusableDeleteAffectsUnopenedFiles(t *testing.T) {
	tbl := localtable.NewSynthetic(t, t.TempDir(), localtable.Synthetic{Commits: 1000, Deletes: localtable.AnyKeys}).Load()
	p, err := tableplan.NewBatches(planner.Options{}, "").Next(t.Context(), tbl)
	require.NoError(t, err)
	require.Len(t, p.Groups, 1)

	skipped, err := new(Sample).FindUnusable(t.Context(), tbl, p.Groups[0].Files)
	require.NoError(t, err)
	assert.Greater(t, len(skipped), 990)
	assert.True(t, strings.HasPrefix(skipped[0].Err.Error(), "delete file "), skipped[0].Err)
}

func TestSample_CoversSmallPlan(t *testing.T) {
	e, _ := newRemoteFixture(t, 2)
	var sample Sample
	require.NoError(t, sample.Inspect(t.Context(), e.Load(), e.plan(planner.Options{})))
	opened, isPartial := sample.Opened()
	assert.Equal(t, 10, opened)
	assert.False(t, isPartial)
}
