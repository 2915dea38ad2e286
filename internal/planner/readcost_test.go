package planner

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestQuietPartition_LosesDeletedRows(t *testing.T) {
	r := newReplay(t, false)
	r.addLayer(2)
	r.commit(time.Hour)
	r.addPositions("0", r.entries[0].Path(), r.entries[0].File.Count()/5)
	r.addPositions("0", r.entries[1].Path(), r.entries[1].File.Count()/50)
	require.Zero(t, r.run())

	r.commit(quietPeriod)
	require.Equal(t, 1, r.run())
}
