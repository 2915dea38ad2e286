package engine

import (
	"context"

	"golang.org/x/sync/errgroup"

	"compactor/internal/parallel"
	"compactor/internal/parquet/splice"
)

// outputQueue encodes several output row groups at once, and passes them to an outputWriter in order. One goroutine
// calls its methods, and may use the writer only through them.
//
// That goroutine must decide where row groups and files end before the queued row groups are encoded. It therefore
// relies on the field forecast, an estimate of how full the open file will be once they are written. Measured sizes
// replace estimated ones only when the goroutine has to wait, as when the queue is full, and not whenever a row group
// happens to finish. That makes the outputs independent of timing. The goroutine also waits when a file is expected to
// be full, so that the next file is planned from measured sizes.
type outputQueue struct {
	output *outputWriter
	share  *resourceShare
	// work runs the queued operations. The queue's methods must be called with its context.
	work       *errgroup.Group
	newBuilder func() *splice.Builder
	// finishesFirst makes the queue finish the first row group before it starts another, so that the others can use its
	// size and its decisions. Without it, row groups are encoded concurrently from the start.
	finishesFirst bool

	// forecast estimates how many rows will be written, and how full the open file will be, once all queued operations
	// have finished.
	forecast outputPosition
	// tasks are the queued operations, oldest first. A finished one stays until collectWhile removes it.
	tasks []*outputTask
	idle  []*splice.Builder // builders that no task uses
	// decisions are those of the last task that was collected. The next row group starts with them.
	decisions splice.Decisions

	// rowGroups, rows and bytes total the queued operations: the row groups that they write, the rows in those, and the
	// memory for encoding them.
	rowGroups, rows, bytes int64
}

// outputTask is an operation in an outputQueue, such as writing a row group or closing a file. These operations run
// concurrently, but each uses the outputWriter only after the previous one has finished.
type outputTask struct {
	// builder encodes the task's row group. It is nil if the task writes none.
	builder *splice.Builder
	// rows is the number of rows that the task writes, and bytes is the memory for encoding them.
	rows, bytes int64

	done     chan struct{}  // closed if the task succeeds
	position outputPosition // progress of the outputWriter after the task; valid once done is closed
}

// queuedRows is a request to an outputQueue to write one output row group.
type queuedRows struct {
	rows  rows
	count int64 // number of rows
	// bytes estimates the memory for encoding the rows, which counts toward the queue's limit. It is 0 for sorted rows,
	// whose memory the caller accounts for.
	bytes int64
	// isCutShort means that the row group ends only because of a memory limit or a size estimate, and not because the
	// output file or the input ends. If it turns out small, it may then be buffered and merged with the next row group.
	// Without isCutShort, it does not wait for later rows.
	isCutShort bool
	// release, if not nil, is called once the rows are no longer needed, even after an error.
	release func()
	// written, if not nil, is called after the rows were passed to the outputWriter, with exclusive access to it.
	written func()
}

// write starts to encode and write a row group in the background. It first waits until the queue has a worker and
// memory for that row group. Before it returns, it waits until there is room for another one of the same size.
func (q *outputQueue) write(ctx context.Context, r queuedRows) error {
	q.share.grow()
	if r.release == nil {
		r.release = func() {}
	}
	isFull := func() bool { // One row group can be written while each worker builds another.
		awaitsFirst := q.finishesFirst && q.forecast.sizer.rowsDone == 0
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
	builder.Adopt(q.decisions)
	q.idle = q.idle[1:]
	q.rowGroups++

	q.start(ctx, &outputTask{builder: builder, rows: r.count, bytes: r.bytes}, func(awaitTurn func() error) error {
		defer r.release()
		err := q.output.writeInTurn(ctx, builder, r.rows, r.isCutShort, awaitTurn)
		if err == nil && r.written != nil {
			r.written()
		}
		return err
	})
	return q.collectWhile(ctx, isFull)
}

// closeIfFull closes the open output file after the queued row groups are written, if the file is full by then. next is
// the number of rows that the caller is about to write. If the file is expected to be full, closeIfFull waits for the
// outcome, so that the next file is planned from measured sizes.
func (q *outputQueue) closeIfFull(ctx context.Context, next int64) error {
	if err := q.then(ctx, func() error { return q.output.closeIfFull(ctx, next) }); err != nil {
		return err
	}
	return q.collectWhile(ctx, func() bool { return q.forecast.isNearlyFull(next) })
}

// then arranges for use to be called after all queued operations, with exclusive access to the outputWriter. If row
// groups are queued, it returns at once, and use runs in the background. Otherwise it calls use before it returns.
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

// drain waits for all queued operations, and then calls use with exclusive access to the outputWriter. Afterward,
// q.forecast has the actual row counts and size of the open file instead of an estimate.
func (q *outputQueue) drain(ctx context.Context, use func() error) error {
	if err := q.collectWhile(ctx, func() bool { return true }); err != nil {
		return err
	}
	err := use()
	q.forecast = q.output.position()
	return err
}

// start adds task to the queue, and runs do, the work of that task, in the background. do must call awaitTurn before it
// uses the outputWriter or returns nil. awaitTurn waits until the previous task has finished.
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

// collectWhile makes room in the queue. As long as mustWait returns true and the queue is not empty, it waits for the
// oldest queued operation to finish, and removes it.
//
// It also updates q.forecast, the estimate of how full the open output file will be once the queue is empty. The file's
// size after the finished operation is now known, so only the rows that are still unwritten remain estimated.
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
			q.decisions = task.builder.Decisions()
			q.idle = append(q.idle, task.builder)
			q.rowGroups--
		}
	}
	return nil
}
