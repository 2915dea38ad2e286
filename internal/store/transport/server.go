package transport

import (
	"net/http"
	"sync/atomic"
	"time"
)

// Server tracks a server's name and clock offset from its Server and Date response headers.
// The resolution is one second. The zero value is ready to use.
type Server struct {
	offset atomic.Pointer[time.Duration]
	name   atomic.Pointer[string]
}

func (s *Server) observe(resp *http.Response) {
	if name := resp.Header.Get("Server"); name != "" {
		s.name.Store(&name)
	}
	if at, err := http.ParseTime(resp.Header.Get("Date")); err == nil {
		d := time.Until(at)
		s.offset.Store(&d)
	}
}

// Now returns the server's current time, or the zero time before its first response.
func (s *Server) Now() time.Time {
	if d := s.offset.Load(); d != nil {
		return time.Now().Add(*d)
	}
	return time.Time{}
}

// ClockOffset returns how far the object store's clock was ahead of the local clock at its latest
// response, to about a second. The offset is unknown until a response includes a Date header, and
// is always unknown for local files.
func (s *Server) ClockOffset() (ahead time.Duration, known bool) {
	if d := s.offset.Load(); d != nil {
		return *d, true
	}
	return 0, false
}

// Name returns the object store's Server response header, or "" if it has sent none.
func (s *Server) Name() string {
	if name := s.name.Load(); name != nil {
		return *name
	}
	return ""
}
