package engine

import (
	"context"

	"golang.org/x/sync/errgroup"

	"compactor/internal/parallel"
	"compactor/internal/parquet/splice"
)

// outputQueue builds several row groups at once, and passes them to an outputWriter in order. One goroutine calls its
// methods, and may use the writer only through them.
//
// That goroutine divides the rows before their size is known, so it relies on a forecast. The forecast takes in the
// result of a task only when the queue is full, which makes it independent of timing. It never extends past the end of a file.
type outputQueue struct {
	output     *outputWriter
	share      *resourceShare
	work       *errgroup.Group // runs the tasks; its context is the one that the methods receive
	newBuilder func() *splice.Builder
	// measuresFirst builds the first row group alone, because the inputs predict its size too poorly.
	measuresFirst bool

	forecast outputPosition // after all tasks
	tasks    []*outputTask
	idle     []*splice.Builder

	// Totals of the tasks.
	rowGroups, rows, bytes int64
}

// outputTask is a use of the writer that follows all earlier ones.
type outputTask struct {
	builder     *splice.Builder // nil if the task has no row group
	rows, bytes int64

	done     chan struct{}  // closed if the task succeeds
	position outputPosition // of the writer by then
}

// queuedRows are the rows of an output row group.
type queuedRows struct {
	rows       rows
	count      int64
	bytes      int64  // memory for building them; 0 if the caller accounts for it
	isCutShort bool   // see outputWriter.write
	release    func() // called once the rows are no longer needed, even after an error
}

// write starts to build and write a row group. It returns once there is room for another one like it.
func (q *outputQueue) write(ctx context.Context, r queuedRows) error {
	q.share.grow()
	isFull := func() bool { // One row group can be written while each worker builds another.
		awaitsFirst := q.measuresFirst && q.forecast.sizer.rowsDone == 0
		return q.rowGroups > q.share.workers.Size() || q.bytes+r.bytes > q.share.outputBytes() || awaitsFirst
	}
	if err := q.collectWhile(ctx, isFull); err != nil {
		r.release()
		return err
	}

	if len(q.idle) == 0 {
		q.idle = append(q.idle, q.newBuilder())
	}
	builder := q.idle[0]
	q.idle = q.idle[1:]
	q.rowGroups++

	q.start(ctx, &outputTask{builder: builder, rows: r.count, bytes: r.bytes}, func(awaitTurn func() error) error {
		defer r.release()
		return q.output.writeInTurn(ctx, builder, r.rows, r.isCutShort, awaitTurn)
	})
	return q.collectWhile(ctx, isFull)
}

// closeIfFull queues outputWriter.closeIfFull. If that is expected to end the file, it waits for the outcome.
func (q *outputQueue) closeIfFull(ctx context.Context, next int64) error {
	if err := q.then(ctx, func() error { return q.output.closeIfFull(ctx, next) }); err != nil {
		return err
	}
	return q.collectWhile(ctx, func() bool { return q.forecast.isNearlyFull(next) })
}

// then calls use, which may use the writer, after the queued tasks. It does not wait for them.
func (q *outputQueue) then(ctx context.Context, use func() error) error {
	if q.rowGroups == 0 {
		return q.drain(ctx, use)
	}
	q.start(ctx, &outputTask{}, func(awaitTurn func() error) error {
		if err := awaitTurn(); err != nil {
			return err
		}
		return use()
	})
	return nil
}

// drain waits for all tasks and then calls use, which may use the writer.
func (q *outputQueue) drain(ctx context.Context, use func() error) error {
	if err := q.collectWhile(ctx, func() bool { return true }); err != nil {
		return err
	}
	err := use()
	q.forecast = q.output.position()
	return err
}

// start runs a task in the background. do must call awaitTurn before it uses the writer or succeeds.
func (q *outputQueue) start(ctx context.Context, task *outputTask, do func(awaitTurn func() error) error) {
	awaitTurn := func() error { return nil }
	if n := len(q.tasks); n > 0 {
		previous := q.tasks[n-1]
		awaitTurn = func() error { return parallel.Await(ctx, previous.done) }
	}

	task.done = make(chan struct{})
	q.tasks = append(q.tasks, task)
	q.rows += task.rows
	q.bytes += task.bytes
	q.forecast.unwritten += task.rows

	q.work.Go(func() (err error) {
		defer parallel.Recover(&err)
		if err := do(awaitTurn); err != nil {
			return err
		}
		task.position = q.output.position()
		close(task.done)
		return nil
	})
}

// collectWhile waits for the oldest task and corrects the forecast, as long as there is a task and mustWait is true.
func (q *outputQueue) collectWhile(ctx context.Context, mustWait func() bool) error {
	for len(q.tasks) > 0 && mustWait() {
		task := q.tasks[0]
		if err := parallel.Await(ctx, task.done); err != nil {
			return err
		}

		q.tasks = q.tasks[1:]
		q.rows -= task.rows
		q.bytes -= task.bytes
		q.forecast = task.position
		q.forecast.unwritten += q.rows
		if task.builder != nil {
			q.idle = append(q.idle, task.builder)
			q.rowGroups--
		}
	}
	return nil
}
