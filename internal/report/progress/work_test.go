package progress

import (
	"bytes"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"
)

func TestWork_ShowsWholeStep(t *testing.T) {
	s := New(Options{})
	defer s.Close()
	task := s.StartPhase("db.t compact", "planning")
	task.SetWork(Work{Groups: 8, Bytes: 90 << 20})
	require.Equal(t, "0 of 8 groups, 0 B of 90 MiB", task.status(time.Now()))

	// A wait for the claim interrupts the display, but not the estimate.
	task.SetActivity("waiting for the claim")
	task.SetWork(Work{GroupsDone: 4, Groups: 8, BytesDone: 60 << 20, Bytes: 90 << 20})
	later := task.work.started.Add(40 * time.Second)
	require.Contains(t, task.status(later), "waiting for the claim")
	task.SetActivity(Working)
	const want = "4 of 8 groups, 60 of 90 MiB, about 20s left"
	require.Equal(t, want, task.status(later))

	var log bytes.Buffer
	task.log(zerolog.New(&log), later)
	require.Contains(t, log.String(), want)
}
