package main

import (
	"sync"

	"compactor/internal/progress"
	"compactor/pkg/maintenance"
)

// groupProgress shows a progress bar for each file group being rewritten.
type groupProgress struct {
	sink  *progress.Sink
	table string
	mu    sync.Mutex
	open  map[string]*progress.Task
}

func (g *groupProgress) update(p maintenance.Progress) {
	g.mu.Lock()
	defer g.mu.Unlock()
	task, ok := g.open[p.Group]
	if !ok {
		task = g.sink.Start(g.table+" "+p.Group, p.Bytes)
		g.open[p.Group] = task
	}
	task.Set(p.BytesDone)
	if p.RowsDone >= p.RowsTotal {
		task.Done()
	}
}

func (g *groupProgress) done() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, task := range g.open {
		task.Done()
	}
}
