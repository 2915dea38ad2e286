// Package cmdline holds what all commands share: the process's environment, the global flags, table arguments,
// usage errors, the printing of results, and exit codes. It opens no connection.
package cmdline

import (
	"io"
	"time"
)

// Env holds the process's arguments, variables and streams, so that tests can replace them.
type Env struct {
	Args     []string
	Getenv   func(string) (string, bool)
	Stdin    io.Reader
	Stdout   io.Writer
	Stderr   io.Writer
	WorkDir  string           // where configuration discovery starts; empty disables it
	Environ  []string         // NAME=value pairs, checked for misspelled names
	Now      func() time.Time // clock for --max-duration; nil means time.Now
	TestHook func(any)        // see runner.Runner
}

// Clock returns Now or its default.
func (e Env) Clock() func() time.Time {
	if e.Now == nil {
		return time.Now
	}
	return e.Now
}
