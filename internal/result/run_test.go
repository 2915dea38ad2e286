package result_test

import (
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/outcome"
	"compactor/internal/result"
)

func TestWorkLeft_StoppedTable(t *testing.T) {
	stopped := result.Table{Error: "db.events was not started: received interrupt"}
	stopped.Close(outcome.Signal(syscall.SIGINT))
	require.Equal(t, result.WorkLeft{TablesNotReached: 1, Behind: []result.BehindTable{{Reason: result.NotReached}}}, result.Run{Tables: []result.Table{stopped}}.CountWorkLeft())
}
