package parallel

import "context"

// InOrder is like ForEach for calls whose last part must run in the order of the items, one call at a time. do calls
// awaitTurn before that part. awaitTurn returns nil once all earlier calls have succeeded, and an error if they never
// will. It may be called repeatedly or not at all.
func InOrder[T any](ctx context.Context, limit int, items []T, do func(ctx context.Context, item T, awaitTurn func() error) error) error {
	if limit <= 1 || len(items) <= 1 {
		return oneByOne(ctx, items, do)
	}

	turns := make([]chan struct{}, len(items)+1)
	for i := range turns {
		turns[i] = make(chan struct{})
	}
	close(turns[0])

	return ForEach(ctx, limit, items, func(ctx context.Context, i int, item T) error {
		awaitTurn := func() error { return Await(ctx, turns[i]) }
		if err := do(ctx, item, awaitTurn); err != nil {
			return err
		}
		if err := awaitTurn(); err != nil {
			return err
		}
		close(turns[i+1])
		return nil
	})
}

// oneByOne is InOrder without the cost of goroutines and channels, which a wide table would pay for each column.
func oneByOne[T any](ctx context.Context, items []T, do func(ctx context.Context, item T, awaitTurn func() error) error) (err error) {
	defer Recover(&err)
	for _, item := range items {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err := do(ctx, item, func() error { return nil }); err != nil {
			return err
		}
	}
	return nil
}

// Await waits until done is closed. If ctx ends first, it returns the cause.
func Await(ctx context.Context, done <-chan struct{}) error {
	select {
	case <-done:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}
