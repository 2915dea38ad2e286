package transport

import (
	"context"
	"net/http"
	"path"
	"slices"
	"sync"
)

const (
	// A throttled response adds throttlePressure, and any other response removes 1. The limit drops
	// only at maxPressure, because occasional rejections do not depend on the load.
	throttlePressure = 4
	maxPressure      = 4 * throttlePressure
	// minThrottledLimit keeps one stalled request from blocking all others after throttling.
	minThrottledLimit = 4
	// recoveryDelay is how many responses per slot must arrive before a lowered limit rises again.
	recoveryDelay = 3
	// recoveryInterval is how many responses each further slot takes.
	recoveryInterval = 8
)

// lane is a queue of requests that wait for a slot. The lanes take turns, so a commit or a cleanup
// does not wait behind a backlog of data files, and neither lane starves.
type lane int

const (
	dataLane    lane = iota // transfers of data files, and listings
	controlLane             // metadata files, deletes, and starting or ending an upload
)

func (l lane) other() lane { return 1 - l }

func laneOf(req *http.Request) lane {
	isTransfer := req.Method == http.MethodGet || req.Method == http.MethodPut
	isMetadata := slices.Contains([]string{".avro", ".json"}, path.Ext(req.URL.Path))
	if isTransfer && !isMetadata {
		return dataLane
	}
	return controlLane
}

// inFlightLimit limits the requests in flight, and lowers the limit while the object store throttles.
//
// It cannot deadlock, because the holder of a slot never waits for another slot or for a caller. A
// slot covers a single attempt, and no response body leaves package remote. Requests for credentials
// and signatures take no slot.
type inFlightLimit struct {
	mu         sync.Mutex
	ceiling    int
	limit      int
	used       int
	pressure   int
	untilRaise int // responses until the limit rises
	waiting    [2][]*slotRequest
	turn       lane
}

type slotRequest struct {
	slots   int // final once granted is closed
	granted chan struct{}
}

func newInFlightLimit(ceiling int) *inFlightLimit {
	return &inFlightLimit{ceiling: ceiling, limit: ceiling}
}

// lowerCeiling lowers the limit for good, unless it is that low already.
func (l *inFlightLimit) lowerCeiling(ceiling int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.ceiling = min(l.ceiling, ceiling)
	l.limit = min(l.limit, ceiling)
}

// acquire waits for the given number of slots, or for all slots if there are fewer. The caller must
// call release once, with the HTTP status of the response, or with 0 if there was none.
func (l *inFlightLimit) acquire(ctx context.Context, queue lane, slots int) (release func(status int), err error) {
	r := &slotRequest{slots: slots, granted: make(chan struct{})}
	l.mu.Lock()
	l.waiting[queue] = append(l.waiting[queue], r)
	l.grant()
	l.mu.Unlock()

	select {
	case <-r.granted:
		return func(status int) { l.release(r.slots, status) }, nil
	case <-ctx.Done():
	}

	l.mu.Lock()
	defer l.mu.Unlock()
	if i := slices.Index(l.waiting[queue], r); i >= 0 {
		l.waiting[queue] = slices.Delete(l.waiting[queue], i, i+1)
	} else {
		l.used -= r.slots // The slots were granted concurrently.
	}
	l.grant()
	return nil, context.Cause(ctx)
}

func (l *inFlightLimit) release(slots, status int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.used -= slots
	if status != 0 {
		l.adjust(IsThrottled(status))
	}
	l.grant()
}

// adjust updates the limit after a response. The caller holds mu.
func (l *inFlightLimit) adjust(throttled bool) {
	if throttled {
		l.pressure = min(l.pressure+throttlePressure, maxPressure)
	} else {
		l.pressure = max(l.pressure-1, 0)
	}

	switch {
	case l.pressure == maxPressure:
		// The requests that remain in flight are the best estimate of what the object store accepts.
		l.limit = min(l.limit, max(l.used, minThrottledLimit))
		l.untilRaise = recoveryDelay * l.limit
	case !throttled && l.limit < l.ceiling:
		l.untilRaise--
		if l.untilRaise == 0 {
			l.limit++
			l.untilRaise = recoveryInterval
		}
	}
}

// grant hands free slots to waiting requests. The caller holds mu.
func (l *inFlightLimit) grant() {
	for {
		queue := l.turn
		if len(l.waiting[queue]) == 0 {
			queue = queue.other()
		}
		if len(l.waiting[queue]) == 0 {
			return
		}

		r := l.waiting[queue][0]
		r.slots = min(r.slots, l.limit)
		if l.used+r.slots > l.limit {
			return
		}
		l.used += r.slots
		l.waiting[queue] = l.waiting[queue][1:]
		l.turn = queue.other()
		close(r.granted)
	}
}

// IsThrottled reports whether an HTTP status asks the client to slow down.
func IsThrottled(status int) bool {
	return status == http.StatusServiceUnavailable || status == http.StatusTooManyRequests
}
