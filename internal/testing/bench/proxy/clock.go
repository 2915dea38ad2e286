//go:build bench

package main

import (
	"bytes"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"sync"
	"time"
)

var listedTime = regexp.MustCompile(`(<LastModified>|<Initiated>)([^<]+)`)

// clock lets time pass for a client that reads the real time, by moving the times of objects back.
type clock struct {
	mu    sync.Mutex
	jumps []jump
}

// jump ages the objects that were written before a real time.
type jump struct {
	at time.Time
	by time.Duration
}

// advance makes all existing objects older.
func (c *clock) advance(by time.Duration) {
	// The Last-Modified header has whole seconds, so older and newer objects must not share a second.
	at := time.Now().Truncate(time.Second).Add(time.Second)
	<-time.After(time.Until(at))

	c.mu.Lock()
	defer c.mu.Unlock()
	c.jumps = append(c.jumps, jump{at: at, by: by})
}

// ageResponse moves back the times of an object or a listing.
func (c *clock) ageResponse(r *http.Response) error {
	c.mu.Lock()
	jumps := c.jumps
	c.mu.Unlock()
	if len(jumps) == 0 {
		return nil
	}

	if at, err := http.ParseTime(r.Header.Get("Last-Modified")); err == nil {
		r.Header.Set("Last-Modified", age(at, jumps).Format(http.TimeFormat))
		return nil
	}
	if r.Request.Method != http.MethodGet {
		return nil
	}

	body, err := io.ReadAll(r.Body)
	_ = r.Body.Close()
	if err != nil {
		return fmt.Errorf("read listing: %w", err)
	}
	body = listedTime.ReplaceAllFunc(body, func(match []byte) []byte {
		groups := listedTime.FindSubmatch(match)
		at, _ := time.Parse(time.RFC3339, string(groups[2])) // MinIO wrote it.
		return age(at, jumps).AppendFormat(bytes.Clone(groups[1]), time.RFC3339Nano)
	})
	r.Body = io.NopCloser(bytes.NewReader(body))
	r.Header.Set("Content-Length", strconv.Itoa(len(body)))
	return nil
}

func age(at time.Time, jumps []jump) time.Time {
	aged := at.UTC()
	for _, j := range jumps {
		if at.Before(j.at) {
			aged = aged.Add(-j.by)
		}
	}
	return aged
}
