package progress

import (
	"bytes"
	"encoding/json"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/rs/zerolog"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"compactor/internal/store"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

type syncBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *syncBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *syncBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// eventually polls until condition returns true.
func eventually(t *testing.T, description string, condition func() bool) {
	t.Helper()
	require.Eventually(t, condition, time.Minute, time.Millisecond, description)
}

// Every running task is logged periodically, even if it makes no progress.
func TestProgress_LogsPeriodically(t *testing.T) {
	var buf syncBuffer
	s := New(Options{Log: zerolog.New(&buf), LogInterval: time.Millisecond})
	s.SetTables(15)
	for range 3 {
		s.NextTable()
	}
	s.ShowTraffic(func() store.Traffic { return store.Traffic{Requests: 1, Downloaded: 3 << 20, Uploaded: 20} })
	task := s.Start("rewrite", 100)
	task.Set(40)
	waiting := s.StartPhase("sales.orders compact", "waiting for the claim")
	deleting := s.StartPhase("sales.orders expire", "planning")
	deleting.SetFiles("deleting", 3, 12)

	for _, name := range []string{"rewrite", "sales.orders compact", "sales.orders expire"} {
		eventually(t, name, func() bool { return strings.Contains(buf.String(), fmt.Sprintf("%q", name)) })
	}
	task.Done()
	waiting.Done()
	deleting.Done()
	s.Close()
	s.Close()

	found := map[string]map[string]any{}
	for raw := range strings.Lines(buf.String()) {
		var line map[string]any
		require.NoError(t, json.Unmarshal([]byte(raw), &line), "log line is not JSON: %s", raw)
		require.Equal(t, "progress", line["message"])
		found[line["task"].(string)] = line
	}
	require.Equal(t, "table 3 of 15, 3.0 MiB downloaded, 20 B uploaded", found["sales.orders compact"]["overall"])
	require.Equal(t, "40 B", found["rewrite"]["done"])
	require.Equal(t, "100 B", found["rewrite"]["total"])
	require.Equal(t, "waiting for the claim", found["sales.orders compact"]["activity"])
	require.Equal(t, "deleting", found["sales.orders expire"]["activity"])
	require.EqualValues(t, 12, found["sales.orders expire"]["total"])
}

func TestProgress_Quiet(t *testing.T) {
	for _, screen := range []*syncBuffer{nil, {}} {
		var log syncBuffer
		o := Options{Log: zerolog.New(&log), LogInterval: time.Nanosecond, Quiet: true}
		if screen != nil {
			o.Terminal = screen
		}

		s := New(o)
		task := s.Start("rewrite", 100)
		task.Set(40)
		task.Done()
		if screen != nil {
			_, err := s.Writer().Write([]byte("a warning\n"))
			require.NoError(t, err)
			require.Equal(t, "a warning\n", screen.String(), "log lines are passed through")
		}
		s.Close()
		require.Empty(t, log.String())
	}
}

func TestTask_ConcurrentSetIsMonotonic(t *testing.T) {
	s := New(Options{Terminal: &syncBuffer{}})
	defer s.Close()
	task := s.Start("rewrite", 1000)

	var wg sync.WaitGroup
	for i := range int64(100) {
		wg.Go(func() { task.Set(i * 10) })
	}
	wg.Wait()
	require.EqualValues(t, 990, task.done)
	task.Done()

	var nilTask *Task
	nilTask.Set(1)
	nilTask.SetActivity("nothing")
	nilTask.Done()
}

// A frame never exceeds the terminal's width or height, even with long task names.
func TestRender_FitsTerminal(t *testing.T) {
	for _, columns := range []int{1, 10, 20, 40, 79, 200} {
		for _, rows := range []int{1, 2, 5, 50} {
			s := New(Options{Terminal: &syncBuffer{}, LogInterval: time.Hour})
			s.SetTables(15)
			for range 3 {
				s.NextTable()
			}
			s.Start("sales.a_table_with_a_name_that_is_longer_than_most group-0001", 5<<30).Set(1 << 30)
			s.Start("日本語.テーブル group-0002", 5<<30).Set(1 << 20)
			s.StartPhase("sales.orders expire", "planning").SetFiles("deleting", 1200, 400000)
			s.StartPhase("sales.orders compact", "waiting for the claim held by writer@somewhere")

			s.mu.Lock()
			frame := s.render(columns, rows)
			s.mu.Unlock()

			require.LessOrEqual(t, len(frame), max(1, rows-1))
			for _, line := range frame {
				require.Less(t, width(line), max(columns, 2), "%q on %d columns", line, columns)
			}
			if columns == 200 && rows == 50 {
				require.Contains(t, frame[0], "[####....................] 1.0 GiB/5.0 GiB ")
				require.Contains(t, frame[2], "deleting 1,200/400,000 files")
				require.Contains(t, frame[3], "waiting for the claim held by writer@somewhere, 0s")
			}
			s.Close()
		}
	}
}

// Log lines appear above the tasks, and no task line remains after Close.
func TestWriter_PrintsAboveTasks(t *testing.T) {
	screen := &syncBuffer{}
	s := New(Options{Terminal: screen})
	task := s.StartPhase("sales.orders", "planning")

	_, err := s.Writer().Write([]byte("first\n"))
	require.NoError(t, err)
	_, err = s.Writer().Write([]byte("second\n"))
	require.NoError(t, err)
	eventually(t, "drawn", func() bool { return strings.Contains(screen.String(), "planning") })
	task.Done()
	s.Close()

	require.Equal(t, []string{"first", "second"}, emulateTerminal(screen.String()))
}

// emulateTerminal returns the lines that a terminal displays after it processes output.
func emulateTerminal(output string) []string {
	var lines []string
	row := 0
	put := func(s string) {
		for len(lines) <= row {
			lines = append(lines, "")
		}
		lines[row] += s
	}

	for output != "" {
		var up int
		switch {
		case strings.HasPrefix(output, "\x1b[J"):
			lines, output = lines[:min(row, len(lines))], output[3:]
		case strings.HasPrefix(output, "\x1b["):
			if n, _ := fmt.Sscanf(output, "\x1b[%dA", &up); n == 1 {
				row = max(0, row-up)
			}
			output = output[strings.IndexByte(output, 'A')+1:]
		case output[0] == '\r':
			output = output[1:]
		case output[0] == '\n':
			put("")
			row++
			output = output[1:]
		default:
			end := strings.IndexAny(output, "\x1b\r\n")
			if end < 0 {
				end = len(output)
			}
			put(output[:end])
			output = output[end:]
		}
	}
	return lines
}
