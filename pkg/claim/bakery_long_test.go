//go:build long

package claim_test

import (
	"fmt"
	"strconv"
	"testing"
	"time"
)

// productionWindow is the default window of a mesh.
const productionWindow = 20 * time.Second

// These faults use the default window and realistic durations.
func TestBakery_SingleFaultsLong(t *testing.T) {
	t.Parallel()
	hold := func(d time.Duration) writerDelays {
		return writerDelays{Hold: d, Latency: 300 * time.Millisecond, Idle: 100 * time.Millisecond}
	}
	for _, major := range []int{15, 18} {
		t.Run(fmt.Sprintf("PostgreSQL %d", major), func(t *testing.T) {
			t.Parallel()
			c := newCluster(t, 3, major, productionWindow)
			full := []fault{{name: "client paused for a minute", run: pauseHolderProcess(30 * time.Second), delays: hold(2 * time.Millisecond)}}
			for _, duration := range []time.Duration{10 * time.Second, 30 * time.Second} {
				for name, p := range map[string]writerDelays{"short holds": hold(2 * time.Millisecond), "long holds": hold(6 * time.Second)} {
					full = append(full,
						fault{name: fmt.Sprintf("link stalled for %s, %s", duration, name), run: sustainedFaultFor(breakLink(0, 1), duration), affected: []int{0, 1}, delays: p},
						fault{name: fmt.Sprintf("node isolated for %s, %s", duration, name), run: sustainedFaultFor(isolate(0), duration), affected: []int{0}, delays: p},
						fault{name: fmt.Sprintf("one way stalled for %s, %s", duration, name), run: sustainedFaultFor(stallStream(1, 0), duration), affected: []int{0, 1}, delays: p})
				}
			}

			for i, f := range full {
				t.Run(f.name, func(t *testing.T) {
					s := c.startWorkload(t, "full"+strconv.Itoa(i), productionWindow, f.delays, f.affected...)
					f.run(t, s)
					s.stopAndCheck(t)
				})
			}
		})
	}
}

// sustainedFaultFor returns a scenario that keeps a fault for duration. Unaffected writers must make
// progress during the fault.
func sustainedFaultFor(inject injector, duration time.Duration) func(t *testing.T, s *workload) {
	return func(t *testing.T, s *workload) {
		undo := inject(t, s)
		defer undo()
		sleepContext(t.Context(), duration)
		s.waitForProgress(t, "unaffected writers make progress", s.faultStart.Add(duration/2), s.affected)
	}
}

func TestBakery_RandomFaultsLong(t *testing.T) {
	t.Parallel()
	newCluster(t, 3, 15, faultWindow).runRandomFaults(t, 10*time.Minute, faultWindow)
}
