package progress

import (
	"fmt"
	"strings"
	"time"

	"compactor/internal/textfmt"
)

// Working is the activity of a task that is neither planning nor waiting.
const Working = "working"

// Work counts the file groups of a whole step, and the bytes of their inputs.
type Work struct {
	GroupsDone, Groups int
	BytesDone, Bytes   int64
}

// workProgress is the latest Work of a task.
type workProgress struct {
	Work

	started time.Time // when the first was reported
}

// SetWork records the progress of the whole step, which stays visible across its rounds. The first call sets the activity
// to Working.
func (t *Task) SetWork(w Work) {
	t.update(func() {
		if t.work.started.IsZero() {
			t.work.started = time.Now()
			t.activity = Working
		}
		t.work.Work = w
	})
}

// describe returns a text such as "4 of 8 groups, 46 of 90 MiB, about 20s left", or "" if no work is known or left.
func (w workProgress) describe(now time.Time) string {
	if w.GroupsDone >= w.Groups {
		return ""
	}

	done, total := textfmt.Bytes(w.BytesDone), textfmt.Bytes(w.Bytes)
	_, unit, _ := strings.Cut(total, " ")
	text := fmt.Sprintf("%d of %s, %s of %s", w.GroupsDone, textfmt.Count(w.Groups, "group"), strings.TrimSuffix(done, " "+unit), total)
	if w.BytesDone <= 0 {
		return text
	}
	left := time.Duration(float64(now.Sub(w.started)) * float64(w.Bytes-w.BytesDone) / float64(w.BytesDone))
	return text + ", about " + max(time.Second, left.Round(time.Second)).String() + " left"
}
