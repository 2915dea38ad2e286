package store

import (
	"net/http"
	"sync"
	"time"

	"github.com/rs/zerolog"
)

const warningInterval = 30 * time.Second

// requestWarning logs a recurring problem at most once per warningInterval.
type requestWarning struct {
	mu       sync.Mutex
	next     time.Time
	attempts int // affected so far
}

func (w *requestWarning) record(log zerolog.Logger, req *http.Request, message string) {
	w.mu.Lock()
	defer w.mu.Unlock()

	w.attempts++
	if now := time.Now(); !now.Before(w.next) {
		w.next = now.Add(warningInterval)
		log.Warn().Str("host", req.URL.Host).Str("method", req.Method).Int("attempts", w.attempts).Msg(message)
	}
}
