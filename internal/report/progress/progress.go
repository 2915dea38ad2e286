// Package progress reports the progress of long-running work, as progress bars on a terminal and as
// periodic log lines otherwise.
//
// It draws with mpb's terminal writer. mpb's container would delay log lines, and drop the last ones.
package progress

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/mattn/go-runewidth"
	"github.com/rs/zerolog"
	"github.com/vbauerster/cupwriter"

	"compactor/internal/store"
	"compactor/internal/textfmt"
)

const (
	// defaultLogInterval is the time between log lines for a task.
	defaultLogInterval = 30 * time.Second
	// redrawInterval is how often a terminal is redrawn.
	redrawInterval = 200 * time.Millisecond
)

// Options configures a Sink.
type Options struct {
	Terminal    io.Writer      // where progress bars are drawn; may be nil
	Log         zerolog.Logger // used if Terminal is nil
	LogInterval time.Duration  // time between log lines; default 30s
	Quiet       bool           // disables progress output
}

// Sink displays the tasks of one run. It is safe for concurrent use.
type Sink struct {
	opts Options
	stop func() // stops the refresh goroutine and waits for it

	mu      sync.Mutex
	traffic func() store.Traffic // may be nil
	table   int                  // how many of the tables were started
	tables  int
	tasks   []*Task           // unfinished tasks, oldest first
	screen  *cupwriter.Writer // each flush erases the tasks of the previous flush
}

// New starts a Sink. The caller must call Close.
func New(o Options) *Sink {
	if o.LogInterval <= 0 {
		o.LogInterval = defaultLogInterval
	}

	s := &Sink{opts: o, screen: cupwriter.New(o.Terminal, true)}
	stop, done := make(chan struct{}), make(chan struct{})
	s.stop = sync.OnceFunc(func() {
		close(stop)
		<-done
	})
	go func() {
		defer close(done)
		s.run(stop)
	}()
	return s
}

func (s *Sink) run(stop <-chan struct{}) {
	interval := s.opts.LogInterval
	if s.opts.Terminal != nil {
		interval = redrawInterval
	}

	tick := time.NewTicker(interval)
	defer tick.Stop()
	for {
		select {
		case <-stop:
			return
		case now := <-tick.C:
			s.refresh(now)
		}
	}
}

func (s *Sink) refresh(now time.Time) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.opts.Terminal != nil {
		_ = s.redraw(nil) // A closed terminal must not stop the work.
		return
	}

	// The oldest task is always logged, because a long run can consist of short tasks.
	for i, t := range s.tasks {
		if !s.opts.Quiet && (i == 0 || now.Sub(t.started) >= s.opts.LogInterval) {
			t.log(s.opts.Log, now)
		}
	}
}

// SetTables starts counting up to total tables. It does nothing on a nil Sink.
func (s *Sink) SetTables(total int) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.table = 0
		s.tables = total
	}
}

// NextTable records that the work on another table has started. It does nothing on a nil Sink.
func (s *Sink) NextTable() {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.table++
	}
}

// ShowTraffic makes the Sink display the bytes that traffic returns. It does nothing on a nil Sink.
func (s *Sink) ShowTraffic(traffic func() store.Traffic) {
	if s != nil {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.traffic = traffic
	}
}

// overall describes the progress of the whole run, or returns "". The caller must hold s.mu.
func (s *Sink) overall() string {
	var parts []string
	if s.tables > 1 {
		parts = append(parts, fmt.Sprintf("table %d of %d", s.table, s.tables))
	}
	if s.traffic != nil {
		if t := s.traffic(); t.Requests > 0 {
			parts = append(parts, textfmt.Bytes(t.Downloaded)+" downloaded", textfmt.Bytes(t.Uploaded)+" uploaded")
		}
	}
	return strings.Join(parts, ", ")
}

// Close stops refreshing and erases the progress bars. It is idempotent.
func (s *Sink) Close() {
	s.stop()
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tasks = nil
	_ = s.redraw(nil)   // The terminal may be closed.
	s.opts.Quiet = true // Later log lines must not draw tasks again.
}

// Writer returns a writer that prints above the progress bars. Each write must be a complete line.
func (s *Sink) Writer() io.Writer { return logWriter{s} }

type logWriter struct{ sink *Sink }

func (l logWriter) Write(p []byte) (int, error) {
	l.sink.mu.Lock()
	defer l.sink.mu.Unlock()
	return len(p), l.sink.redraw(p)
}

// unit is what a task counts.
type unit int

const (
	unitNone unit = iota
	unitBytes
	unitFiles
)

// Task is one piece of work. Its methods are safe for concurrent use, and do nothing on a nil task.
type Task struct {
	sink    *Sink
	name    string
	started time.Time

	// The remaining fields are guarded by sink.mu.
	activity    string
	unit        unit
	done, total int64
	since       time.Time // start of the current activity
	work        workProgress
}

// Start begins a task of total bytes.
func (s *Sink) Start(name string, total int64) *Task {
	return s.begin(&Task{name: name, total: total, unit: unitBytes})
}

// StartPhase starts a task that displays an activity instead of a byte count.
func (s *Sink) StartPhase(name, activity string) *Task {
	return s.begin(&Task{name: name, activity: activity})
}

func (s *Sink) begin(t *Task) *Task {
	if s == nil {
		return nil
	}
	t.sink = s
	t.started = time.Now()
	t.since = t.started
	s.mu.Lock()
	defer s.mu.Unlock()
	s.tasks = append(s.tasks, t)
	return t
}

// Set records the number of completed bytes. The count never decreases.
func (t *Task) Set(done int64) {
	t.update(func() { t.done = max(t.done, done) })
}

