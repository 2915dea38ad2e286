package trash

import (
	"crypto/rand"
	"fmt"
	"strings"
	"time"
)

// The name of a run stores its due date, as its start and its grace period: 20261230T105641Z-072k3j2h_168h0m0s.
// Every copy therefore carries the date, and no later policy can shorten it. Release 0.1 stored no period.
const runTimeLayout = "20060102T150405Z"

// run is a parsed name of a run.
type run struct {
	name        string
	started     time.Time     // by the clock of the machine that ran it
	gracePeriod time.Duration // 0 if the name has none
}

// newRunName starts the random part with the milliseconds, so that the steps of one job sort by time.
func newRunName(started time.Time, gracePeriod time.Duration) string {
	return fmt.Sprintf("%s-%03d%s_%s", started.UTC().Format(runTimeLayout), started.UnixMilli()%1000, strings.ToLower(rand.Text()[:5]), gracePeriod)
}

func parseRun(name string) (r run, ok bool) {
	timestamp, rest, _ := strings.Cut(name, "-")
	started, err := time.Parse(runTimeLayout, timestamp)
	r = run{name: name, started: started}
	if _, period, hasPeriod := strings.Cut(rest, "_"); hasPeriod && err == nil {
		r.gracePeriod, err = time.ParseDuration(period)
	}
	return r, err == nil
}

// due returns when the run's grace period ends, or the zero time if its name does not say.
func (r run) due() time.Time {
	if r.gracePeriod == 0 {
		return time.Time{}
	}
	return r.started.Add(r.gracePeriod)
}
