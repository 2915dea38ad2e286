package engine

import (
	"testing"

	"github.com/stretchr/testify/assert"

	"compactor/internal/parquet/splice"
	"compactor/internal/planner"
)

func TestTrialLanes_InheritanceFollowsOrderNotTiming(t *testing.T) {
	lanes := newTrialLanes(1)
	small, large := planner.Group{Bytes: 1}, planner.Group{Bytes: maxInheritingBytes + 1}
	first, unrelated, second := lanes.join(small), lanes.join(large), lanes.join(small)
	third, fourth := lanes.join(small), lanes.join(small)
	for _, trials := range []*groupTrials{first, unrelated, second} {
		assert.Nil(t, trials.inherit())
	}

	second.bequeath(splice.Decisions{"second": {}})
	assert.Contains(t, fourth.inherit(), "second")

	go first.bequeath(splice.Decisions{"first": {}})
	assert.Contains(t, third.inherit(), "first")
}
