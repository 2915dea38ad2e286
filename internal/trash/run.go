package trash

import (
	"crypto/rand"
	"strings"
	"time"
)

// The name of a run stores its due date, as its start and its grace period: 20261230T105641Z-k3j2h4aa_168h0m0s.
// Every copy therefore carries the date, and no later policy can shorten it. Release 0.1 stored no period.
const runTimeLayout = "20060102T150405Z"

// run is a parsed name of a run.
type run struct {
	name        string
	started     time.Time     // by the clock of the machine that ran it
	gracePeriod time.Duration // 0 if the name has none
}

func newRunName(started time.Time, gracePeriod time.Duration) string {
	return started.UTC().Format(runTimeLayout) + "-" + strings.ToLower(rand.Text()[:8]) + "_" + gracePeriod.String()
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