// SetActivity sets the task's activity and clears its count.
func (t *Task) SetActivity(activity string) { t.setProgress(activity, unitNone, 0, 0) }

// SetFiles sets the task's activity and its progress in files.
func (t *Task) SetFiles(activity string, done, total int) {
	t.setProgress(activity, unitFiles, int64(done), int64(total))
}

func (t *Task) setProgress(activity string, u unit, done, total int64) {
	t.update(func() {
		if t.activity != activity || t.unit != u {
			t.since = time.Now()
		}
		t.activity = activity
		t.unit = u
		t.done = done
		t.total = total
	})
}

// Done ends the task.
func (t *Task) Done() {
	t.update(func() { t.sink.tasks = slices.DeleteFunc(t.sink.tasks, func(o *Task) bool { return o == t }) })
}

func (t *Task) update(f func()) {
	if t != nil {
		t.sink.mu.Lock()
		defer t.sink.mu.Unlock()
		f()
	}
}

// speed returns the units completed per second and the estimated time left, or 0 if unknown.
func (t *Task) speed(now time.Time) (speed float64, left time.Duration) {
	elapsed := now.Sub(t.since)
	if elapsed <= 0 || t.done <= 0 {
		return 0, 0
	}
	if t.total > t.done && t.unit == unitFiles { // The time left for one file group would be taken for that of the step.
		left = time.Duration(float64(elapsed) / float64(t.done) * float64(t.total-t.done)).Round(time.Second)
	}
	return float64(t.done) / elapsed.Seconds(), left
}

func (t *Task) log(log zerolog.Logger, now time.Time) {
	e := log.Info().Str("task", t.name)
	if t.activity != "" {
		e = e.Str("activity", t.activity)
	}
	if work := t.work.describe(now); work != "" {
		e = e.Str("work", work)
	}

	speed, left := t.speed(now)
	switch t.unit {
	case unitBytes:
		e = e.Str("done", humanize.IBytes(uint64(t.done))).Str("total", humanize.IBytes(uint64(t.total))).Float64("mib_per_second", speed/(1<<20))
	case unitFiles:
		e = e.Int64("done", t.done).Int64("total", t.total)
	case unitNone:
		e = e.Stringer("elapsed", now.Sub(t.since).Round(time.Second))
	}
	if left > 0 {
		e = e.Stringer("eta", left)
	}
	if overall := t.sink.overall(); overall != "" {
		e = e.Str("overall", overall)
	}
	e.Msg("progress")
}

// Width limits of a progress bar, in columns.
const (
	maxBarWidth = 24
	minBarWidth = 8
)

// redraw erases the tasks, prints text, and draws the tasks below it, all in a single write.
// The caller must hold s.mu.
func (s *Sink) redraw(text []byte) error {
	if s.opts.Terminal == nil {
		return nil
	}

	var lines []string
	if !s.opts.Quiet {
		columns, rows, _ := s.screen.GetTermSize() // zeros if the size is unknown
		lines = s.render(columns, rows)
	}
	_, _ = s.screen.Write(text) // It only buffers.
	for _, line := range lines {
		_, _ = s.screen.WriteString(line + "\n")
	}
	if err := s.screen.Flush(len(lines)); err != nil {
		return fmt.Errorf("write to the terminal: %w", err)
	}
	return nil
}

// render returns one line per task and one for the run, truncated to fit the terminal. A line that wraps or scrolls
// off the screen could not be erased.
func (s *Sink) render(columns, rows int) (out []string) {
	columns = cmp.Or(columns, 80) - 1
	rows = max(1, cmp.Or(rows, 24)-1)
	overall := s.overall()
	showsOverall := overall != "" && len(s.tasks) > 0 && rows > 1
	if showsOverall {
		rows--
	}
	shown := s.tasks
	if len(shown) > rows {
		shown = shown[:rows-1]
	}

	now := time.Now()
	for _, t := range shown {
		out = append(out, truncate(t.line(now, columns), columns))
	}
	if more := len(s.tasks) - len(shown); more > 0 {
		out = append(out, truncate(fmt.Sprintf("and %d more", more), columns))
	}
	if showsOverall {
		out = append(out, truncate(overall, columns))
	}
	return out
}

// line formats the task's name, a bar if it fits, and its status. A narrow terminal truncates the
// name first.
func (t *Task) line(now time.Time, columns int) string {
	status := t.status(now)
	bar := ""
	if available := columns - width(t.name) - width(status) - 4; t.unit != unitNone && t.total > 0 && available >= minBarWidth {
		size := min(available, maxBarWidth)
		full := int(float64(size) * min(1, float64(t.done)/float64(t.total)))
		bar = "[" + strings.Repeat("#", full) + strings.Repeat(".", size-full) + "] "
	}
	return truncate(t.name, max(minBarWidth, columns-width(bar)-width(status)-1)) + " " + bar + status
}

func (t *Task) status(now time.Time) string {
	speed, left := t.speed(now)
	text := fmt.Sprintf("%s, %s", t.activity, now.Sub(t.since).Round(time.Second))
	switch t.unit {
	case unitBytes:
		text = fmt.Sprintf("%s/%s %s/s", humanize.IBytes(uint64(t.done)), humanize.IBytes(uint64(t.total)), humanize.IBytes(uint64(speed)))
	case unitFiles:
		text = fmt.Sprintf("%s %s/%s files", t.activity, humanize.Comma(t.done), humanize.Comma(t.total))
	case unitNone:
		if work := t.work.describe(now); work != "" && t.activity == Working {
			return work
		}
	}
	if left > 0 {
		text += " ETA " + left.String()
	}
	return text
}

func width(text string) int { return runewidth.StringWidth(text) }

func truncate(text string, columns int) string { return runewidth.Truncate(text, columns, "") }
