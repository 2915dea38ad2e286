package parallel_test

import (
	"context"
	"errors"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"compactor/internal/parallel"
)

func TestInOrder_StartsTogetherAndEndsInOrder(t *testing.T) {
	items := []int{0, 1, 2, 3, 4, 5, 6, 7}
	var started sync.WaitGroup
	started.Add(len(items))

	var ended []int
	err := parallel.InOrder(t.Context(), len(items), items, func(_ context.Context, item int, awaitTurn func() error) error {
		started.Done()
		started.Wait()
		if item == 3 { // A call that needs no turn must not let the next overtake the earlier ones.
			return nil
		}
		err := awaitTurn()
		ended = append(ended, item)
		return err
	})
	require.NoError(t, err)
	require.Equal(t, []int{0, 1, 2, 4, 5, 6, 7}, ended)
}

func TestInOrder_NoTurnFollowsAFailure(t *testing.T) {
	failure := errors.New("injected")
	var ended []int
	err := parallel.InOrder(t.Context(), 4, []int{0, 1, 2, 3}, func(_ context.Context, item int, awaitTurn func() error) error {
		if err := awaitTurn(); err != nil {
			return err
		}
		ended = append(ended, item)
		if item == 1 {
			return failure
		}
		return nil
	})
	require.ErrorIs(t, err, failure)
	require.Equal(t, []int{0, 1}, ended)
}
