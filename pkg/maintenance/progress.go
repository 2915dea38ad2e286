package maintenance

import (
	"sync"

	"compactor/internal/engine"
	"compactor/internal/report/progress"
	"compactor/internal/step/compact"
)

// groupProgress shows the progress of a whole compaction, and a bar for each file group being rewritten. It is safe for
// concurrent use.
type groupProgress struct {
	sink  *progress.Sink
	step  *progress.Task
	table string

	mu     sync.Mutex
	work   progress.Work
	groups map[string]*groupBar // of the current round, by ID
}

type groupBar struct {
	task      *progress.Task
	bytesDone int64
	isDone    bool
}

// startRound resets the totals to those of the compaction, which knows which groups were committed or have to be repeated.
func (g *groupProgress) startRound(p compact.Progress) {
	g.done()
	g.mu.Lock()
	defer g.mu.Unlock()
	g.work = progress.Work(p)
	g.step.SetWork(g.work)
}

// update advances the bar of the file group that p describes. It creates the bar on the group's first update, and ends
// it once all rows are done.
func (g *groupProgress) update(p engine.Progress) {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.groups == nil {
		g.groups = map[string]*groupBar{}
	}
	bar := g.groups[p.Group]
	if bar == nil {
		bar = &groupBar{task: g.sink.Start(g.table+" "+p.Group, p.Bytes)}
		g.groups[p.Group] = bar
	}

	if p.RowsDone >= p.RowsTotal && !bar.isDone {
		p.BytesDone = p.Bytes
		bar.isDone = true
		bar.task.Done()
		g.work.GroupsDone++
	}
	g.work.BytesDone += max(0, p.BytesDone-bar.bytesDone)
	bar.bytesDone = max(bar.bytesDone, p.BytesDone)
	bar.task.Set(bar.bytesDone)
	g.step.SetWork(g.work)
}

// done ends all bars, including those of groups that did not finish.
func (g *groupProgress) done() {
	g.mu.Lock()
	defer g.mu.Unlock()
	for _, bar := range g.groups {
		bar.task.Done()
	}
	clear(g.groups)
}
