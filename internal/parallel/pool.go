package parallel

import (
	"context"
	"slices"
	"sync"
)

// Pool limits the number and the memory of tasks that learn only while they run how much they need. The oldest task
// never waits for memory, so tasks cannot deadlock, and together they exceed the limit by at most that task's needs.
//
// A Pool is safe for concurrent use. A nil Pool runs the tasks of a call one at a time, in order.
type Pool struct {
	workers *Semaphore

	mu      sync.Mutex
	changed sync.Cond
	free    int64   // bytes
	running []*Task // oldest first
}

// Task is a call that a Pool is running.
type Task struct {
	pool *Pool
	held int64
}

// NewPool returns a Pool for the given number of concurrent tasks, which share the given memory.
func NewPool(workers int, bytes int64) *Pool {
	p := &Pool{workers: NewSemaphore(int64(workers)), free: bytes}
	p.changed.L = &p.mu
	return p
}

// Workers returns the number of tasks that may run concurrently.
func (p *Pool) Workers() int {
	if p == nil {
		return 1
	}
	return int(p.workers.Size())
}

// Run is like ForEach for n tasks. Concurrent calls share the limits, so a task must not call Run or wait for
// another task to start.
func (p *Pool) Run(ctx context.Context, n int, do func(ctx context.Context, i int, task *Task) error) error {
	if p == nil {
		return NewPool(1, 0).Run(ctx, n, do)
	}
	return ForEach(ctx, p.Workers(), make([]struct{}, n), func(ctx context.Context, i int, _ struct{}) error {
		if err := p.workers.Acquire(ctx, 1); err != nil {
			return err
		}
		defer p.workers.Release(1)

		task := &Task{pool: p}
		p.update(func() { p.running = append(p.running, task) })
		defer p.update(func() {
			p.free += task.held
			p.running = slices.DeleteFunc(p.running, func(t *Task) bool { return t == task })
		})
		return do(ctx, i, task)
	})
}

func (p *Pool) update(change func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	change()
	p.changed.Broadcast()
}

// Reserve waits until the memory is free or all older tasks have ended. The task holds it until it calls Release or ends.
func (t *Task) Reserve(bytes int64) {
	p := t.pool
	p.mu.Lock()
	defer p.mu.Unlock()
	for bytes > p.free && p.running[0] != t {
		p.changed.Wait()
	}
	p.free -= bytes
	t.held += bytes
}

// Release releases memory that the task has reserved.
func (t *Task) Release(bytes int64) {
	t.pool.update(func() {
		t.pool.free += bytes
		t.held -= bytes
	})
}
